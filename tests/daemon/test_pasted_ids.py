"""The IDs that `top` and `peers` print work in `block` and in the configuration."""

import contextlib
import os

import pytest

from tests.support.servers.command import srpnode
from tests.support.wire import datagram
from tests.support.wire.raw import RawPeer
from tests.support.wire.reference import Entry

pytestmark = pytest.mark.full

CLUSTER, SUBCLUSTER, OTHER = (bytes(range(first, first + 32)) for first in (1, 101, 201 - 32))


@pytest.fixture
def is_served(node):
    """Connects a peer. Returns a function that publishes to a cluster and subcluster."""
    first = node.ask("info")[0]
    entry = Entry(*(first[key] for key in ("name", "address", "port", "probePort", "peerId")))

    def denied():
        lines = node.http("/metrics")[1].splitlines()
        return [line for line in lines if "denied_cluster" in line]

    def publish(cluster, subcluster):
        ids = {"cluster_id": cluster, "subcluster_id": subcluster, "packet_id": os.urandom(32)}
        before = denied()
        peer.send(datagram.Packet(datagram.PUBLISH, hops=1, message=b"x", **ids), entry)
        peer.ping(entry)
        return denied() == before

    with contextlib.closing(RawPeer("127.0.0.7")) as peer:
        peer.connect(entry, cluster_id=CLUSTER)
        yield publish


def block(node, what):
    return srpnode("block", what, "-c", str(node.file), check=True).stdout


@pytest.mark.relay
def test_a_short_id_blocks_its_cluster(node, is_served):
    block(node, CLUSTER[:8].hex().upper())
    assert (is_served(CLUSTER, SUBCLUSTER), is_served(OTHER, SUBCLUSTER)) == (False, True)


def test_a_subcluster_can_be_blocked_within_an_allowed_cluster(node, is_served):
    node.write("[access]", f'allow_clusters = ["{CLUSTER[:8].hex()}"]')
    node.ask("reload")
    block(node, SUBCLUSTER[:8].hex())
    assert is_served(CLUSTER, OTHER)
    assert not is_served(CLUSTER, SUBCLUSTER)
    assert not is_served(OTHER, OTHER)


@pytest.mark.usefixtures("is_served")
def test_a_peer_id_or_an_endpoint_blocks_the_address(node):
    (row,) = (row for row in node.ask("peers") if not row["indexed"])
    assert block(node, row["peerId"][:16]).startswith("127.0.0.7/32 is blocked")
    assert block(node, "127.0.0.8:4000").startswith("127.0.0.8/32 is blocked")
