"""What a client's state, a download and a key file promise is on disk."""

import os
import signal
from contextlib import closing

import pytest

from tests.promises.scene import DEADLINE, Member, start_driver
from tests.support.servers.running import Running

pytestmark = pytest.mark.xdist_group("promises")


def test_an_identity_survives_a_power_failure(room, disk, state, silent, tmp_path):
    member = room.member()
    member.start(application="chat", peers=silent, state=str(state))

    rebooted = disk.after_power_failure(state, tmp_path / "rebooted")

    assert room.join(peers=silent, state=str(rebooted)).identity() == member.identity()


def test_an_identity_that_cannot_be_synced_is_an_error(room, disk, state, silent):
    with disk.failing(state):
        result = room.member().start(application="chat", peers=silent, state=str(state))

    assert result == "StateError"


def test_an_emitted_event_survives_a_kill(room, language, disk, state, silent):
    with closing(start_driver(language, disk)) as driver:
        doomed = Member(driver)
        doomed.start(application="chat", peers=room.server.url + "/absent", state=str(state))
        doomed.join(key=room.key)
        pid = doomed.pid()
        assert doomed.emit(text="kept") is None
        os.kill(pid, signal.SIGKILL)

    assert room.join(state=str(state)).flush(timeout=DEADLINE) is None
    assert room.join().read() == ["kept"]


def test_an_emitted_event_survives_a_power_failure(room, disk, state, tmp_path):
    offline = room.join(peers=room.server.url + "/absent", state=str(state))
    assert offline.emit(text="kept") is None

    rebooted = disk.after_power_failure(state, tmp_path / "rebooted")

    assert room.join(state=str(rebooted)).flush(timeout=DEADLINE) is None
    assert room.join().read() == ["kept"]


def test_a_burst_survives_a_power_failure_after_flush(room, disk, state, tmp_path):
    texts = [f"event {number}" for number in range(20)]
    offline = room.join(peers=room.server.url + "/absent", state=str(state))
    for text in texts:
        offline.emit(text=text)
    assert offline.flush(timeout=0.001) == "StalledError"

    rebooted = disk.after_power_failure(state, tmp_path / "rebooted")

    assert room.join(state=str(rebooted)).flush(timeout=DEADLINE) is None
    assert room.join().read() == texts


def test_a_state_that_was_compacted_at_closing_survives_a_power_failure(
    room, disk, state, tmp_path
):
    """The cursor passes the member's own event only when it is read back, so another follows."""
    member = room.join(state=str(state))
    member.commit("large", size=200_000)
    room.join().commit("read")
    assert member.wait_for("events") == ["read"]
    identity = member.identity()
    member.close()

    rebooted = room.join(state=str(disk.after_power_failure(state, tmp_path / "rebooted")))

    assert rebooted.identity() == identity
    assert rebooted.read() == []


def test_a_damaged_state_is_an_error_and_stays_as_it_is(room, state, silent):
    room.join(peers=silent, state=str(state)).close()
    file = max((path for path in state.iterdir() if path.is_file()), key=os.path.getsize)
    damaged = b"damage" + file.read_bytes()[6:]
    file.write_bytes(damaged)

    assert room.member().start(application="chat", peers=silent, state=str(state)) == "StateError"
    assert file.read_bytes() == damaged


def test_a_key_file_and_finished_downloads_survive_a_power_failure(server, disk, tmp_path):
    """The receiver syncs a few files one by one, and many at once."""
    srpnode = server.version.srpnode
    keys = disk.make_folder(tmp_path / "keys")
    for count in 2, 40:
        files = {f"{number}.txt": f"file {number}" for number in range(count)}
        offer = tmp_path / f"offer {count}"
        (offer / "inner").mkdir(parents=True)
        for name, text in files.items():
            (offer / "inner" / name).write_text(text)
        target = disk.make_folder(tmp_path / f"target {count}")

        with Running(
            *srpnode, "send", offer, "--via", server.url, "--key-file", keys / "key"
        ) as up:
            ticket = up.line()
            kept = disk.after_power_failure(keys, tmp_path / f"keys {count}")
            with Running(*srpnode, "receive", ticket, "--into", target) as down:
                assert down.finish() == 0

        inner = (
            disk.after_power_failure(target, tmp_path / f"rebooted {count}") / offer.name / "inner"
        )
        assert {path.name: path.read_text() for path in inner.iterdir()} == files
        assert (kept / "key").read_text() == (keys / "key").read_text()
