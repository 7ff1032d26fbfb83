"""What the node owes to systemd: its state, the watchdog, its exit status and its sockets."""

import signal
import socket
import sys
import time

import pytest

from srpnode.peer.transport.probe import Ping
from tests.daemon.surroundings import run_before_main
from tests.support.base.c_files import built
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.descriptor_store import DescriptorStore

pytestmark = [pytest.mark.full, pytest.mark.relay]

WITHOUT_SYSTEMD_PYTHON = """
from tests.support.servers import libsystemd
sys.modules["systemd.daemon"] = libsystemd
"""
WATCHDOG_S = 0.3


@pytest.fixture
def node(make_node):
    """A node that has not started yet."""
    node = make_node()
    node.write()
    run_before_main(node, WITHOUT_SYSTEMD_PYTHON)
    return node


@pytest.fixture
def systemd(node):
    with DescriptorStore(node, keeps_sockets=True) as store:
        yield store


def start_with_planted_faults(node, systemd, **environment):
    """On an old kernel the loops call epoll_wait(), which planted.c can replace."""
    environment |= {"LD_PRELOAD": str(built("planted.so")), "PLANTED": f"{node.directory}/fault"}
    systemd.start_node([sys.executable, "-m", "tests.net.old_kernel"], environment)


def test_a_failed_loop_ends_the_node_with_status_1(node, systemd):
    start_with_planted_faults(node, systemd)

    (node.directory / "fault.error").touch()

    assert node.process.wait(DEADLINE_S) == 1
    node.wait_for("b: the I/O loop failed: Input/output error")
    node.wait_for("stopping: an I/O loop failed")


def test_the_watchdog_is_reset_only_while_all_loops_serve(node, systemd):
    def count_resets():
        return systemd.messages().count("WATCHDOG=1")

    start_with_planted_faults(node, systemd, WATCHDOG_USEC=str(round(WATCHDOG_S * 1e6)))
    eventually(count_resets, "a reset")

    (node.directory / "fault.stall").touch()
    eventually((node.directory / "fault.stalled").exists, "the stall")
    most = count_resets() + 1  # a check may have passed just before the stall
    node.wait_for(f"b: port {node.ports[1]} received neither its self-test nor any datagram")
    time.sleep(5 * WATCHDOG_S)
    assert count_resets() <= most

    (node.directory / "fault.stalled").unlink()
    eventually(lambda: count_resets() > most, "further resets")


def test_systemd_learns_of_the_start_a_reload_and_the_stop(node, systemd):
    systemd.start_node()
    node.ask("reload")
    assert node.end() == 0

    states = ["READY=1", "RELOADING=1", "READY=1", "STOPPING=1"]
    assert [line for line in systemd.messages() if line in states] == states


def test_the_next_process_answers_a_ping_that_arrives_after_a_crash(node, systemd):
    systemd.start_node()
    node.end(signal.SIGKILL)
    ping = Ping("127.0.0.1", node.ports[0])
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.settimeout(DEADLINE_S)
        sock.connect((ping.address, ping.port))
        sock.send(ping.datagram)

        systemd.start_node()

        eventually(lambda: ping.match(sock.recv(2048)), "the pong")
