"""The numbers in the journal's notes."""

import io
from types import SimpleNamespace

import pytest

from srpnode.daemon.node.notes import StuckPeers, log_note
from srpnode.process.journal import Journal
from tests.support.core.world import Peer, World


@pytest.mark.parametrize(("octets", "version"), [("0200", 2), ("0403", 4), ("0600", 1536)])
def test_the_version_of_socket_0_4_has_one_byte(octets, version):
    world, stream = World(), io.StringIO()
    peer = Peer("192.0.2.7")
    world.send(peer, peer.ping()[:5] + bytes.fromhex(octets) + peer.ping()[7:])

    (event,) = world.node.events()
    log_note(Journal(stream=stream), "a", event)

    assert f"has wire version {version} instead of 6" in stream.getvalue()


def test_stuck_peers_are_counted_in_plain_digits():
    gauges = {"peers": 2400, "indexed": 0, "connected": 1200}
    table = SimpleNamespace(gauges=lambda: gauges, count_stuck=lambda: 1200)
    stream = io.StringIO()

    StuckPeers(Journal(stream=stream)).look([table], 0)

    assert "1200 of 2400 peers never finished" in stream.getvalue()
