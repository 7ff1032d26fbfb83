"""With separate_rooms, a peer hears only of its own rooms, and linked servers still get all."""

import pytest

from srpnode.core import codec
from tests.core.joins import introduced, join, passed_on, stamped
from tests.core.pair import Pair
from tests.core.syncing import Reader, got
from tests.support.core.world import KEEP_ALIVE, SUB, Peer, World, named, only

OTHER = named("another room")
KEEPS_TO_ROOMS = b"\2"
UNASKED = codec.INTRO, codec.JOIN, codec.PUBLISH, codec.QUERY


def add_strangers(world, **values):
    """Peers of the same cluster, and of another one."""
    near = world.connect_many(3, subcluster=OTHER, **values)
    far = world.connect_many(3, network="198.51.101", cluster=OTHER, subcluster=OTHER, **values)
    return near + far


def enter(world, address="192.0.2.1"):
    return world.connect(Peer(address, subcluster=SUB))


def heard(peers):
    return [item for peer in peers for item in only(peer.received, *UNASKED)]


def send_join(world, _):
    join(world, enter(world))


def send_publish(world, _):
    writer = enter(world)
    world.send(writer, writer.publish(b"event"))


def let_expire(world, strangers):
    writer = enter(world)
    world.send(writer, writer.publish(b"event", ttl=1000))
    for stranger in strangers:
        stranger.received.clear()
    world.advance(5)


def send_query(world, _):
    asker = enter(world)
    stamp = str(world.wall_ms).encode()
    ids = {"cluster_id": asker.cluster, "subcluster_id": SUB, "usr3": named("question")}
    message = codec.write_message({"packetId": named("unknown").hex()})
    world.send(asker, codec.encode(codec.QUERY, usr1=stamp, usr4=b"1", message=message, **ids))


def relay_join(world, _):
    server = world.prove(Peer("203.0.113.77"))
    passed_on(world, server, stamped(Peer("192.0.2.9", subcluster=SUB), server))


def compare_caches(world, strangers):
    writer = enter(world)
    for number in range(200):
        world.send(writer, writer.publish(b"%d" % number, hops=16))
    world.advance(1)
    world.send(strangers[0], strangers[0].summary([]))
    world.advance(5)


def ask_for_rendezvous(world, strangers):
    joiner, stranger = enter(world), strangers[0]
    join(world, stranger)
    response = Peer(stranger.address, subcluster=SUB).join(
        rendezvousRequesterPeerId=joiner.peer_id.hex()
    )
    for peer in strangers:
        peer.received.clear()
    world.send(stranger, response)


CAUSES = [
    send_join,
    send_publish,
    let_expire,
    send_query,
    relay_join,
    compare_caches,
    ask_for_rendezvous,
]


@pytest.mark.parametrize("cause", CAUSES)
@pytest.mark.parametrize("separate_rooms", [False, True])
def test_strangers_hear_of_a_room_only_without_the_setting(cause, separate_rooms):
    world = World(separate_rooms=separate_rooms)
    strangers = add_strangers(world)

    cause(world, strangers)

    assert bool(heard(strangers)) != separate_rooms
    assert world.count("crossings_refused") == 0 or not separate_rooms


@pytest.mark.parametrize("cause", CAUSES)
@pytest.mark.usefixtures("strangers")
def test_peers_with_the_module_hear_of_no_other_room_without_the_setting(cause):
    world = World()
    strangers = add_strangers(world, wish=KEEPS_TO_ROOMS)

    cause(world, strangers)

    assert heard(strangers) == []


@pytest.mark.parametrize(("wish", "met"), [(KEEPS_TO_ROOMS, 0), (b"\1", 3), (b"\2\2", 3)])
@pytest.mark.usefixtures("strangers")
def test_a_joiner_with_the_module_meets_no_stranger(wish, met):
    world = World()
    add_strangers(world)

    assert len(join(world, world.connect(Peer("192.0.2.1", subcluster=SUB, wish=wish)))) == met


def test_members_meet_and_get_live_and_cached_packets():
    world = World(separate_rooms=True)
    add_strangers(world)
    first = enter(world)
    world.send(first, first.publish(b"cached"))
    second = world.prove(Peer("192.0.2.2", subcluster=SUB))

    met = join(world, second)
    world.advance(1)
    world.send(first, first.publish(b"live"))

    assert met == [first.endpoint]
    assert got(second) == [codec.sha256(b"cached"), codec.sha256(b"live")]


@pytest.mark.usefixtures("strangers")
def test_a_packet_that_strangers_carried_before_a_reload_expires_unheard():
    world = World()
    writer = enter(world)
    carriers = world.connect_many(3, network="198.51.102", subcluster=OTHER)
    world.send(writer, writer.publish(b"event", ttl=1000))
    assert only(heard(carriers), codec.PUBLISH)
    world.node.set_limits(separate_rooms=True)

    sent = only(world.advance(5), codec.PUBLISH)

    assert world.count("cache_expired") == 1
    assert {item.to for item in sent} <= {writer.endpoint}


def test_a_reload_turns_the_setting_on_and_off():
    world = World()
    strangers = add_strangers(world)
    writer = enter(world)

    world.node.set_limits(separate_rooms=True)
    world.send(writer, writer.publish(b"separate"))
    world.node.set_limits(separate_rooms=False)
    world.send(writer, writer.publish(b"shared"))

    assert {packet for stranger in strangers for packet in got(stranger)} == {
        codec.sha256(b"shared")
    }


def test_linked_servers_get_live_and_cached_packets_of_every_room():
    servers = Pair(separate_rooms=True)
    servers.put(servers.one, [b"%d" % number for number in range(100)], cluster=OTHER)
    servers.advance(KEEP_ALIVE, step=0.1)
    writer = enter(servers.one)

    relayed = only(servers.one.send(writer, writer.publish(b"live")), codec.PUBLISH)

    assert len(servers.caches()[1]) == 100
    assert [item.to for item in relayed] == [servers.at[1].endpoint]


def test_a_linked_server_without_the_setting_passes_a_join_only_to_members():
    servers = Pair()
    servers.one.node.set_limits(separate_rooms=True)
    servers.advance(2)
    add_strangers(servers.two)
    joiner, member = enter(servers.one), enter(servers.two, "198.18.0.1")
    response = member.join(rendezvousRequesterPeerId=joiner.peer_id.hex())

    (relayed,) = only(servers.one.send(joiner, joiner.join()), codec.JOIN)
    copies = passed_on(servers.two, servers.at[0], relayed.data)
    rendezvous = servers.one.send(member, response, follow=True)

    assert [item.to for item in copies] == [member.endpoint]
    assert introduced(rendezvous, member) == [joiner.endpoint]


def test_the_empty_summaries_of_a_member_bring_only_the_packets_of_its_room():
    world = World(separate_rooms=True)
    writer, reader = enter(world), world.connect(Reader("192.0.2.2", subcluster=SUB))
    for number in range(200):
        room = SUB if number < 20 else OTHER
        world.send(writer, writer.publish(b"%d" % number, subcluster_id=room))
    world.advance(1)
    reader.received.clear()

    for number in range(200):
        world.send(reader, reader.summary([], codec.sha256(b"%d" % number).hex()[:8]))
    world.advance(5)

    assert set(got(reader)) == {codec.sha256(b"%d" % number) for number in range(20)}


def test_a_comparison_that_our_early_client_starts_brings_only_the_packets_of_its_room():
    world = World(separate_rooms=True)
    writer = enter(world)
    for number in range(200):
        room = SUB if number < 20 else OTHER
        world.send(writer, writer.publish(b"%d" % number, subcluster_id=room))
    reader = world.connect(Peer("192.0.2.2", subcluster=SUB, traits=0))
    world.advance(1)

    world.send(reader, reader.summary([]))
    world.advance(5)

    assert sorted(got(reader)) == sorted(codec.sha256(b"%d" % number) for number in range(20))
