"""The core serves IPv6 peers, and describes them so that IPv4 peers use the relay."""

from ipaddress import ip_address

import pytest

from srpnode.core import codec, node
from tests.support.core.world import NODE_ADDRESS, NODE_PROBE_PORT, SUB, Peer, World, only

HOME = "2001:db8:1:1::7"
NEIGHBOUR = "2001:db8:1:1::8"


def wire(address, port=9000):
    return ip_address(address).packed + port.to_bytes(2, "big")


def is_answered(world, address):
    return bool(world.send((address, 9000), Peer(address).ping()))


def test_a_pong_reports_the_observed_endpoint():
    (pong,) = only(World().send((HOME, 9000), Peer(HOME).ping(isReflection=True)), codec.PONG)
    assert pong.to == (HOME, 9000)
    assert pong.frame["usr2"] == wire(HOME)
    assert pong.message["address"] == NODE_ADDRESS


def test_hosts_of_one_subnet_are_different_peers():
    world = World()
    first, second = world.connect(Peer(HOME)), world.connect(Peer(NEIGHBOUR))
    assert world.holder(first.peer_id) == (HOME, 9000)
    assert world.holder(second.peer_id) == (NEIGHBOUR, 9000)


def test_a_host_cannot_validate_its_neighbour():
    world = World()
    (challenge,) = only(world.send((HOME, 9000), Peer(HOME).ping()), codec.PING)
    world.send((NEIGHBOUR, 9000), Peer(NEIGHBOUR).pong(challenge))
    assert world.count("drop_pong_unasked") == 1
    assert world.view((NEIGHBOUR, 9000)) is None


@pytest.mark.parametrize(
    ("limit", "address", "admitted"),
    [
        ("peers_per_address", NEIGHBOUR, False),
        ("peers_per_address", "2001:db8:1:2::7", True),
        ("peers_per_prefix", "2001:db8:1:2::7", False),
        ("peers_per_prefix", "2001:db8:2:1::7", True),
    ],
)
def test_limits_count_a_64_as_an_address_and_a_48_as_a_network(limit, address, admitted):
    world = World(**{limit: 1})
    world.connect(Peer(HOME))
    world.send(Peer(address), Peer(address).ping(), follow=True)
    assert (world.view(Peer(address)) is not None) == admitted


@pytest.mark.parametrize("address", ["fd00::1", "fe80::1", "ff02::1", "::ffff:8.8.8.8", "::"])
def test_a_public_node_answers_no_other_scope(address):
    assert not is_answered(World(), address)


@pytest.mark.parametrize(
    ("denied", "address", "answered"),
    [
        ((HOME, 128), HOME, False),
        ((HOME, 128), NEIGHBOUR, True),
        (("2001:db8::", 47), HOME, False),
        (("2001:db8:2::", 47), HOME, True),
        (("::", 0), "198.51.100.7", True),
        (("224.0.0.0", 4), HOME, True),
    ],
)
def test_an_access_rule_matches_its_own_family(denied, address, answered):
    world = World(rules=node.pack_rules([(*denied, False)]))
    assert is_answered(world, address) == answered


def test_an_introduction_has_a_placeholder_and_the_real_endpoint():
    world = World()
    world.connect(Peer(HOME, subcluster=SUB, nat_type=7))
    joiner = world.prove(Peer("198.51.100.7", subcluster=SUB))
    world.send(joiner, joiner.join())
    (intro,) = only(joiner.received, codec.INTRO)
    told = [intro.message[key] for key in ("address", "port", "natType")]
    assert told == [NODE_ADDRESS, NODE_PROBE_PORT, 15]
    assert intro.frame["usr2"] == wire(HOME)


def test_streams_are_relayed_between_the_families():
    world = World()
    six, four = world.connect(Peer(HOME)), world.connect(Peer("198.51.100.7"))
    assert [sent.to for sent in world.send(four, four.stream(six.peer_id, b"x"))] == [six.endpoint]
    assert [sent.to for sent in world.send(six, six.stream(four.peer_id, b"y"))] == [four.endpoint]
