"""Recovery from each kind of disruption, with default timers in virtual time."""

import errno

import pytest

from srpnode.core import node
from tests.sim import idle
from tests.sim.rooms import DAY_S, FULL_CONE, PORT_RESTRICTED, SYMMETRIC, Internet

EASY, HARD = (PORT_RESTRICTED, PORT_RESTRICTED), (SYMMETRIC, SYMMETRIC)
PUNCHABLE = [
    EASY,
    (FULL_CONE, SYMMETRIC),
    (PORT_RESTRICTED, SYMMETRIC),
    (SYMMETRIC, PORT_RESTRICTED),
]


def talking(nats=EASY, **settings):
    internet = Internet(**settings)
    a, b = internet.pair(*nats)
    assert internet.longest_gap_s(a, b, 3) < 0.3
    return internet, a, b


# --- failover ---


@pytest.mark.parametrize("blocked_s", [10, 400])
@pytest.mark.parametrize("nats", PUNCHABLE)
def test_a_blocked_path_is_relayed_until_it_returns(nats, blocked_s):
    internet, a, b = talking(nats)
    assert a.path_to(b) == "direct"

    internet.restrict(a.host, [b.host])
    assert internet.longest_gap_s(a, b, 10) < 3
    internet.wait(blocked_s - 10)
    assert a.path_to(b) == b.path_to(a) == "relay"
    internet.world.lift_restrictions()
    internet.wait(30)

    assert a.path_to(b) == b.path_to(a) == "direct"
    assert a.take("leave") == b.take("leave") == []


def test_a_path_that_is_blocked_in_one_direction_stays_relayed():
    internet, a, b = talking()
    internet.world.restrict(a.host, b.host)
    assert internet.longest_gap_s(a, b, 5) < 3
    assert internet.longest_gap_s(a, b, 150) < 0.2


def test_a_path_that_failed_while_idle_is_replaced_at_first_use():
    internet, a, b = talking()
    internet.wait(100)
    internet.restrict(a.host, [b.host])
    assert internet.longest_gap_s(a, b, 5) < 1.5


def test_traffic_starts_on_the_relay_before_the_punch_ends():
    internet = Internet()
    a, b = internet.peer(), internet.peer()
    internet.restrict(a.host, [b.host])
    internet.wait(1.7)
    assert (a.path_to(b), a.count("attempts_proxied")) == ("relay", 0)
    assert internet.longest_gap_s(a, b, 3) < 0.2


@pytest.mark.parametrize("which", [0, 1])
@pytest.mark.parametrize("fault", ["dies", "loses the receiver"])
def test_another_node_takes_over_from_a_relay(fault, which):
    internet, a, b = talking(HARD)
    if fault == "dies":
        internet.world.stop(internet.nodes[which])
    else:
        internet.restrict(b.host, [internet.nodes[which]])
    assert internet.longest_gap_s(a, b, 5) < 3
    assert internet.longest_gap_s(a, b, 100) < 0.2
    assert a.take("leave") == b.take("leave") == []


@pytest.mark.parametrize("is_told", [True, False])
@pytest.mark.parametrize("mover", [0, 1])
@pytest.mark.parametrize("nats", [*PUNCHABLE, HARD])
def test_a_peer_that_changes_network_recovers(nats, mover, is_told):
    internet, *pair = talking(nats)
    internet.world.move(pair[mover].host, internet.world.add_box(nats[mover]))
    if is_told:
        pair[mover].command(node.REFLECT)

    assert internet.longest_gap_s(*pair, 15) < 3
    assert pair[0].path_to(pair[1]) == ("relay" if nats == HARD else "direct")
    assert pair[0].take("leave") == pair[1].take("leave") == []


def test_a_publisher_notices_a_new_mapping():
    internet, a, b = talking()
    internet.wait(5)
    internet.world.move(a.host, internet.world.add_box(PORT_RESTRICTED))
    a.publish()
    internet.wait(1)
    a.publish()
    internet.wait(1)
    assert b.take("packet")


@pytest.mark.parametrize("outage_s", [10, 50, 300])
@pytest.mark.parametrize("nats", [EASY, HARD])
def test_an_outage_is_reported_and_ends_by_itself(nats, outage_s):
    internet, a, b = talking(nats)
    a.take("node")
    a.take("ready")
    internet.restrict(a.host, [b.host, *internet.nodes])
    internet.longest_gap_s(a, b, 10)
    assert [answers for _, _, answers, _ in a.take("node")] == [False, False]
    internet.wait(outage_s - 10)

    internet.world.lift_restrictions()
    assert internet.longest_gap_s(a, b, 8) < 4
    assert a.take("ready")
    assert a.path_to(b) == b.path_to(a) == ("relay" if nats == HARD else "direct")


@pytest.mark.parametrize("before_s", [0, 15, 30, 45])
@pytest.mark.parametrize("outage_s", [42, 50, 70])
def test_members_that_gave_each_other_up_meet_soon_after_the_outage(before_s, outage_s):
    """Nothing is sent meanwhile, so only a join can bring them together."""
    internet, a, b = talking()
    internet.wait(before_s)
    internet.restrict(a.host, [b.host, *internet.nodes])
    internet.wait(outage_s)
    assert a.take("leave")
    a.take("join")

    internet.world.lift_restrictions()
    internet.wait(5)
    assert a.take("join")


# --- liveness ---


@pytest.mark.parametrize("idle_s", [0, 13, 500])
@pytest.mark.parametrize("nats", [EASY, HARD])
def test_a_crashed_peer_leaves_within_45_seconds_and_for_good(nats, idle_s):
    internet, a, b = talking(nats)
    internet.wait(idle_s)
    internet.world.stop(b.host)
    internet.wait(45)
    assert a.take("leave") == [("leave", b.id)]
    a.take("join")
    internet.wait(200)
    assert a.take("join") == []


@pytest.mark.parametrize("nat", [PORT_RESTRICTED, SYMMETRIC])
def test_nobody_leaves_a_silent_room_on_lossy_links(nat):
    internet = Internet(loss=0.05)
    room = [internet.peer(nat) for _ in range(6)]
    internet.wait(3600)
    assert [peer.take("leave") for peer in room] == [[]] * 6
    assert [len(peer.paths) for peer in room] == [5] * 6


# --- clocks ---


@pytest.mark.parametrize("skew_s", [-DAY_S, -35, 35, DAY_S])
@pytest.mark.parametrize("who", ["nodes", "peer"])
def test_wall_clocks_need_not_agree(who, skew_s):
    internet = Internet()
    a, b = internet.peer(), internet.peer()
    for host in internet.nodes if who == "nodes" else [a.host]:
        internet.world.set_skew(host, 1000 * skew_s)
    internet.wait(2)
    assert a.path_to(b) == b.path_to(a) == "direct"


@pytest.mark.parametrize("skew_s", [-DAY_S, DAY_S])
def test_peers_of_servers_with_different_clocks_meet(skew_s):
    internet = Internet(nodes=4)
    for host in internet.nodes[:2]:
        internet.world.set_skew(host, 1000 * skew_s)
    a = internet.peer(indexed_peers=internet.entries[:2])
    internet.wait(5)
    b = internet.peer(indexed_peers=internet.entries[2:])
    internet.wait(5)
    assert a.path_to(b) == b.path_to(a) == "direct"


# --- idle traffic ---


def test_a_silent_relayed_room_of_ten_costs_at_most_30_megabytes_a_day():
    assert idle.silent_room(SYMMETRIC) < 30


@pytest.mark.parametrize(("metered", "copies"), [(False, 1), (True, 0)])
def test_a_packet_of_another_application_arrives_at_most_once(metered, copies):
    internet = Internet(separate_rooms=False)
    alone, busy = internet.peer(metered=metered), internet.peer(cluster=bytes(range(32)))
    internet.wait(5)
    for _ in range(60):  # a peer's first sync fetches a whole cache, once
        busy.publish()
        internet.wait(1)
    before = alone.count("in_publish")
    for _ in range(20):
        busy.publish()
        internet.wait(1)
    assert (alone.count("in_publish") - before, alone.count("out_publish")) == (20 * copies, 0)


def test_a_metered_bystander_costs_at_most_30_megabytes_a_day():
    assert idle.bystander(metered=True) < 30


def test_connected_peers_stay_members_without_further_introductions():
    internet, a, b = talking()
    before = a.count("in_intro")
    internet.wait(1800)
    assert a.count("in_intro") == before
    internet.restrict(a.host, internet.nodes)
    a.publish()
    internet.wait(0.1)
    assert b.take("packet")


def test_a_metered_peer_gets_earlier_packets_of_its_own_cluster():
    internet, a, b = talking()
    for _ in range(20):
        a.publish()
    internet.world.stop(a.host)
    internet.world.stop(b.host)
    late = internet.peer(metered=True)
    internet.wait(3)
    assert len(late.take("packet")) == 20


# --- small MTUs ---


def test_large_datagrams_avoid_a_narrow_direct_path():
    internet = Internet()
    a, b = internet.pair()
    internet.restrict(a.host, [b.host], 1252)
    a.stream(b)
    internet.wait(2)
    assert a.stream(b, 1421) == 0
    internet.wait(0.1)
    assert [len(event[1]) for event in b.take("stream")] == [500, 1421]
    assert a.path_to(b) == "direct"


@pytest.mark.parametrize("limit", [1252, 1372])
@pytest.mark.parametrize("narrow", [0, 1])
@pytest.mark.parametrize("nats", [EASY, HARD])
def test_a_datagram_that_no_path_carries_is_refused(nats, narrow, limit):
    internet = Internet()
    a, b = pair = [internet.peer(nat) for nat in nats]
    internet.restrict(pair[narrow].host, [pair[1 - narrow].host, *internet.nodes], limit)
    internet.wait(5)
    a.stream(b, limit + 1)
    internet.wait(2)
    a.stream(b, limit + 1)
    internet.wait(0.2)
    assert (a.stream(b, limit), a.stream(b, limit + 1)) == (0, -errno.EMSGSIZE)

    internet.world.lift_restrictions()
    internet.longest_gap_s(a, b, 35)
    assert a.stream(b, 1421) == 0


# --- local addresses ---


def neighbours(nat=PORT_RESTRICTED, hairpin=False, prefix=8):
    internet = Internet()
    box = internet.world.add_box(nat, hairpin=hairpin)
    a, b = internet.peer(box=box), internet.peer(box=box)
    a.offer_local_address(prefix)
    b.offer_local_address(prefix)
    internet.wait(5)
    return internet, a, b


@pytest.mark.parametrize("hairpin", [False, True])
@pytest.mark.parametrize("nat", [FULL_CONE, PORT_RESTRICTED, SYMMETRIC])
def test_peers_behind_one_router_keep_talking_without_the_uplink(nat, hairpin):
    internet, a, b = neighbours(nat, hairpin)
    assert a.path_to(b) == b.path_to(a) == "local"
    internet.restrict(a.host, [a.host, *internet.nodes])
    internet.wait(1000)
    a.publish()
    assert internet.longest_gap_s(a, b, 3) == 0
    assert b.take("packet")
    assert a.take("leave") == b.take("leave") == []


def test_a_local_address_outside_our_subnets_is_not_contacted():
    _, a, b = neighbours(prefix=32)
    assert a.path_to(b) == "relay"


def test_a_peer_that_leaves_the_local_network_stays_reachable():
    internet, a, b = neighbours()
    internet.world.move(b.host, internet.world.add_box(PORT_RESTRICTED))
    b.command(node.REFLECT)
    assert internet.longest_gap_s(a, b, 10) < 3
    assert a.path_to(b) == b.path_to(a) == "direct"
