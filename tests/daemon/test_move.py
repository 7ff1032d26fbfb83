"""`srpnode backup` and `restore` carry the waiting events and the purges to another real node."""

import contextlib
import io
import json
import os
import shutil
import signal
import time
from unittest import mock

import pytest

from srpnode.archive import files, transfer
from srpnode.cli.main import main
from tests.support.base.waiting import eventually
from tests.support.servers.status import read_archive
from tests.support.wire.sending import CLUSTER, connect, is_told_of_loss, list_room, send_confirmed

pytestmark = [pytest.mark.relay, pytest.mark.full]

SECRET = b"the password"


@pytest.fixture
def node(make_node):
    node = make_node()
    node.write(top="private_network = true")
    node.start()
    read_archive(node)
    return node


@pytest.fixture
def file(tmp_path):
    return tmp_path / "srpnode.tar"


def run(node, *words, status=0, is_terminal=False):
    """In this process, which saves the start of Python."""
    output = io.StringIO()
    output.isatty = lambda: is_terminal
    with (
        contextlib.redirect_stdout(output),
        contextlib.redirect_stderr(output),
        mock.patch("signal.signal"),
        mock.patch.dict(os.environ),
    ):
        assert main([*map(str, words), "-c", str(node.file)]) == status, output.getvalue()
    return " ".join(output.getvalue().split())


def replace_machine(node):
    """Leaves a new installation that has run once, in a later second than the old one."""
    if node.process:
        node.end()
    shutil.rmtree(node.directory / "state")
    time.sleep(1)
    node.start()
    read_archive(node)
    node.end()


def visit():
    """The date of a member's visit, well after the archive's start and before the next events."""
    time.sleep(2)
    visited_s = int(time.time())
    time.sleep(2)
    return visited_s


def start_and_list(node):
    node.start()
    read_archive(node)
    return list_room(node)


def shorten(packet_ids):
    return [each[:8] for each in packet_ids]


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGKILL], ids=["stop", "kill"])
def test_a_planned_move_keeps_all_events_in_order_and_gives_no_notice(node, file, ending):
    visited_s = visit()
    sent = send_confirmed(node, 150)
    node.end(ending)
    saved = run(node, "backup", file, is_terminal=True)
    replace_machine(node)

    restored = run(node, "restore", "--move", file, is_terminal=True)

    assert "has the waiting events of a stopped server: 150 packets" in saved
    assert "saving the waiting events: 50 %" in saved
    assert "restoring the waiting events: 0 %" in restored
    assert "stopped server: 150 packets" in restored
    assert "restored 150 waiting packets" in restored
    assert start_and_list(node) == shorten(sent)
    assert not is_told_of_loss(node, visited_s)


def test_a_move_keeps_the_notice_of_a_purge(node, file):
    visited_s = visit()
    send_confirmed(node, 2)
    run(node, "purge", "--application", CLUSTER.hex())
    node.end()
    run(node, "backup", file)
    replace_machine(node)

    run(node, "restore", "--move", file)

    assert start_and_list(node) == []
    assert is_told_of_loss(node, visited_s)


def test_a_restore_keeps_later_events_adds_none_twice_and_gives_the_notice(node, file):
    sent = send_confirmed(node, 3)
    node.end()
    run(node, "backup", file)
    replace_machine(node)
    node.start()
    visited_s = visit()
    sent += send_confirmed(node, 2)
    node.end()

    first, second = run(node, "restore", file), run(node, "restore", file)

    assert "restored 3 waiting packets" in first
    assert "restored 0 waiting packets; the others were here already" in second
    assert sorted(start_and_list(node)) == sorted(shorten(sent))
    assert is_told_of_loss(node, visited_s)
    assert not is_told_of_loss(node, int(time.time()) + 2)


def test_the_notice_covers_what_the_old_server_confirms_until_the_new_one_starts(node, file):
    run(node, "backup", file)
    replace_machine(node)
    run(node, "restore", file)
    visited_s = visit()

    start_and_list(node)

    assert is_told_of_loss(node, visited_s)


def test_a_restore_notes_the_loss_on_a_machine_that_has_never_run(node, file):
    """Otherwise only returning members would get the notice, and no newcomer."""
    run(node, "backup", file)
    node.end()
    shutil.rmtree(node.directory / "state")

    assert "events_missed" in run(node, "restore", file)

    node.start()
    assert read_archive(node)["reach_s"] < 60


def test_a_move_gives_the_notice_if_the_old_archive_was_deleted(node, file):
    node.end()
    files.delete_all(node.directory / "state")
    run(node, "backup", file)
    replace_machine(node)
    visited_s = visit()

    run(node, "restore", "--move", file)

    start_and_list(node)
    assert is_told_of_loss(node, visited_s)


@pytest.mark.parametrize("is_running", [True, False])
def test_the_backup_of_a_running_node_or_of_the_timer_omits_the_events(node, file, is_running):
    send_confirmed(node, 3, text=SECRET)
    if not is_running:
        node.end()

    saved = run(node, "backup", file, *[] if is_running else ["--no-events"])

    assert "omits the waiting events" in saved
    assert "omits the waiting events" in run(node, "restore", "--check", file)
    assert SECRET not in file.read_bytes()
    assert "stop the old server" in run(node, "restore", "--move", file, status=1)
    if is_running:
        node.end()
    assert "events_missed" in run(node, "restore", file)
    assert len(start_and_list(node)) == 3


@pytest.mark.parametrize("is_running", [True, False])
def test_no_member_brings_purged_events_back_after_a_restore(node, file, is_running):
    purged = send_confirmed(node, 6, text=SECRET)
    run(node, "purge", "--application", CLUSTER.hex())
    if not is_running:
        node.end()
    assert "keeps 6 purged packets from returning" in run(node, "backup", file)
    replace_machine(node)
    run(node, "restore", file)
    node.start()

    with connect(node) as member:
        for each in purged:
            member.publish(text=SECRET, packet_id=each)
    later = send_confirmed(node, 1)

    assert list_room(node) == shorten(later)
    assert SECRET not in file.read_bytes()


def test_an_earlier_backup_does_not_undo_a_purge(node, file):
    send_confirmed(node, 3)
    node.end()
    run(node, "backup", file)
    node.start()
    run(node, "purge", "--application", CLUSTER.hex())
    node.end()

    run(node, "restore", file)

    assert start_and_list(node) == []


def test_a_lack_of_space_is_refused_early_with_a_way_on(node, file):
    send_confirmed(node, 20)
    node.end()
    run(node, "backup", file)
    real = os.statvfs(file)
    full = os.statvfs_result((*real[:3], 1, 1, *real[5:]))

    with mock.patch("os.fstatvfs", return_value=full):
        assert "--no-events" in run(node, "backup", file.with_name("other.tar"), status=1)
    shutil.rmtree(node.directory / "state")
    with mock.patch("os.statvfs", return_value=full):
        assert "--no-events" in run(node, "restore", file, status=1)
        assert not (node.directory / "state").exists()
        run(node, "restore", "--no-events", file)

    assert not [*file.parent.glob("other.tar"), *file.parent.glob(".srpnode-partial*")]
    assert start_and_list(node) == []


def test_events_beyond_the_limit_of_the_new_machine_are_not_dropped_silently(node, file):
    sent = send_confirmed(node, 900, size=1024)
    node.end()
    node.write("[cache]", 'disk_bytes = "1MB"', top="private_network = true")
    run(node, "backup", file)
    shutil.rmtree(node.directory / "state")

    refused = run(node, "restore", "--move", file, status=1)
    restored = run(node, "restore", "--move", "--over-limit", file)

    assert "--over-limit" in refused
    assert "raise cache.disk_bytes before you start" in restored
    node.write("[cache]", 'disk_bytes = "5MB"', top="private_network = true")
    assert start_and_list(node) == shorten(sent)


def test_an_interrupted_move_gives_the_notice(node, file, monkeypatch):
    visited_s = visit()
    send_confirmed(node, 20)
    node.end()
    run(node, "backup", file)
    replace_machine(node)
    monkeypatch.setattr(transfer, "BATCH_RECORDS", 4)
    monkeypatch.setattr(transfer, "COMMIT_BATCHES", 2)

    def interrupt(chunks, unpack=transfer.unpack):
        yield from list(unpack(chunks))[:12]
        raise KeyboardInterrupt

    monkeypatch.setattr(transfer, "unpack", interrupt)
    run(node, "restore", "--move", file, status=130)

    assert 0 < len(start_and_list(node)) < 20
    assert is_told_of_loss(node, visited_s)


def test_a_damaged_archive_makes_a_backup_incomplete_and_does_not_stop_a_restore(node, file):
    sent = send_confirmed(node, 20)
    node.end()
    run(node, "backup", file)
    with (node.directory / "state" / files.DATABASE).open("r+b") as database:
        database.write(bytes(4096))

    assert "incomplete" in run(node, "backup", file.with_name("other.tar"), status=1)
    figures = json.loads(run(node, "restore", "--json", file))

    assert figures["restored_packets"] == figures["events"]["packets"] == 20
    node.start()
    eventually(lambda: list_room(node) == shorten(sent), "the events")


def test_a_flipped_bit_among_the_events_restores_nothing(node, file):
    send_confirmed(node, 1, text=SECRET)
    node.end()
    run(node, "backup", file)

    file.write_bytes(file.read_bytes().replace(SECRET, SECRET.title()))

    assert "damaged" in run(node, "restore", file, status=1)
