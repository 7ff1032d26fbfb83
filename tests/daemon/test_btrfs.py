"""A real node on a btrfs that is full, or has a quota."""

import signal
import subprocess
from contextlib import closing

import pytest

from srpnode.archive import files
from tests.daemon.machine import BTRFS, Machine
from tests.support.base import needs
from tests.support.base.waiting import eventually
from tests.support.servers.status import first_entry, read_archive
from tests.support.wire.raw import RawPeer
from tests.support.wire.sending import CLUSTER, ROOM, connect, list_room, send_confirmed

pytestmark = [needs.root("mounting"), needs.program("mkfs.btrfs")]

DISK_MEGABYTES = 120  # about the least that btrfs takes
# The step under Upgrade in the changelog.
CONVERT = """
cd "$0"
touch new && chattr +C new && cat archive.sqlite > new
chmod 600 new && chown --reference archive.sqlite new && sync new && mv new archive.sqlite
"""


@pytest.fixture
def machine(make_node):
    node = make_node()
    node.write("[limits]", "replicated_per_minute = 0", top="private_network = true")
    with closing(Machine(node, BTRFS, DISK_MEGABYTES)) as machine:
        machine.start()
        send_confirmed(node, 10)
        yield machine


def fill(machine):
    """btrfs frees what it has only reserved when it commits."""
    for number in range(3):
        machine.fill(f"filler{number}")
        machine.run("sync", "--file-system")


def limit(machine):
    """The quota leaves about 1 MB, while the disk seems to have far more."""
    machine.run("btrfs", "quota", "enable")
    machine.run("btrfs", "quota", "rescan", "--wait")
    machine.run("btrfs", "qgroup", "limit", str(files.measure(machine.folder) + 1_000_000))


def list_flagged(machine):
    lines = subprocess.check_output(["lsattr", machine.folder], text=True).splitlines()
    return sorted(line.rpartition("/")[2] for line in lines if "C" in line.split()[0])


def make_old(machine):
    """No file has the flag, as those of 0.21.0."""
    machine.node.end()
    for path in machine.folder.glob(f"{files.DATABASE}*"):
        data = path.read_bytes()
        path.unlink()
        path.touch(0o600)
        path.write_bytes(data)


def sync_and_send(machine, rounds):
    """After a sync, the next write to each block needs new space, unless it goes in place."""
    for _ in range(rounds):
        machine.run("sync", "--file-system")
        sent = send_confirmed(machine.node, 250, size=1000)
    return sent


@pytest.mark.parametrize("exhaust", [fill, limit])
def test_without_space_the_node_confirms_and_new_events_evict_old_ones(machine, exhaust):
    exhaust(machine)

    sync_and_send(machine, 12)
    assert read_archive(machine.node)["counters"]["evicted"] > 0
    machine.cut_power()
    machine.start()
    sent = sync_and_send(machine, 1)

    archive = read_archive(machine.node)
    assert (archive["failure"], archive["counters"]["salvages"]) == ("", 0)
    assert list_room(machine.node)[-250:] == [each[:8] for each in sent]


def test_only_the_files_of_the_database_lose_their_checksums(machine):
    assert list_flagged(machine) == ["archive.sqlite", "archive.sqlite-shm", "archive.sqlite-wal"]


def test_with_an_old_archive_on_a_full_disk_the_node_keeps_relaying(machine):
    make_old(machine)
    machine.start()
    node = machine.node
    read_archive(node)
    assert list_flagged(machine) == ["archive.sqlite-shm", "archive.sqlite-wal"]

    with connect(node) as sender, closing(RawPeer("127.0.0.1")) as listener:
        listener.connect(first_entry(node), cluster_id=CLUSTER)
        listener.join_cluster(first_entry(node), CLUSTER, ROOM)
        for _ in range(5):
            fill(machine)
            packet_id = sender.publish()
            listener.wait(
                lambda each, wanted=packet_id: each.packet.packet_id == wanted, "an event"
            )
            sender.ask(packet_id)
            list_room(node)

    assert node.end(signal.SIGKILL) == -signal.SIGKILL


def test_the_upgrade_step_gives_an_old_archive_the_flag(machine):
    make_old(machine)

    machine.run("sh", "-ec", CONVERT)
    machine.start()

    eventually(lambda: len(list_room(machine.node)) == 10, "the old events")
    assert len(list_flagged(machine)) == 3
    assert not read_archive(machine.node)["has_loss"]
