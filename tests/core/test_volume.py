"""Which traffic the monthly quota leaves out, and how much bandwidth outsiders get."""

import pytest

from srpnode.core import codec, node
from srpnode.core.access_settings import AccessSettings
from tests.support.core.private import PRIVATE, SERVER, SHOP, Holder, mint, private
from tests.support.core.world import CLUSTER, NODE_ADDRESS, Peer, World, only

HEADER_BYTES = 28
OPEN, OPTIONAL = AccessSettings(), AccessSettings(issuers=(SHOP,))
LIST = node.pack_rules(clusters=[CLUSTER], clusters_allow=True)


def link(world, server):
    world.node.ask(node.ADD_BOOTSTRAP, node.pack_bootstrap(*server.endpoint, server.peer_id))
    world.peers[server.endpoint] = server
    world.advance(1)


def exempted(world, peer, data, **where):
    """Returns the bytes that the quota leaves out of an exchange, and all its bytes."""
    before = world.count("exempt_bytes")
    datagrams = [data, *(item.data for item in world.send(peer, data, **where))]
    return world.count("exempt_bytes") - before, sum(len(each) + HEADER_BYTES for each in datagrams)


@pytest.mark.parametrize(
    ("settings", "rules", "who", "is_exempt"),
    [
        (OPEN, b"", "unvalidated", False),
        (OPEN, b"", "validated", False),
        (PRIVATE, b"", "unvalidated", True),
        (OPEN, LIST, "unvalidated", True),
        (OPEN, LIST, "validated", True),
        (OPEN, LIST, "member", False),
        (OPEN, LIST, "server", False),
        (OPTIONAL, LIST, "token", False),
    ],
    ids=lambda value: "list" if value is LIST else None,
)
def test_the_quota_leaves_out_those_whom_the_node_does_not_serve(settings, rules, who, is_exempt):
    world = private(settings, rules=rules, spare_peers=1)
    link(world, SERVER)
    peer = Holder("198.51.100.1", token=mint() if who == "token" else None)
    peer = SERVER if who == "server" else peer
    if who == "member":
        world.connect(peer)
    elif who != "unvalidated":
        world.prove(peer)

    left_out, whole = exempted(world, peer, peer.ping())

    assert left_out == (whole if is_exempt else 0)


@pytest.mark.parametrize(
    ("address", "local", "role", "is_exempt"),
    [
        (NODE_ADDRESS, "10.0.0.5", "server", True),
        ("10.0.0.5", "10.0.0.5", "server", True),
        ("203.0.113.9", "10.0.0.5", "sibling", True),
        ("203.0.113.9", "10.0.0.5", "server", False),
        (NODE_ADDRESS, NODE_ADDRESS, "client", False),
    ],
    ids=["outside address", "own address", "bound address", "other server", "client"],
)
def test_the_quota_leaves_out_the_traffic_between_identities(address, local, role, is_exempt):
    """Its sender and its receiver have both counted such a datagram."""
    peer = Peer(address, 3512)
    world = World(siblings=(peer,) if role == "sibling" else (), spare_peers=1)
    if role == "server":
        link(world, peer)
    world.advance(1)
    world.prove(peer)

    left_out, _ = exempted(world, peer, peer.ping(), local=local)

    assert left_out == (2 * (len(peer.ping()) + HEADER_BYTES) if is_exempt else 0)


def test_outsiders_together_get_a_quarter_of_the_bandwidth():
    world = private(bandwidth_out_bytes_per_second=40_000)
    member = world.connect(Holder("198.51.100.1", token=mint()))
    outsiders = [Peer("192.0.2.1", port) for port in range(9000, 9100)]

    sent = [item for peer in outsiders for item in world.send(peer, peer.ping())]

    assert 8_000 < sum(len(item.data) for item in sent) <= 10_000
    assert set(world.drops({})) == {"bandwidth"}
    assert only(world.send(member, member.ping()), codec.PONG)


def test_a_response_that_the_bandwidth_limit_has_dropped_is_not_deducted():
    world = private(bandwidth_out_bytes_per_second=10_000)
    members = [Holder(f"198.51.100.{i + 1}", token=mint()) for i in range(50)]
    for member in members:
        world.pass_time(2)
        world.connect(member)
    outsider = Peer("192.0.2.1")
    for member in members:
        world.send(member, member.ping())

    left_out, _ = exempted(world, outsider, outsider.ping())

    assert left_out == len(outsider.ping()) + HEADER_BYTES
