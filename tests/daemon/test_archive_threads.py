"""A real node survives a failing thread of its archive, and never hangs on a stalled disk."""

import os
import signal
from contextlib import closing

import pytest

from srpnode.errors import OperatorError
from tests.daemon.surroundings import run_before_main
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.status import first_entry, read_archive, read_conditions
from tests.support.wire import datagram
from tests.support.wire.raw import RawPeer

pytestmark = [pytest.mark.full, pytest.mark.relay]

CLUSTER = bytes(range(32))
METHODS = {"writer": "write", "reader": "answer"}
# While the file `fault` exists, the method raises an error that the archive does not expect.
FAILING = """
import os
from srpnode.archive.archive import Archive
from srpnode.daemon.node import archive_thread
archive_thread.SHOWN_S, archive_thread.GIVE_UP_S = 1, {give_up_s}
def fail(*arguments, method=Archive.{method}):
    if os.path.exists("{fault}"):
        raise KeyError("a packet's content")
    return method(*arguments)
Archive.{method} = fail
"""
# Once the file `fault` exists, each commit and each sync waits for ever. Unlike on a frozen file
# system, the kernel can still end the process.
STALLING = """
import os, threading
from srpnode.archive.archive import Archive
from srpnode.daemon.node import archive_keeper, purges
from srpnode.process import disk_thread
purges.WAIT_S = archive_keeper.CLOSE_S = disk_thread.WAIT_S = 1
purges.STALLED_MS = 3000
def stall(function):
    def run(*arguments):
        if os.path.exists("{fault}"):
            threading.Event().wait()
        return function(*arguments)
    return run
Archive.write, os.fsync, os.ftruncate = map(stall, (Archive.write, os.fsync, os.ftruncate))
"""


@pytest.fixture
def node(make_node):
    """A node that has not started yet."""
    node = make_node()
    node.write(top="private_network = true")
    return node


def start_with_fault(node, code, **values):
    """Returns the file whose deletion ends the fault."""
    fault = node.directory / "fault"
    run_before_main(node, code.format(fault=fault, **values))
    node.start()
    read_archive(node)
    fault.touch()
    return fault


def publish_and_query(node):
    """Gives work to the writer, and to the reader, which looks for an unknown packet."""
    entry = first_entry(node)
    packet = datagram.Packet(datagram.PUBLISH, hops=1, cluster_id=CLUSTER, packet_id=os.urandom(32))
    with closing(RawPeer("127.0.0.1")) as peer:
        peer.connect(entry, cluster_id=CLUSTER)
        peer.send(packet, entry)
        peer.query(os.urandom(32), entry)
        peer.ping(entry)


@pytest.mark.parametrize("role", METHODS)
def test_a_failing_thread_is_reported_and_recovers(node, role):
    fault = start_with_fault(node, FAILING, method=METHODS[role], give_up_s=DEADLINE_S)
    publish_and_query(node)

    line = node.wait_for(f"the archive's {role} has failed with KeyError at ")
    assert "archive_keeper.py:" in line
    assert "a packet's content" not in line
    assert role in read_conditions(node)["archive_failed"]
    assert node.http("/readyz?strict")[0] == 503

    fault.unlink()
    eventually(lambda: not read_conditions(node), "the end of the condition", nap_s=0.2)
    assert read_archive(node)["packets"] == 1
    assert node.end() == 0


@pytest.mark.parametrize("role", METHODS)
def test_a_thread_that_keeps_failing_ends_the_node_for_a_restart(node, role):
    start_with_fault(node, FAILING, method=METHODS[role], give_up_s=1)

    publish_and_query(node)

    node.wait_for("stopping: the archive failed")
    assert node.process.wait(DEADLINE_S) == 1


def test_no_command_and_no_stop_hangs_on_a_stalled_disk(node):
    start_with_fault(node, STALLING)
    publish_and_query(node)

    assert "its disk is stalled" in node.query("reload")["warnings"][0]
    text = eventually(lambda: read_conditions(node).get("cache_unsaved"), "it", nap_s=0.2)
    assert "senders get no confirmation" in text
    assert "on_disk" not in str(node.query("status")["conditions"])  # which deletes the archive
    with pytest.raises(OperatorError, match="its disk is stalled"):
        node.query("purge", cluster=CLUSTER.hex(), room=None, age_s=None, bytes=0)
    assert node.http("/healthz")[0] == 200

    assert node.end(signal.SIGTERM) == 0
    assert any("may lack the last events" in line for line in node.lines)
