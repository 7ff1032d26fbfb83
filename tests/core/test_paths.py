"""What the path manager believes, and how it treats peers that answer no relay probes."""

import errno
import ipaddress

import pytest

from srpnode.core import codec, node
from tests.core.behind import HUBS, Behind
from tests.core.paths import NODE, events, introduced, relayed, ways
from tests.support.core.world import (
    KEEP_ALIVE,
    NODE_ADDRESS,
    NODE_ID,
    START_MS,
    SUB,
    Peer,
    World,
    client,
    named,
    only,
    with_cookie,
)

DAY_MS = 86_400_000


def answer(token, address, port=4000):
    endpoint = ipaddress.ip_address(address).packed + port.to_bytes(2)
    return b"\2" + token + bytes([0, 0, len(endpoint)]) + endpoint


def pings_after(world, relay, datagram):
    sent = world.send(relay, datagram) + world.advance(10)
    return len([item for item in sent if item.to not in (NODE.endpoint, relay.endpoint)])


# --- candidates ---


@pytest.mark.parametrize(
    ("address", "port", "pings"),
    [
        ("192.168.1.3", 4000, 3),
        ("192.168.1.2", 4001, 3),
        ("2001:db8::3", 4000, 3),
        ("192.168.1.2", 4000, 0),
        ("192.168.1.3", 53, 0),
        ("192.168.1.255", 4000, 0),
        ("192.168.2.3", 4000, 0),
        ("198.51.100.3", 4000, 0),
        ("127.0.0.1", 4000, 0),
        ("::1", 4000, 0),
        ("fd00::3", 4000, 0),
        ("ff02::1", 4000, 0),
    ],
)
def test_only_candidates_in_our_subnet_or_with_public_ipv6_are_pinged(address, port, pings):
    world, member, token = introduced()
    assert pings_after(world, NODE, relayed(member, answer(token, address, port))) == pings


@pytest.mark.parametrize("flaw", ["token", "truncated", "other public address", "no node"])
def test_a_local_candidate_needs_our_token_our_public_address_and_a_node(flaw):
    relay = Peer("192.0.2.9") if flaw == "no node" else NODE
    address = "198.51.100.9" if flaw == "other public address" else NODE_ADDRESS
    world, member, token = introduced(address, by=relay)
    message = answer(bytes(8) if flaw == "token" else token, "192.168.1.3")
    message = message[:-1] if flaw == "truncated" else message
    assert pings_after(world, relay, relayed(member, message)) == 0


def test_a_member_gets_its_name_at_the_ipv6_address_that_it_has_told():
    world, member, token = introduced("198.51.100.9")
    direct = Peer("2001:db8::3", 4000, member.peer_id)
    world.peers[direct.endpoint] = direct

    world.send(NODE, relayed(member, answer(token, *direct.endpoint)))
    world.advance(1)

    assert world.holder(member.peer_id) == direct.endpoint


def test_local_addresses_are_not_told_to_other_networks():
    world, member, _ = introduced("198.51.100.9", own=["192.168.1.2"])
    (reply,) = world.send(NODE, relayed(member, b"\1" + bytes(8)))
    assert reply.frame["message"] == b"\2" + bytes(10)


def test_forged_probes_do_not_keep_a_crashed_peer_listed():
    world, member, token = introduced()
    world.send(NODE, relayed(member, b"\2" + token + bytes(2)))
    for _ in range(12):
        world.advance(KEEP_ALIVE / 3)
        world.send(NODE, relayed(member, b"\1" + bytes(8)))
    assert events(world, "leave") == [("leave", member.peer_id)]


# --- a direct path that answers pings ---


def talk(world, member, seconds, carriers):
    """Streams to a member that answers probes only on these paths. Returns the last next hop."""
    for _ in range(10 * seconds):
        stream = codec.encode(codec.STREAM, usr3=member.peer_id, usr4=NODE_ID, message=b"x")
        world.node.ask(node.STREAM, stream)
        (sent,) = only(world.take(), codec.STREAM)
        for probe in only(world.advance(0.1), codec.STREAM):
            if (hop := world.peers[probe.to]) in carriers:
                world.send(hop, relayed(member, b"\2" + probe.frame["message"][1:] + bytes(2)))
    return sent.to


def connected():
    world, member, _ = introduced("198.51.100.9")
    member.traits = 0
    return world, world.prove(member)


def test_a_path_that_carries_no_streams_is_relayed_until_it_does():
    world, member = connected()
    assert talk(world, member, 10, [member, NODE]) == member.endpoint
    assert talk(world, member, 5, [NODE]) == NODE.endpoint
    assert talk(world, member, 60, [NODE]) == NODE.endpoint
    assert talk(world, member, 6, [member, NODE]) == member.endpoint
    assert world.count("paths_failed") == 1


def test_a_path_is_not_left_for_a_relay_that_carries_nothing_either():
    world, member = connected()
    assert talk(world, member, 20, []) == member.endpoint


# --- peers that answer no relay probes ---


def test_a_member_whose_direct_path_has_died_stays_while_the_relay_reaches_it():
    world, member = connected()
    member.alive = False

    assert talk(world, member, 5 * round(KEEP_ALIVE), [NODE]) == NODE.endpoint
    assert (world.view(member), events(world, "leave")) == (None, [])


def test_a_silent_peer_without_a_route_leaves_with_its_endpoint():
    world = client()
    peer = world.connect(Peer("198.51.100.9", alive=False))

    world.advance(5 * KEEP_ALIVE)

    assert (world.view(peer), events(world, "leave")) == (None, [("leave", peer.peer_id)])


def test_a_member_that_restarts_under_another_name_leaves_once():
    world, member = connected()
    talk(world, member, 1, [member, NODE])
    again = world.peers[member.endpoint] = Peer(*member.endpoint, named("new key"), nat_type=5)

    world.send(again, again.connection_ping(), follow=True)
    assert events(world, "leave") == [("leave", member.peer_id)]

    world.advance(10 * KEEP_ALIVE)
    assert events(world, "leave") == []


def carry(behind, seconds):
    for _ in range(10 * seconds):
        behind.carry(behind.world.advance(0.1))


def served():
    behind = Behind(5)
    behind.find_out()
    carry(behind, 2)
    return behind


def test_streams_avoid_a_relay_that_has_missed_two_pings():
    behind, (relay, other) = served(), HUBS
    world, member = behind.world, Peer("198.51.100.9", nat_type=5)
    world.send(relay, relay.intro(member))
    assert ways(world, member) == {relay.endpoint}
    behind.is_lost = lambda ping: ping.to == relay.endpoint

    carry(behind, round(KEEP_ALIVE))

    assert world.known(relay)["validated"]
    assert ways(world, member) == {other.endpoint}


def test_an_outage_of_a_node_does_not_count_as_its_distance():
    behind = served()
    before = behind.world.known(HUBS[0])["distance"]
    unanswered = only(behind.world.advance(KEEP_ALIVE), codec.PING)

    behind.carry([ping for ping in unanswered if ping.to == HUBS[0].endpoint][-1:])

    assert (behind.world.known(HUBS[0])["distance"], behind.world.drops({})) == (before, {})


def test_a_relayed_reference_peer_stays_while_it_is_introduced():
    world, member, _ = introduced()
    for _ in range(3):
        world.advance(15 * KEEP_ALIVE)
        world.send(NODE, NODE.intro(member, wall_ms=world.wall_ms))
    assert events(world, "leave") == []
    world.advance(17 * KEEP_ALIVE)
    assert events(world, "leave") == [("leave", member.peer_id)]


def test_a_silent_reference_peer_is_tried_through_a_node_and_then_leaves():
    world = client(siblings=(NODE,))
    world.prove(NODE)
    member = world.connect(Peer("198.51.100.9", subcluster=SUB, alive=False))
    assert ways(world, member) == {member.endpoint}
    world.advance(2.5)
    assert ways(world, member) == {NODE.endpoint}
    world.advance(42)
    assert events(world, "leave") == [("leave", member.peer_id)]


# --- clocks ---


@pytest.mark.parametrize("skew_ms", [-DAY_MS, 0, DAY_MS])
def test_a_replayed_introduction_expires_on_the_clock_of_its_sender(skew_ms):
    world = client(siblings=(NODE,))
    (ping,) = only(world.tick(), codec.PING)
    trailer = b"srp1" + (START_MS + skew_ms).to_bytes(8)
    message = codec.decode(NODE.pong(ping))["message"]
    world.send(NODE, codec.encode(codec.PONG, packet_id=bytes(20) + trailer, message=message))
    intro = NODE.intro(Peer("198.51.100.9"), wall_ms=START_MS + skew_ms)

    world.send(NODE, intro)
    world.pass_time(KEEP_ALIVE + 1)
    world.send(NODE, intro)

    assert (world.count("attempts"), world.drops({})) == (1, {"intro_stale": 1})


def test_the_cookie_of_an_older_node_stands_in_for_its_clock():
    world = client(siblings=(NODE,))
    (pong,) = only(world.send(NODE, NODE.ping(), follow=True), codec.PONG)
    world.send(NODE, with_cookie(NODE.intro(Peer("198.51.100.9"), wall_ms=START_MS - DAY_MS), pong))
    assert world.count("attempts") == 1


# --- bootstrap nodes ---


def test_bootstrap_nodes_are_added_moved_and_removed_at_run_time():
    core = World(spare_peers=1).node
    moved = node.pack_bootstrap("203.0.113.2", 3511, NODE.peer_id)
    second = node.pack_bootstrap("203.0.113.3", 3511, bytes(32))
    core.ask(node.ADD_BOOTSTRAP, node.pack_bootstrap(*NODE.endpoint, NODE.peer_id))
    core.ask(node.ADD_BOOTSTRAP, moved)
    assert [row["address"] for row in core.peers()] == ["203.0.113.2"]
    with pytest.raises(OSError, match=str(errno.ENOSPC)):
        core.ask(node.ADD_BOOTSTRAP, second)

    core.ask(node.REMOVE_BOOTSTRAP, moved)
    core.ask(node.ADD_BOOTSTRAP, second)
    assert [row["address"] for row in core.peers()] == ["203.0.113.3"]


def test_an_operator_gets_no_events_for_applications():
    world = World(nat_type=0, siblings=(NODE,))
    world.prove(NODE)
    assert events(world, "node") == []


def test_a_node_behind_forwarded_ports_discloses_no_private_address():
    world = World()
    outside, inside = world.connect(Peer("198.51.100.9")), Peer("192.168.1.3")
    sent = world.send(inside, inside.join(), local="192.168.1.2", follow=True)
    told = {item.to: item.message["address"] for item in only(sent, codec.INTRO)}
    assert told == {inside.endpoint: outside.address, outside.endpoint: NODE_ADDRESS}
    assert not [item for item in sent if b"192.168" in item.data and item.to == outside.endpoint]
