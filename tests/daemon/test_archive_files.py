"""A real node keeps its archive in state_dir, without systemd. tests/archive has the rare cases."""

import signal

import pytest

from srpnode.archive import files
from tests.support.base.waiting import eventually
from tests.support.servers.status import read_archive
from tests.support.wire.sending import CLUSTER, list_room, send_confirmed

pytestmark = pytest.mark.relay

TEXT = b"sealed news " * 50


@pytest.fixture
def node(make_node):
    node = make_node()
    node.write(top="private_network = true")
    node.start()
    return node


def list_files(node):
    return sorted(node.directory.glob("state/archive*"))


def is_on_disk(node):
    return any(TEXT[:60] in path.read_bytes() for path in list_files(node))


def shorten(packet_ids):
    return [each[:8] for each in packet_ids]


def test_an_event_survives_a_crash_and_a_stop_until_it_is_purged(node):
    sent = send_confirmed(node, 1, text=TEXT)

    for ending in (signal.SIGKILL, signal.SIGTERM):
        node.end(ending)
        node.start()
        read_archive(node)
        assert list_room(node) == shorten(sent)

    assert {path.stat().st_mode & 0o777 for path in list_files(node)} == {0o600}
    assert is_on_disk(node)
    node.query("purge", cluster=CLUSTER.hex(), room=None, age_s=None, bytes=0)
    assert list_room(node) == []
    eventually(lambda: not is_on_disk(node), "the purge on the disk")


def test_turning_the_disk_off_deletes_only_the_files_of_the_archive(node):
    send_confirmed(node, 1)
    node.end()
    (other := node.directory / "state/other.cache").write_text("something else")

    node.write("[cache]", "on_disk = false")
    node.start()

    assert (list_files(node), other.exists()) == ([], True)


def test_nothing_is_confirmed_into_files_that_somebody_has_deleted(node):
    send_confirmed(node, 3)

    files.delete_all(node.directory / "state")
    sent = send_confirmed(node, 2)
    node.wait_for("deleted or replaced")
    node.end(signal.SIGKILL)
    node.start()

    assert read_archive(node)["has_loss"]
    assert list_room(node)[-2:] == shorten(sent)


def test_a_node_with_a_damaged_archive_starts_and_says_so(node):
    sent = send_confirmed(node, 20)
    node.end()
    with (node.directory / "state" / files.DATABASE).open("r+b") as file:
        file.write(bytes(4096))

    node.start()

    node.wait_for("begins a new file")
    eventually(lambda: list_room(node) == shorten(sent), "the salvaged events")
    assert read_archive(node)["has_loss"]


@pytest.mark.full
def test_a_photo_that_the_cache_cannot_hold_waits_whole_for_a_later_member(make_node):
    node = make_node()
    node.write("[cache]", 'max_bytes = "200kB"', top="private_network = true")
    node.start()

    sent = send_confirmed(node, 400, size=1024)

    assert list_room(node) == shorten(sent)
