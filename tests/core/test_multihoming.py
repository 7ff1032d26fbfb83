"""A node with two addresses, and peers without a NAT, which answer its pings from both."""

import pytest

from srpnode.core import codec, node
from srpnode.core.access_settings import AccessSettings
from tests.support.core.private import READS_VERDICTS, SERVER, Holder, mint, private, reported
from tests.support.core.world import NODE_ADDRESS, SUB, Peer, World, only, with_cookie

KNOWN, OTHER = NODE_ADDRESS, "203.0.113.99"
LISTED = 4


def greet(world, peer, source):
    world.node.ask(node.GREET, node.pack_endpoint(*peer.endpoint, source))
    (ping,) = only(world.take(), codec.PING)
    assert ping.local == source
    return ping


def source_towards(world, peer):
    sender = world.connect(Holder("192.0.2.1", token=mint("bob")))
    (relayed,) = world.send(sender, sender.stream(peer.peer_id, b"x"))
    return relayed.local


def greet_server(world, source, listed=KNOWN, traits=READS_VERDICTS):
    trailer = b"srp1" + bytes([traits, LISTED * (source == listed)]) + world.wall_ms.to_bytes(6)
    message = codec.decode(SERVER.pong(greet(world, SERVER, source)))["message"]
    pong = codec.encode(codec.PONG, packet_id=bytes(20) + trailer, message=message)
    world.send(SERVER, pong, local=source)


@pytest.fixture
def linked():
    return private(AccessSettings(), siblings=(SERVER,))


@pytest.mark.parametrize("sources", [(KNOWN, OTHER), (OTHER, KNOWN)])
def test_a_link_settles_at_the_listed_address(linked, sources):
    for source in sources:
        greet_server(linked, source)

    assert reported(linked)[-1:] != ["unlisted"]
    assert source_towards(linked, SERVER) == KNOWN


def test_a_link_follows_a_changed_list(linked):
    greet_server(linked, KNOWN)
    greet_server(linked, OTHER, listed=OTHER)

    assert source_towards(linked, SERVER) == OTHER


@pytest.mark.parametrize(
    ("pong", "is_answered"),
    [({}, False), ({"listed": OTHER}, True), ({"traits": 0}, True)],
    ids=["listed", "unlisted", "earlier release"],
)
def test_a_server_that_lists_one_address_gets_no_pong_from_the_other(linked, pong, is_answered):
    greet_server(linked, KNOWN, **pong)

    assert bool(linked.send(SERVER, SERVER.ping(), local=OTHER)) == is_answered


def test_a_server_that_connects_to_the_other_address_is_answered_and_asked_from_there(linked):
    greet_server(linked, KNOWN)

    sent = linked.send(SERVER, SERVER.connection_ping(), local=OTHER)

    assert [item.type for item in sent if item.local == OTHER] == [codec.PONG, codec.PING]


def test_a_silent_link_may_use_the_other_address(linked):
    greet_server(linked, KNOWN)
    linked.pass_time(1)
    linked.tick()
    linked.pass_time(2)

    assert linked.send(SERVER, SERVER.ping(), local=OTHER)


@pytest.mark.parametrize("sources", [(KNOWN, OTHER), (OTHER, KNOWN)])
def test_a_client_stays_at_the_address_to_which_it_shows_its_token(sources):
    world = private()
    for source in sources:
        client = Holder("198.51.100.7", token=mint() if source == KNOWN else None)
        world.send(client, client.pong(greet(world, client, source)), local=source)
    world.send(client, client.connection_ping())

    assert source_towards(world, client) == KNOWN


def keep_alive(_peer):
    body = bytes(23) + b"\xff" * 4 + bytes(4)
    return codec.encode(codec.SYNC, packet_id=b"\4", usr1=b"\4", message=body)


@pytest.mark.parametrize("packet", [Peer.join, keep_alive])
def test_a_client_is_followed_to_the_address_that_it_uses(packet):
    world = World()
    client = world.connect(Peer("198.51.100.7", subcluster=SUB))
    (pong,) = world.send(client, client.ping())
    world.send(client, client.pong(greet(world, client, OTHER)), local=OTHER)

    world.send(client, with_cookie(packet(client), pong), follow=True)

    assert source_towards(world, client) == KNOWN


def test_a_reference_peer_is_followed_once_it_has_answered():
    world = World()
    client = world.connect(Peer("198.51.100.7", subcluster=SUB))

    (ping,) = only(world.send(client, client.join(), local=OTHER), codec.PING)

    assert (ping.local, source_towards(world, client)) == (OTHER, KNOWN)


def test_a_forged_join_moves_no_client():
    world = World()
    client = world.connect(Peer("198.51.100.7", subcluster=SUB))
    (pong,) = world.send(client, client.ping())
    world.send(client, with_cookie(client.ping(), pong))

    sent = world.send(client, client.join(), local=OTHER)

    assert OTHER not in {item.local for item in sent}
