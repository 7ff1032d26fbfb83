"""Relay pongs: a reference peer lists the sender of each stream packet that is relayed to it."""

import pytest

from srpnode.core import codec
from tests.support.core.world import CLUSTER, KEEP_ALIVE, SUB, Peer, World, named, only

HARD, PORT_RESTRICTED, OPEN = 5, 7, 31


def member(world, address, nat_type=HARD, subcluster=SUB, **values):
    peer = world.prove(Peer(address, nat_type=nat_type, subcluster=subcluster, **values))
    world.send(peer, peer.join())
    return peer


def pongs(sent):
    return [item for item in only(sent, codec.PONG) if item.message.get("isConnection")]


def relay(world, sender, receiver):
    return world.send(sender, sender.stream(receiver.peer_id, b"hello"))


def talk(world, sender, receiver, seconds):
    """Relays a packet each second. Returns the seconds with a pong, and if it named the room."""
    named_rooms = {}
    for second in range(seconds):
        for pong in pongs(relay(world, sender, receiver)):
            named_rooms[second] = pong.frame["subcluster_id"] == SUB
        world.advance(1)
    return named_rooms


@pytest.mark.parametrize("cluster", [CLUSTER, b"TEST"])
def test_a_pong_in_the_name_of_the_sender_precedes_its_packet(cluster):
    world = World()
    sender = member(world, "198.51.100.1", cluster=cluster)
    receiver = member(world, "198.51.101.1", cluster=cluster)

    pong, packet = relay(world, sender, receiver)

    assert (pong.to, packet.to, packet.type) == (receiver.endpoint, receiver.endpoint, codec.STREAM)
    assert (pong.frame["cluster_id"], pong.frame["subcluster_id"]) == (cluster, SUB)
    assert pong.message == {
        "requesterPeerId": receiver.peer_id.hex(),
        "responderPeerId": sender.peer_id.hex(),
        "isConnection": True,
    }
    assert world.count("relay_pongs") == 1


def test_a_later_version_also_gets_the_nat_type_of_the_sender():
    world = World()
    sender = member(world, "198.51.100.1", cookie=77, traits=0)
    receiver = member(world, "198.51.101.1", join_key="a key")

    (pong,) = pongs(relay(world, sender, receiver))

    assert pong.message["natType"] == HARD


@pytest.mark.parametrize("keep_alive", [KEEP_ALIVE, 120])
def test_a_stream_gets_a_pong_every_ten_seconds_and_only_the_first_names_the_room(keep_alive):
    world = World(keep_alive=keep_alive)
    sender, receiver = member(world, "198.51.100.1"), member(world, "198.51.101.1")

    named_rooms = talk(world, sender, receiver, 200)

    assert named_rooms == {second: second == 0 for second in range(0, 200, 10)}


@pytest.mark.parametrize(("pause_s", "names_room"), [(55, False), (65, True)])
def test_a_pong_names_the_room_again_after_a_minute_of_silence(pause_s, names_room):
    world = World()
    sender, receiver = member(world, "198.51.100.1"), member(world, "198.51.101.1")
    relay(world, sender, receiver)

    world.advance(pause_s)

    assert talk(world, sender, receiver, 1) == {0: names_room}


@pytest.mark.parametrize(("seconds", "expected"), [(5, {}), (25, {10: True, 20: False})])
def test_a_short_detour_of_our_client_leaves_the_direct_path_listed(seconds, expected):
    world = World()
    sender = member(world, "198.51.100.1", PORT_RESTRICTED, cookie=77, traits=0)
    receiver = member(world, "198.51.101.1", PORT_RESTRICTED)

    assert talk(world, sender, receiver, seconds) == expected


def test_a_pair_that_relays_nothing_gets_no_pong():
    world = World()
    peers = [member(world, "198.51.100.1"), member(world, "198.51.101.1", PORT_RESTRICTED)]

    for peer in peers * 5:
        world.send(peer, peer.join())
        world.advance(KEEP_ALIVE / 2)

    assert world.count("relay_pongs") == 0


@pytest.mark.parametrize("release", [{"cookie": 77, "traits": 0}, {"cookie": 77}])
def test_our_clients_get_no_pong(release):
    world = World()
    sender, receiver = member(world, "198.51.100.1"), member(world, "198.51.101.1", **release)

    assert [item.type for item in relay(world, sender, receiver)] == [codec.STREAM]


@pytest.mark.parametrize("stranger", [0, 1], ids=["sender", "receiver"])
def test_both_peers_must_have_joined_the_room_of_the_packet(stranger):
    world = World()
    rooms = [SUB, SUB]
    rooms[stranger] = named("another")
    sender = member(world, "198.51.100.1", subcluster=rooms[0])
    receiver = member(world, "198.51.101.1", subcluster=rooms[1])
    sender.subcluster = SUB

    assert [item.type for item in relay(world, sender, receiver)] == [codec.STREAM]


@pytest.mark.parametrize("source", [("198.51.102.1", 9000), ("198.51.100.1", 9001)])
def test_neither_a_member_nor_a_neighbour_causes_a_pong_in_the_name_of_another_peer(source):
    world = World()
    victim, receiver = member(world, "198.51.100.1"), member(world, "198.51.101.1")
    member(world, "198.51.102.1")

    sent = world.send(source, victim.stream(receiver.peer_id, b"forged"))

    assert [item.type for item in sent] == [codec.STREAM]


def test_a_sender_gets_a_pong_too_if_the_answers_will_come_from_a_port_of_the_pool():
    world = World()
    easy, hard = member(world, "198.51.100.1", PORT_RESTRICTED), member(world, "198.51.101.1")

    sent = relay(world, easy, hard)

    assert [item.to for item in pongs(sent)] == [hard.endpoint, easy.endpoint]


def test_pongs_leave_most_of_the_limit_of_introductions_and_never_hold_back_a_packet():
    world = World(introductions_per_minute=16)
    senders = world.connect_many(10, network="198.51.100", nat_type=HARD, subcluster=SUB)
    receiver = member(world, "198.51.101.1")
    world.advance(2 * KEEP_ALIVE)
    refused = world.count("introductions_full")

    sent = [item for sender in senders for item in relay(world, sender, receiver)]

    assert (len(pongs(sent)), len(only(sent, codec.STREAM))) == (4, 10)
    assert world.count("introductions_full") == refused + 6


@pytest.mark.parametrize("nat_type", [HARD, PORT_RESTRICTED, OPEN])
def test_one_join_from_a_new_endpoint_connects_a_pair_through_the_relay(nat_type):
    world = World()
    partner = member(world, "198.51.100.1", PORT_RESTRICTED)
    old = member(world, "198.51.101.1", nat_type)
    old.alive = False
    new = Peer(old.address, 9001, old.peer_id, nat_type, subcluster=SUB)
    world.peers[new.endpoint] = new

    sent = world.send(new, new.join(), follow=True) + world.advance(1)
    for _ in range(4):
        sent += world.send(new, new.join()) + world.advance(KEEP_ALIVE)

    assert [(item.to, item.message["responderPeerId"]) for item in pongs(sent)] == [
        (partner.endpoint, new.peer_id.hex()),
        (new.endpoint, partner.peer_id.hex()),
    ]


def test_the_claim_of_a_name_whose_holder_responds_moves_no_pair():
    world = World()
    member(world, "198.51.100.1", PORT_RESTRICTED)
    holder = member(world, "198.51.101.1", PORT_RESTRICTED)
    thief = Peer("198.51.102.1", 9001, holder.peer_id, PORT_RESTRICTED, subcluster=SUB)
    world.peers[thief.endpoint] = thief

    for ping in only(world.send(thief, thief.join(), follow=True), codec.PING):
        if ping.to == holder.endpoint:
            world.send(holder, holder.pong(ping))
    world.advance(10)

    assert world.holder(holder.peer_id) == holder.endpoint
    assert len(only(thief.received, codec.PING)) == 2
    assert world.count("relay_pongs") == 0
