"""Reminders: a reference peer hears of its relayed partners in each of its keep-alives."""

import pytest

from srpnode.core import codec
from tests.support.core.world import (
    KEEP_ALIVE,
    NODE_ADDRESS,
    NODE_PORT,
    SUB,
    Peer,
    World,
    named,
    only,
)

HARD, PORT_RESTRICTED, ADDRESS_RESTRICTED, OPEN = 5, 7, 15, 31
KEY = "a join of version 0.6"
OURS = {"cookie": 77, "traits": 0}


def member(world, address, nat_type=HARD, subcluster=SUB, **values):
    values = {"join_key": KEY} | values
    return world.connect(Peer(address, nat_type=nat_type, subcluster=subcluster, **values))


def reminders(sent):
    return [item for item in only(sent, codec.JOIN) if item.message.get("rendezvousDeadline") == 1]


def told_after_join(world, joiner):
    """The receiver and the subject of each reminder in the keep-alive that a join begins."""
    sent = world.send(joiner, joiner.join()) + world.advance(KEEP_ALIVE)
    return sorted((item.to, item.message["requesterPeerId"]) for item in reminders(sent))


def both_ways(one, two):
    return sorted([(one.endpoint, two.peer_id.hex()), (two.endpoint, one.peer_id.hex())])


def test_each_join_reminds_both_partners_although_it_is_a_duplicate():
    world = World()
    one, two = (
        member(world, "198.51.100.1", subcluster=None),
        member(world, "198.51.101.1", HARD, None),
    )

    rounds = [told_after_join(world, one) for _ in range(10)]

    assert rounds == [both_ways(one, two)] * 10
    assert world.count("drop_duplicate") > 0
    assert world.count("joins_echoed") == 20


def test_a_reminder_comes_well_after_the_join_and_points_at_nobody():
    world = World()
    one, _ = member(world, "198.51.100.1"), member(world, "198.51.101.1")

    early = world.send(one, one.join()) + world.advance(1)
    first, second = reminders(world.advance(1))

    assert reminders(early) == []
    assert first.frame["hops"] == 16
    assert (first.message["address"], first.message["port"]) == (NODE_ADDRESS, NODE_PORT)
    assert first.frame["packet_id"] != second.frame["packet_id"]


def test_a_reminder_names_the_room_so_that_its_receiver_does_not_limit_our_publishes():
    world = World()
    one, _ = member(world, "198.51.100.1"), member(world, "198.51.101.1")

    sent = world.send(one, one.join()) + world.advance(2)

    assert [item.frame["subcluster_id"] for item in reminders(sent)] == [SUB] * 2


@pytest.mark.parametrize(
    ("nat_type", "address", "other_nat_type", "is_relayed"),
    [
        (HARD, "198.51.101.1", PORT_RESTRICTED, True),
        (HARD, "198.51.101.1", ADDRESS_RESTRICTED, False),
        (HARD, "198.51.101.1", OPEN, False),
        (PORT_RESTRICTED, "198.51.101.1", PORT_RESTRICTED, False),
        (PORT_RESTRICTED, "198.51.100.1", PORT_RESTRICTED, True),
        (OPEN, "198.51.100.1", OPEN, False),
        (OPEN, "2001:db8::1", OPEN, True),
    ],
)
def test_only_pairs_that_may_be_relayed_get_reminders(
    nat_type, address, other_nat_type, is_relayed
):
    world = World()
    one = member(world, "198.51.100.1", nat_type)
    two = member(world, address, other_nat_type, port=9001)

    assert told_after_join(world, one) == (both_ways(one, two) if is_relayed else [])


def test_members_of_other_rooms_get_none():
    world = World()
    member(world, "198.51.101.1", subcluster=named("another"))

    assert told_after_join(world, member(world, "198.51.100.1")) == []


@pytest.mark.parametrize("release", [OURS, {"cookie": 77}], ids=["traits", "only a cookie"])
def test_our_clients_are_named_in_reminders_but_get_and_cause_none(release):
    world = World()
    reference, ours = member(world, "198.51.100.1"), member(world, "198.51.101.1", **release)

    assert told_after_join(world, reference) == [(reference.endpoint, ours.peer_id.hex())]
    assert told_after_join(world, ours) == []


def test_version_0_5_gets_no_reminders_but_is_named_in_those_of_a_later_version():
    world = World()
    early, other = (member(world, f"198.51.{n}.1", join_key=None) for n in (100, 101))
    told_after_join(world, other)
    assert told_after_join(world, early) == []

    later = member(world, "198.51.102.1")

    assert told_after_join(world, early) == [(later.endpoint, early.peer_id.hex())]


def test_a_peer_that_has_once_sent_a_join_key_keeps_its_reminders():
    world = World()
    one, two = member(world, "198.51.100.1"), member(world, "198.51.101.1")
    told_after_join(world, one)

    one.join_key = None

    assert told_after_join(world, one) == both_ways(one, two)


def test_reminders_about_a_silent_partner_end():
    world = World()
    one = member(world, "198.51.100.1")
    member(world, "198.51.101.1", alive=False)

    rounds = [bool(told_after_join(world, one)) for _ in range(4)]

    assert rounds == [True, True, False, False]


@pytest.mark.parametrize(("nat_type", "pauses"), [(PORT_RESTRICTED, True), (HARD, False)])
def test_a_partner_that_may_have_a_direct_path_is_allowed_to_forget_an_old_endpoint(
    nat_type, pauses
):
    world = World()
    one, old = member(world, "198.51.100.1", nat_type), member(world, "198.51.101.1")
    assert told_after_join(world, one)
    old.alive = False
    new = Peer(old.address, 9001, old.peer_id, HARD, subcluster=SUB, join_key=KEY)
    world.peers[new.endpoint] = new
    for _ in range(3):
        world.send(new, new.join(), follow=True)
        world.advance(1)
    world.advance(1)
    assert world.holder(new.peer_id) == new.endpoint

    rounds = [told_after_join(world, one) for _ in range(3)]

    assert rounds == [[] if pauses else both_ways(one, new), *[both_ways(one, new)] * 2]


@pytest.mark.parametrize(
    ("nat_type", "values", "port", "joins", "pongs"),
    [
        (PORT_RESTRICTED, {}, 9001, 1, 2),
        (PORT_RESTRICTED, {}, 9000, 0, 0),
        (PORT_RESTRICTED, OURS, 9001, 0, 0),
        (OPEN, {}, 9001, 0, 2),
    ],
)
def test_a_join_makes_a_partner_open_its_nat_for_a_reference_peer_that_has_moved(
    nat_type, values, port, joins, pongs
):
    world = World()
    one = member(world, "198.51.100.1", nat_type, **values)
    old = member(world, "198.51.101.1", PORT_RESTRICTED, port=9000)
    told_after_join(world, old)
    told_after_join(world, old)
    world.send(old, old.join())
    old.alive = False
    new = Peer(old.address, port, old.peer_id, PORT_RESTRICTED, subcluster=SUB)
    world.peers[new.endpoint] = new

    for _ in range(4):
        world.send(new, new.join(), follow=True)
        world.advance(1)

    assert [item.message["port"] for item in only(one.received, codec.JOIN)] == [port] * joins
    assert world.count("relay_pongs") == pongs


def test_forged_joins_cause_one_round_a_second_within_the_limit_of_introductions():
    world = World()
    victim = member(world, "198.51.100.1")
    others = world.connect_many(30, network="198.51.101", nat_type=HARD, subcluster=SUB)

    for _ in range(600):
        world.send(victim, victim.join())
        world.advance(0.1)

    assert 600 < len(reminders(victim.received)) <= 600 + 600 // 4
    assert 40 < len(reminders(others[0].received)) <= 60
    assert world.count("introductions_full") > 0


def test_reminders_leave_at_once_while_half_of_the_queue_is_taken():
    world = World(deferred_joins=16)
    rooms = [named(str(number)) for number in range(10)]
    joiners = [member(world, f"198.51.100.{i + 1}", HARD, room) for i, room in enumerate(rooms)]
    for i, room in enumerate(rooms):
        member(world, f"198.51.101.{i + 1}", HARD, room)

    at_once = [len(reminders(world.send(peer, peer.join()))) for peer in joiners]

    assert at_once == [0] * 8 + [2] * 2
    assert len(reminders(world.advance(2))) == 16


@pytest.mark.parametrize(
    ("nat_type", "values", "is_greeted"), [(HARD, {}, True), (OPEN, {}, False), (HARD, OURS, False)]
)
def test_a_reference_peer_of_another_server_is_connected_to_the_relay_that_it_needs(
    nat_type, values, is_greeted
):
    world = World()
    joiner = member(world, "198.51.100.1")
    distant = world.prove(Peer("198.51.101.1", nat_type=nat_type, subcluster=SUB, **values))

    sent = world.send(distant, distant.join(hops=0, rendezvousRequesterPeerId=joiner.peer_id.hex()))

    greetings = [item.to for item in sent[:-2] if item.message["isConnection"]]
    assert greetings == [distant.endpoint] * is_greeted
    assert [item.type for item in sent[-2:]] == [codec.INTRO] * 2
