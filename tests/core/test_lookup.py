"""Lookups: a joiner asks for one member by its peer ID or the tag of its public key."""

import pytest

from srpnode.core import codec
from tests.core.joins import introduced, passed_on, stamped
from tests.support.core.world import KEEP_ALIVE, SUB, Peer, World, named, only

TAG = b"12345678"


def with_fields(datagram, **fields):
    frame = codec.decode(datagram)
    kept = {name: frame[name] for name in ("hops", "cluster_id", "subcluster_id", "message")}
    return codec.encode(codec.JOIN, **kept, **fields)


def enter(world, host, tag=None, room=SUB):
    peer = world.connect(Peer(f"198.51.{host}.7", subcluster=room))
    world.send(peer, with_fields(peer.join(), usr1=tag))
    return peer


def look_up(world, seeker, wanted):
    world.pass_time(0.6)
    return introduced(world.send(seeker, with_fields(seeker.join(), usr4=wanted)), seeker)


@pytest.fixture
def world():
    return World()


def test_only_the_wanted_member_of_a_large_room_is_introduced(world):
    members = [enter(world, host, b"%8d" % host) for host in range(200)]
    seeker = enter(world, 200)

    by_tag = [look_up(world, seeker, b"%8d" % host) for host in range(0, 200, 10)]
    by_id = [look_up(world, seeker, each.peer_id) for each in members[::10]]

    assert by_tag == by_id == [[each.endpoint] for each in members[::10]]


def test_a_lookup_finds_nobody_outside_its_room_and_not_its_sender(world):
    outsider, seeker = enter(world, 1, TAG, named("other")), enter(world, 2, b"87654321")

    assert look_up(world, seeker, TAG) == look_up(world, seeker, outsider.peer_id) == []
    assert look_up(world, seeker, seeker.peer_id) == look_up(world, seeker, named("nobody")) == []


def test_a_tag_ends_when_its_member_announces_another(world):
    member, seeker = enter(world, 1, TAG), enter(world, 2)
    world.send(member, with_fields(member.join(), usr1=b"87654321"))

    assert look_up(world, seeker, TAG) == []
    assert look_up(world, seeker, b"87654321") == [member.endpoint]


def test_ended_tags_leave_room_for_new_ones():
    world = World(peers=32, spare_peers=0, replicated_per_minute=0)
    members = [enter(world, host) for host in range(30)]
    for turn in range(40):
        world.pass_time(0.6)
        tags = [b"%4d%4d" % (turn, host) for host in range(30)]
        for member, tag in zip(members, tags, strict=True):
            world.send(member, with_fields(member.join(), usr1=tag))
    seeker = enter(world, 99)

    found = [look_up(world, seeker, tag) for tag in tags]

    assert found == [[each.endpoint] for each in members]


def test_the_four_peers_with_a_tag_that_were_heard_last_are_found(world):
    members = []
    for host in range(20):
        world.pass_time(0.1)
        members.append(enter(world, host, TAG))

    found = look_up(world, enter(world, 99), TAG)

    assert sorted(found) == [each.endpoint for each in members[-4:]]


def test_a_lookup_can_be_repeated_after_half_a_second(world):
    member, seeker = enter(world, 1, TAG), enter(world, 2)
    assert look_up(world, seeker, TAG) == [member.endpoint]

    assert not only(world.send(seeker, with_fields(seeker.join(), usr4=TAG)), codec.INTRO)
    assert look_up(world, seeker, TAG) == [member.endpoint]


def test_lookups_keep_the_limit_of_introductions():
    world = World(introductions_per_minute=8)
    enter(world, 1, TAG)
    seeker = enter(world, 2)

    found = [look_up(world, seeker, TAG) for _ in range(10)]

    assert found[0]
    assert not found[-1]
    assert world.count("introductions_full") > 0


def test_a_lookup_goes_on_to_other_nodes_without_the_tag_of_its_sender():
    sibling = Peer("203.0.113.50", 3511, cluster=None)
    world = World(siblings=(sibling,))
    world.advance(1)
    enter(world, 1)
    seeker = enter(world, 2)

    sent = world.send(seeker, with_fields(seeker.join(), usr1=b"87654321", usr4=TAG))

    (relayed,) = only(sent, codec.JOIN)
    assert (relayed.to, relayed.frame["usr4"]) == (sibling.endpoint, TAG)
    assert b"87654321" not in relayed.data


def test_a_lookup_from_another_node_reaches_only_the_wanted_member(world):
    members = [enter(world, host, b"%8d" % host) for host in range(20)]
    relay = world.connect(Peer("203.0.113.50", 3511, cluster=None))
    join = stamped(Peer("192.0.2.77", subcluster=SUB), relay)

    sent = passed_on(world, relay, with_fields(join, usr4=b"%8d" % 7))

    assert [each.to for each in sent] == [members[7].endpoint]


def test_a_lookup_does_not_find_a_member_whose_validation_has_ended(world):
    member = enter(world, 1, TAG)
    world.pass_time(4 * KEEP_ALIVE)
    seeker = enter(world, 2)

    assert look_up(world, seeker, TAG) == look_up(world, seeker, member.peer_id) == []


def test_a_member_that_repeats_its_tag_does_not_displace_the_others(world):
    members = [enter(world, host, TAG) for host in range(4)]
    for _ in range(4):
        world.pass_time(0.1)
        world.send(members[0], with_fields(members[0].join(), usr1=TAG))

    found = look_up(world, enter(world, 99), TAG)

    assert sorted(found) == [each.endpoint for each in members]


def test_a_lookup_does_not_find_a_member_that_has_left(world):
    seeker, member = enter(world, 2), enter(world, 1, TAG)
    member.alive = False

    world.advance(5 * KEEP_ALIVE)

    assert (world.view(member), look_up(world, seeker, TAG)) == (None, [])
