"""The running node adapts to a flood of garbage, and to new addresses of its machine."""

import signal
import socket
from contextlib import closing
from dataclasses import replace

import pytest

from srpnode.daemon.node.kernel_filter import FLOOD
from srpnode.net.binding import RECEIVE_BYTES
from tests.daemon.surroundings import run_before_main
from tests.support.base.waiting import eventually
from tests.support.servers.status import first_entry
from tests.support.wire.raw import RawPeer

pytestmark = [pytest.mark.full, pytest.mark.relay]

LARGE_BYTES = 60_000
SHORT_CALM = """
from srpnode.daemon.node import kernel_filter
kernel_filter.CALM_LOOKS = 2
"""
# Each link is named after its address. The default route uses the highest address.
ADDRESSES_FROM_FOLDER = """
import os
from srpnode.process import interfaces

def snapshot():
    names = sorted(os.listdir(os.environ["LINKS"]))
    return interfaces.Snapshot(tuple(interfaces.Address(name, True) for name in names), names[-1])

interfaces.snapshot = snapshot
"""


def list_filters(node):
    return [identity["filter"] for identity in node.ask("status")["identities"]]


def overrun_with_garbage(node):
    """Without privileges, the buffer may hold less than a flood, which then takes several calls."""
    overflow = 2 * RECEIVE_BYTES // LARGE_BYTES + 1  # the kernel doubles the size of a buffer
    node.process.send_signal(signal.SIGSTOP)
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        for size in [100] * 2 * FLOOD + [LARGE_BYTES] * overflow:
            sock.sendto(bytes(size), ("127.0.0.1", node.ports[0]))
    node.process.send_signal(signal.SIGCONT)


def test_by_default_the_kernel_filter_comes_and_goes_with_a_flood(make_node):
    """The calm that ends the filter would take a minute, so the test shortens it."""
    node = make_node()
    node.write()
    run_before_main(node, SHORT_CALM)
    node.start()
    assert list_filters(node) == ["off", "off"]

    def flood():
        overrun_with_garbage(node)
        return list_filters(node) == ["on", "off"]

    eventually(flood, "the filter")
    node.ping()

    eventually(lambda: list_filters(node) == ["off", "off"], "the end of the filter")
    node.wait_for("a: garbage overran the receive buffer")
    node.wait_for("a: the flood of garbage is over")


def test_a_new_address_of_the_machine_is_advertised(make_node, tmp_path):
    """Real interfaces need root, as in test_addresses.py. So the node reads them from a folder."""
    node = make_node()
    node.write()
    everywhere = 'address = "0.0.0.0"\naddress6 = ""'
    node.file.write_text(node.file.read_text().replace('address = "127.0.0.1"', everywhere))
    (tmp_path / "127.0.0.2").touch()
    run_before_main(node, ADDRESSES_FROM_FOLDER)
    node.start(environment={"LINKS": str(tmp_path)})
    before = first_entry(node)
    assert before.address == "127.0.0.2"

    (tmp_path / "127.0.0.3").touch()

    node.wait_for("addresses of this machine: 127.0.0.3 new")
    assert [entry["address"] for entry in node.ask("info")] == ["127.0.0.3", "127.0.0.3"]
    with closing(RawPeer("127.0.0.1")) as peer:  # it accepts a pong only from the pinged address
        peer.ping(before)
        peer.ping(replace(before, address="127.0.0.3"))
