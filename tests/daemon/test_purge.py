"""`srpnode purge` on a relay without history."""

import signal
import time

import pytest

from tests.daemon.surroundings import run_before_main
from tests.support.servers.command import srpnode
from tests.support.servers.status import count_on_disk, read_archive
from tests.support.wire.sending import CLUSTER, ROOM, is_told_of_loss, list_room, send_confirmed

pytestmark = [pytest.mark.relay, pytest.mark.full]

SHORT = "--application", CLUSTER.hex()[:16], "--room", ROOM.hex()[:16]
SLOW = """
import time
from srpnode.archive import inbox, purges as rows
from srpnode.daemon.node import purges
purges.WAIT_S = 0.5
inbox.PURGED_AT_ONCE = 4
def delete_slowly(*arguments, delete=rows.delete_some):
    time.sleep(0.15)
    return delete(*arguments)
rows.delete_some = delete_slowly
"""
BEHIND = """
from srpnode.archive import progress
progress.SLOW_MS = 50
"""


@pytest.fixture
def node(make_node):
    node = make_node()
    node.write(top="private_network = true")
    node.start()
    return node


def purge(node, *words):
    return srpnode("purge", "-c", str(node.file), *words)


def test_a_purge_by_short_ids_outlasts_a_crash_and_a_member_that_was_away_is_told(node):
    read_archive(node)
    time.sleep(1.1)  # a visit in the archive's first second may precede it
    visited_s = int(time.time())
    time.sleep(1)
    send_confirmed(node, 6)
    assert not is_told_of_loss(node, visited_s)

    done = purge(node, *SHORT)
    node.end(signal.SIGKILL)
    node.start()

    assert "purged 6 packets" in done.stdout
    assert read_archive(node)["packets"] == 0
    assert is_told_of_loss(node, visited_s)
    assert not is_told_of_loss(node, int(time.time()) + 2)


@pytest.mark.parametrize("field", ["cluster_id", "subcluster_id"])
def test_an_ambiguous_id_purges_nothing_and_the_candidates_are_named(node, field):
    whole = CLUSTER if field == "cluster_id" else ROOM
    similar = whole[:8] + b"x" * 24
    send_confirmed(node, 1, **{field: similar})
    send_confirmed(node, 2)

    done = purge(node, *SHORT)

    assert done.returncode == 1
    assert done.stderr.split()[-2:] == [whole.hex(), similar.hex()]
    assert len(list_room(node)) == 2


@pytest.mark.parametrize("room", ["ab" * 8, "ab" * 32])
def test_a_purge_that_finds_nothing_writes_nothing(node, room):
    send_confirmed(node, 2)

    def read_files():
        paths = (node.directory / "state" / f"archive.sqlite{end}" for end in ("", "-wal"))
        return [(path.stat().st_mtime_ns, path.read_bytes()) for path in paths]

    before = read_files()

    done = purge(node, "--application", CLUSTER.hex(), "--room", room)

    assert (done.returncode, "check the" in done.stderr) == (1, True)
    assert read_files() == before


@pytest.mark.parametrize("hook", [SLOW, SLOW + BEHIND], ids=["many commits", "slow commits"])
def test_the_command_returns_only_when_a_slow_purge_has_ended(node, hook):
    """The node's wait is cut short by a hook, because only gigabytes would outlast it."""
    node.end()
    run_before_main(node, hook)
    node.start()
    send_confirmed(node, 40, text=b"the password")

    done = purge(node, *SHORT)

    assert "purged 40 packets" in done.stdout
    assert not count_on_disk(node.directory / "state", b"the password")
