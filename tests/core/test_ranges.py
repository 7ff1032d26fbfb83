"""The core's verdicts on addresses and clusters are those of a plain reading of the rules."""

from ipaddress import ip_network

import pytest

from srpnode.config.schema import Access
from srpnode.core import node
from srpnode.core.access_settings import AccessSettings
from srpnode.daemon.commands.causes import Setup, check_address
from srpnode.daemon.node.rules import CORE_PREFIXES, pack_rules
from tests.support.base.replay import dice
from tests.support.core.private import private
from tests.support.core.world import Peer, World, named
from tests.support.servers.lists import is_allowed, list_edges, long_list, random_access

SESSIONS = "127.64.0.0/10"
PING = Peer("198.51.100.7").ping()


def world_with(access):
    return World(prefixes=CORE_PREFIXES, rules=pack_rules(access, SESSIONS))


def passes(world, address):
    before = world.count("drop_denied_prefix")
    world.send((address, 9000), PING)
    return world.count("drop_denied_prefix") == before


def explains_refusal(access, address):
    setup = Setup()
    setup.config.access = access
    return any(check_address(setup, address))


@pytest.mark.parametrize("denied", [0, 1, 2, 7, 30])
@pytest.mark.parametrize("allowed", [0, 1, 20])
def test_node_and_explanation_agree_with_ipaddress(allowed, denied):
    access = random_access(dice, allowed, denied)
    world = world_with(access)
    expected = {address: is_allowed(access, address) for address in list_edges(access)}

    assert {address: passes(world, address) for address in expected} == expected
    assert {address: not explains_refusal(access, address) for address in expected} == expected


@pytest.mark.parametrize(
    ("rules", "address", "is_served"),
    [
        ({"deny_prefixes": ["127.0.0.0/8"]}, "127.64.0.0", True),
        ({"deny_prefixes": ["127.0.0.0/9"]}, "127.127.255.255", True),
        ({"deny_prefixes": ["0.0.0.0/0"]}, "127.70.1.2", True),
        ({"deny_prefixes": ["127.0.0.0/8"]}, "127.63.255.255", False),
        ({"deny_prefixes": ["127.0.0.0/8"]}, "127.128.0.0", False),
        ({"deny_prefixes": ["127.0.0.0/8", SESSIONS]}, "127.70.1.2", False),
        ({"deny_prefixes": ["127.0.0.0/8", "127.70.1.2/32"]}, "127.70.1.2", False),
        ({"deny_prefixes": ["127.0.0.0/8", "127.70.1.2/32"]}, "127.70.1.3", True),
        ({"allow_prefixes": ["192.0.2.0/24"]}, "127.70.1.2", True),
        ({"allow_prefixes": ["192.0.2.0/24"]}, "127.0.0.1", False),
    ],
)
def test_only_a_prefix_within_their_network_refuses_sessions(rules, address, is_served):
    access = Access(**rules)

    assert passes(world_with(access), address) == is_served
    assert explains_refusal(access, address) != is_served


@pytest.mark.parametrize("allowed", [0, 256, 10_000])
def test_the_first_and_last_rules_of_full_lists_apply(allowed):
    denied = long_list(15_000 - allowed, 1)
    world = world_with(Access(allow_prefixes=long_list(allowed), deny_prefixes=denied))
    served = long_list(allowed or 1)
    chosen = served[0], served[-1], denied[0], denied[-1]

    verdicts = [passes(world, prefix.removesuffix("/128")) for prefix in chosen]

    assert verdicts == [True, True, False, False]


def test_rules_that_do_not_fit_are_refused_whole():
    rules = [(f"10.0.{number}.1", 32, False) for number in range(100)]

    with pytest.raises(ValueError, match="rules"):
        World(prefixes=10, rules=node.pack_rules(rules))


def test_the_last_of_a_full_list_of_open_prefixes_needs_no_token():
    prefixes = tuple(ip_network(f"198.51.{number}.7") for number in range(256))
    world = private(AccessSettings(requires_token=True, open_prefixes=prefixes))
    peers = Peer("198.51.255.7"), Peer("198.51.255.8")

    for peer in peers:
        world.send(peer, peer.connection_ping(), follow=True)

    assert world.count("drop_token_missing") == 1


@pytest.mark.parametrize("is_allow_list", [False, True])
def test_each_rule_of_a_full_list_of_clusters_is_found(is_allow_list):
    similar = [(b"com.example.app%d" % number).ljust(32, b"\0") for number in range(200)]
    hashed = [named(str(number)) for number in range(200)]
    rules = similar[:128] + [each[:8] for each in hashed[:128]]
    world = World()
    sender, receiver = world.connect_many(2)
    world.node.set_rules(clusters=rules, clusters_allow=is_allow_list)

    def is_matched(cluster):
        before = world.count("drop_denied_cluster")
        sender.cluster = cluster
        world.send(sender, sender.stream(receiver.peer_id, b"data"))
        return (world.count("drop_denied_cluster") == before) == is_allow_list

    assert list(filter(is_matched, similar + hashed)) == similar[:128] + hashed[:128]
