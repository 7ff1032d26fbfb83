"""Each client reports every event that it cannot deliver, or can no longer read."""

import os
import signal
import sqlite3
import subprocess
from contextlib import closing

import pytest

from tests.promises.scene import DEADLINE, LANGUAGES, Room, Server
from tests.support.base.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.xdist_group("promises")
NEWEST = "(SELECT max(key) FROM records)"


@pytest.fixture(scope="module")
def own_server(disk):
    """Damage would fail the exports of other tests."""
    with Server(disk) as running:
        yield running


def damage(server, statement):
    """No command damages the database, so this depends on its tables."""
    with closing(sqlite3.connect(server.history / "history.sqlite")) as database, database:
        assert database.execute(statement).rowcount == 1


def read_and_leave(room, state, **options):
    reader = room.join(state=str(state), **options)
    events = reader.read()
    reader.close()
    return events


def test_a_snapshot_over_unread_events_is_a_gap(room, state):
    room.append("read")
    assert read_and_leave(room, state) == ["read"]
    (cursor,) = room.append("missed")

    assert room.join().snapshot(text="all", replaces=cursor) is None

    assert read_and_leave(room, state) == ["#gap", "all"]


def test_erasing_unread_events_is_a_gap(room, state):
    owner = room.join(role="writer", is_owner=True)
    owner.commit("read")
    assert read_and_leave(room, state, role="writer") == ["read"]
    owner.commit("missed")

    assert owner.erase() is None

    assert read_and_leave(room, state, role="writer") == ["#gap"]


def test_a_purge_of_unread_events_is_a_gap(room, server, state):
    room.append("read")
    assert read_and_leave(room, state) == ["read"]
    room.append("missed")

    purge = server.command("history", "purge", "--application=chat", "--room", room.id.hex())
    subprocess.run(purge, check=True, capture_output=True, timeout=DEADLINE_S)

    room.append("later")
    assert read_and_leave(room, state) == ["#gap", "later"]


@pytest.mark.parametrize(
    "statement",
    [
        f"UPDATE records SET data = zeroblob(size) WHERE key = {NEWEST} - 1",
        f"DELETE FROM records WHERE key = {NEWEST} - 1",
    ],
    ids=["damaged", "lost"],
)
def test_a_record_that_the_engine_cannot_return_is_a_gap(room, own_server, statement):
    room.server = own_server
    room.append("before", "unreadable", "after")

    damage(own_server, statement)

    assert sorted(room.join().read()) == ["#gap", "after", "before"]


def test_a_damaged_record_among_older_events_is_a_gap(room, own_server):
    room.server = own_server
    room.append("before", "unreadable", "after")
    damage(own_server, f"UPDATE records SET data = zeroblob(size) WHERE key = {NEWEST} - 1")
    reader = room.member()
    reader.start(application="chat", peers=own_server.url)
    reader.join(key=room.key, latest=0)
    assert reader.read() == []

    assert reader.older() == ["before", "after"]
    assert reader.wait_for("events") == ["#gap"]


def test_a_server_that_was_restored_from_an_older_backup_is_a_gap(room, own_server, state):
    first = room.pack("in the backup")
    room.append(first, "lost")
    assert read_and_leave(room, state) == ["in the backup", "lost"]

    room.server = own_server
    room.append(first, "later")

    assert read_and_leave(room, state) == ["#gap", "later"]


def test_an_export_with_a_damaged_record_fails(own_server, tmp_path):
    Room(own_server, None).append("unreadable")
    damage(own_server, f"UPDATE records SET data = zeroblob(size) WHERE key = {NEWEST}")

    export = own_server.command("history", "export", tmp_path / "all.srph")
    done = subprocess.run(export, check=False, capture_output=True, text=True, timeout=DEADLINE_S)

    assert done.returncode == 1
    assert "damaged" in done.stderr


def test_an_event_that_the_server_refuses_is_undelivered(room):
    writer = room.join()

    writer.emit(text="too much", size=1_100_000)

    assert writer.flush(timeout=DEADLINE) == "DeliveryError"
    assert writer.wait_for("undelivered") == ["too much"]


def test_an_event_that_expires_in_the_outbox_is_undelivered(room, state, silent):
    writer = room.join(peers=silent, state=str(state))

    writer.emit(text="stale", ttl="50ms")

    assert writer.flush(timeout=DEADLINE) == "DeliveryError"
    assert writer.wait_for("undelivered") == ["stale"]


def test_an_event_that_is_unconfirmed_at_closing_is_undelivered(room, server, disk):
    writer = room.join()
    writer.read()
    with disk.failing(server.history):
        writer.emit(text="left")

        writer.close()

    assert writer.wait_for("undelivered") == ["left"]


def test_a_direct_message_without_a_confirmation_is_undelivered(room, drivers, language):
    (other,) = (drivers[name] for name in LANGUAGES if name != language)
    sender, recipient = room.join(), room.join(other)
    eventually(lambda: sender.status()["peers"], "the members connect")
    sender.whisper(text="heard")
    assert sender.flush(timeout=DEADLINE) is None
    pid = recipient.pid()

    os.kill(pid, signal.SIGSTOP)
    try:
        sender.whisper(text="unheard")
        stalled = sender.flush(timeout="50ms")
        sender.close()
    finally:
        os.kill(pid, signal.SIGCONT)

    assert stalled == "StalledError"
    assert sender.wait_for("undelivered") == ["unheard"]


def test_a_snapshot_that_another_has_overtaken_is_an_error(room):
    older, _, newer = room.append("one", "two", "three")
    member = room.join()
    assert member.snapshot(text="all", replaces=newer) is None

    assert member.snapshot(text="stale", replaces=older) == "gone"


def test_a_feed_on_a_server_without_history_is_an_error(room):
    follower = room.member()
    follower.start(application="plain", peers=room.server.url)

    refusal = follower.join(key=room.key, role="writer", owner="owner")

    assert (refusal or follower.wait_for("errors")[0]) == "no_history"
