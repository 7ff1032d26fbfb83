"""Peers of other rooms never learn the address of a metered client, and its members still do."""

from dataclasses import replace

import pytest

from srpnode.core import codec
from tests.core.joins import introduced, passed_on
from tests.core.meetings import CURRENT_TRAITS
from tests.core.pair import Pair
from tests.support.core.private import NEW, PRIVATE, SHOP, Holder, mint, private
from tests.support.core.world import CLUSTER, KEEP_ALIVE, SUB, Peer, World, named, only, with_cookie

pytestmark = pytest.mark.usefixtures("strangers")

METERED = CURRENT_TRAITS | 1
SECRET_ADDRESS = "192.0.2.77"
EMPTY_FILTER = b"\1" + bytes(63)


def enter(world, address=SECRET_ADDRESS, traits=METERED):
    return world.connect(Peer(address, subcluster=SUB, traits=traits, cookie=77_777))


def add_strangers(world):
    """Reference peers of the same cluster, and of another one."""
    near = world.connect_many(3, subcluster=named("another room"))
    return near + world.connect_many(2, network="198.51.101", cluster=NEW, subcluster=NEW)


def send(world, peer, kind=codec.JOIN, **fields):
    (pong,) = only(world.send(peer, peer.ping()), codec.PONG)
    message = codec.decode(peer.join())["message"] if kind == codec.JOIN else b""
    ids = {"cluster_id": peer.cluster, "subcluster_id": peer.subcluster}
    data = codec.encode(kind, hops=1, message=message, **ids, **fields)
    return world.send(peer, with_cookie(data, pong))


def visit(world, client, strangers):
    """The client joins, renews, looks up strangers and leaves, while these renew their joins."""
    send(world, client)
    for stranger in 2 * strangers:
        world.advance(1.5 * KEEP_ALIVE)
        send(world, client, sig=EMPTY_FILTER)
        send(world, client, sig=EMPTY_FILTER, usr4=stranger.peer_id)
        send(world, stranger)
        send(world, stranger, usr4=client.peer_id)
    send(world, client, codec.STREAM, usr1=b"leave")
    world.advance(KEEP_ALIVE)


def informed(peers):
    address = SECRET_ADDRESS.encode()
    return [peer.address for peer in peers if any(address in it.data for it in peer.received)]


@pytest.mark.parametrize("size", [0, 1, 60])
def test_only_members_get_the_address_of_a_metered_client(size):
    world = World()
    strangers = add_strangers(world)
    members = [enter(world, f"198.18.{number}.1") for number in range(size)]

    visit(world, enter(world), strangers)

    assert informed(strangers) == []
    assert len(informed(members)) >= size / 2


def test_strangers_still_get_the_address_of_a_client_that_carries_their_packets():
    world = World()
    strangers = add_strangers(world)

    visit(world, enter(world, traits=CURRENT_TRAITS), strangers)

    assert informed(strangers)


def test_only_members_get_the_address_of_a_confined_client():
    issuer = replace(SHOP, clusters=frozenset([CLUSTER]))
    world = private(replace(PRIVATE, requires_token=False, issuers=(issuer,)))
    strangers = add_strangers(world)
    member = world.connect(Holder("198.18.0.1", token=mint("bob")))

    visit(world, world.connect(Holder(SECRET_ADDRESS, token=mint())), strangers)

    assert informed([*strangers, member]) == [member.address]


@pytest.mark.parametrize("traits", [METERED, CURRENT_TRAITS])
@pytest.mark.parametrize("kind", ["join", "lookup", "rendezvous"])
def test_a_join_without_a_room_finds_no_metered_client(kind, traits):
    world = World()
    client, stranger = enter(world, traits=traits), world.connect(Peer("198.51.100.1"))

    if kind == "rendezvous":
        world.send(stranger, stranger.join(rendezvousRequesterPeerId=client.peer_id.hex()))
    else:
        send(world, stranger, usr4=client.peer_id if kind == "lookup" else None)

    assert bool(informed([stranger])) == (traits != METERED)


@pytest.mark.parametrize(("traits", "receivers"), [(METERED, 1), (CURRENT_TRAITS, 3)])
def test_a_linked_server_passes_a_metered_join_only_to_members(traits, receivers):
    """A reference peer responds to the join of any room, and would then be introduced."""
    servers = Pair()
    servers.advance(2)
    add_strangers(servers.two)
    client, member = enter(servers.one, traits=traits), enter(servers.two, "198.18.0.1")
    response = member.join(rendezvousRequesterPeerId=client.peer_id.hex())

    (relayed,) = only(send(servers.one, client), codec.JOIN)
    copies = passed_on(servers.two, servers.at[0], relayed.data)
    rendezvous = servers.one.send(member, response, follow=True)

    assert (copies[0].to, len(copies)) == (member.endpoint, receivers)
    assert introduced(rendezvous, member) == [client.endpoint]
