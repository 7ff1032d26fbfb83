"""What two peers know of each other ends with their last shared room."""

import pytest

from srpnode.core import node
from tests.sim.rooms import OTHERS, PORT_RESTRICTED, SYMMETRIC, Internet
from tests.support.core.world import CLUSTER, PROGRAM, SUB, named

OTHER = named("another room")
NATS = pytest.mark.parametrize("nat", [PORT_RESTRICTED, SYMMETRIC], ids=["direct", "relayed"])


def count_peers(client):
    gauges = client.internet.gauges(client.host)
    return gauges["peers"] - gauges["indexed"]


@NATS
@pytest.mark.parametrize("seed", range(1, 6))
def test_both_ends_forget_each_other(nat, seed):
    internet = Internet(seed=seed, loss=0.02)
    leaver, stayer = internet.peer(nat), internet.peer(nat)
    internet.wait(60 + 7 * seed)
    assert leaver.path_to(stayer)

    leaver.command(node.LEAVE, CLUSTER + SUB)
    internet.wait(240)

    assert (leaver.path_to(stayer), stayer.path_to(leaver)) == (None, None)
    assert (count_peers(leaver), count_peers(stayer)) == (0, 0)
    before = leaver.count("in_stream"), stayer.count("in_stream")
    internet.wait(600)
    assert (leaver.count("in_stream"), stayer.count("in_stream")) == before


@NATS
@pytest.mark.parametrize("metered", [True, False])
def test_a_bot_that_has_left_a_hundred_rooms_costs_what_a_new_client_does(nat, metered):
    def cost(rooms):
        internet = Internet(peers=512)
        bot = internet.peer(nat, metered=metered, peers=512)
        bot.command(node.LEAVE, CLUSTER + SUB)
        for room in (named(f"{number}") for number in range(rooms)):
            member = internet.peer(nat, group=OTHERS, rooms=[room], metered=True)
            if room[0] % 4 == 0:
                internet.peer(group=OTHERS, rooms=[named("the neighbours")])
            bot.command(node.JOIN, CLUSTER + room)
            internet.wait(3)
            assert bot.path_to(member)
            bot.command(node.LEAVE, CLUSTER + room)
        return internet.megabytes_a_day(seconds=600), count_peers(bot)

    (new, _), (served, peers) = cost(0), cost(100)
    assert peers == 0
    assert served <= 1.05 * new


@NATS
def test_another_shared_room_keeps_the_path(nat):
    internet = Internet()
    a, b = (internet.peer(nat, rooms=[SUB, OTHER]) for _ in "ab")
    internet.wait(100)
    a.command(node.LEAVE, CLUSTER + OTHER)
    internet.wait(600)
    assert a.take("leave") == b.take("leave") == []
    assert internet.longest_gap_s(a, b, 1) < 0.2
    internet.wait(10)
    before = b.count("out_join")
    internet.wait(600)
    assert b.count("out_join") == before


@NATS
@pytest.mark.parametrize("away_s", [5, 50, 100, 300])
def test_a_member_that_returns_is_met_at_once(nat, away_s):
    internet = Internet()
    a, b = internet.pair(nat, nat)
    a.command(node.LEAVE, CLUSTER + SUB)
    internet.wait(away_s)
    a.take("leave")
    a.command(node.JOIN, CLUSTER + SUB)
    internet.wait(3)
    assert a.path_to(b) == b.path_to(a) == ("relay" if nat == SYMMETRIC else "direct")
    b.take("leave")
    internet.wait(600)
    assert a.take("leave") == b.take("leave") == []


@NATS
def test_the_last_messages_of_a_room_still_arrive(nat):
    internet = Internet()
    a, b = internet.pair(nat, nat)
    a.command(node.LEAVE, CLUSTER + SUB)
    assert internet.longest_gap_s(a, b, 30) < 0.2


@pytest.mark.parametrize("keep_alive", [30, 120])
def test_a_peer_that_uses_us_as_its_node_stays_connected(keep_alive):
    internet = Internet()
    host = internet.world.add_host(OTHERS)
    internet.start(host, join=[(CLUSTER, OTHER)], **{"nat_type": 0, "attempts": 64, **PROGRAM})
    entry = (*internet.world.endpoint(host), named(f"{host}"))
    nodes = [internet.entries[0], entry]
    dependant = internet.peer(indexed_peers=nodes, keep_alive=keep_alive)
    internet.wait(130)
    internet.world.command(host, node.LEAVE, CLUSTER + OTHER)
    dependant.take("node")
    internet.wait(600)
    assert dependant.take("node") == []

    internet.world.move(dependant.host, internet.world.add_box(PORT_RESTRICTED))
    dependant.command(node.REFLECT)
    internet.wait(600)
    assert internet.world.node(host).counters()["drop_parted"] == 0


# --- clients without a room ---


@pytest.mark.parametrize("had_room", [False, True])
def test_a_client_without_a_room_is_introduced_to_nobody(had_room):
    internet = Internet(separate_rooms=False)
    hidden = internet.peer()
    internet.wait(5 if had_room else 0)
    hidden.command(node.LEAVE, CLUSTER + SUB)
    internet.wait(5)
    others = [internet.peer(rooms=[named(f"{number}")]) for number in range(3)]
    internet.wait(100)
    assert hidden.count("in_intro") == 0
    assert [count_peers(each) for each in others] == [2, 2, 2]
