"""Further servers add no idle traffic, and members of different servers still meet."""

import itertools

import pytest

from srpnode.core import node
from tests.sim.rooms import PORT_RESTRICTED, SYMMETRIC, Internet
from tests.support.core.world import CLUSTER, SUB, named

ROOMS = [SUB, *(named(f"room {number}") for number in range(9))]
SEEDS = range(1, 6)


def servers_of(internet, first, count=2):
    """The entries of some servers in a row, each with two identities."""
    entries = internet.entries * 2
    start = 2 * first % len(internet.entries)
    return entries[start : start + 2 * count]


def scattered(servers, seed, nat=PORT_RESTRICTED, loss=0.0):
    """Six members of ten rooms, each at two servers."""
    internet = Internet(nodes=2 * servers, seed=seed, loss=loss)
    members = []
    for number in range(6):
        entries = servers_of(internet, number)
        members.append(internet.peer(nat, rooms=ROOMS, metered=True, indexed_peers=entries))
        internet.wait(3)
    return internet, members


def have_met(members):
    return all(a.path_to(b) for a, b in itertools.permutations(members, 2))


def count_joins(internet, members, seconds):
    before = sum(each.count("out_join") for each in members)
    internet.wait(seconds)
    return sum(each.count("out_join") for each in members) - before


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("nat", [PORT_RESTRICTED, SYMMETRIC])
def test_a_silent_room_costs_the_same_on_three_servers_as_on_two(nat, seed):
    (two, _), (three, members) = scattered(2, seed, nat), scattered(3, seed, nat)
    assert three.megabytes_a_day(seconds=700) <= 1.05 * two.megabytes_a_day(seconds=700)
    assert have_met(members)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("servers", [3, 4])
def test_scattered_members_meet_and_then_send_no_joins(servers, seed):
    internet, members = scattered(servers, seed)
    internet.wait(900)
    assert have_met(members)
    assert count_joins(internet, members, 600) == 0
    assert all(internet.gauges(host)["memberships"] >= 2 * 11 for host in internet.nodes)


def test_a_client_of_one_identity_pair_among_three_sends_no_joins():
    internet = Internet(nodes=3)
    client = internet.peer(rooms=ROOMS, indexed_peers=internet.entries[:2])
    internet.wait(400)
    assert count_joins(internet, [client], 1200) == 0


@pytest.mark.parametrize("seed", SEEDS)
def test_scattered_members_meet_despite_loss(seed):
    internet, members = scattered(4, seed, loss=0.02)
    internet.wait(300)
    assert have_met(members)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("parted_s", [10, 100, 600])
def test_members_meet_after_their_servers_were_parted(parted_s, seed):
    internet = Internet(nodes=4, seed=seed)
    a = internet.peer(indexed_peers=internet.entries[:2])
    b = internet.peer(indexed_peers=internet.entries[2:], rooms=[named("elsewhere")])
    internet.wait(600)
    for host in internet.nodes[:2]:
        internet.restrict(host, internet.nodes[2:])
    b.command(node.JOIN, CLUSTER + SUB)
    internet.wait(parted_s)
    internet.world.lift_restrictions()
    internet.wait(120)
    assert have_met([a, b])


def test_a_member_whose_introductions_keep_failing_keeps_renewing():
    internet = Internet()
    a, b = internet.peer(), internet.peer(rooms=[named("elsewhere")])
    internet.wait(10)
    b.command(node.LEAVE, CLUSTER + named("elsewhere"))
    internet.wait(400)
    for source, to in itertools.product(internet.nodes, (a.host, b.host)):
        internet.world.restrict(source, to, 200)  # passes keep-alives
    b.command(node.JOIN, CLUSTER + SUB)
    internet.wait(600)
    assert not a.path_to(b)
    internet.world.lift_restrictions()
    internet.wait(65)
    assert have_met([a, b])
