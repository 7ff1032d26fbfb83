"""To whom a client proves its token, and thereby shows its claims."""

from dataclasses import replace

import pytest

from srpnode.core import codec, node
from srpnode.core.access_settings import AccessSettings, pack_token
from tests.core.joins import stamped
from tests.support.core.private import OLD, SERVER, VECTORS, mint, private, respond
from tests.support.core.world import KEEP_ALIVE, SUB, Peer, World, client, named, only

CLAIMS = mint().claims.encode()


def holder(token):
    world = client(siblings=(SERVER,))
    world.node.run_command(node.TOKEN, bytearray(pack_token(token)))
    world.take()
    world.advance(1)
    return world


def refer(world, server, by):
    """A peer passes on a join that another server has stamped, and that server responds."""
    world.send(by, stamped(Peer("192.0.2.77", subcluster=SUB), server))
    world.prove(server)


@pytest.mark.parametrize(
    ("asker", "shown"),
    [
        (SERVER, CLAIMS),
        (replace(SERVER, peer_id=named("another")), codec.UNSET),
        (replace(SERVER, port=4000), codec.UNSET),
    ],
    ids=["bootstrap node", "other peer ID", "other endpoint"],
)
def test_a_proof_needs_the_endpoint_and_the_peer_id_of_the_node(asker, shown):
    (pong,) = respond(holder(mint()), mint(), asker)

    assert pong.frame["sig"] == shown


@pytest.mark.parametrize(
    ("mark", "keys"),
    [
        (None, {"pingId": VECTORS["pingId"]}),
        (b"B", {"pingId": VECTORS["pingId"]}),
        (b"AA", {"pingId": VECTORS["pingId"]}),
        (b"A", {}),
    ],
    ids=["no mark", "other mark", "longer mark", "no pingId"],
)
def test_only_a_challenge_gets_a_proof(mark, keys):
    message = codec.decode(SERVER.ping(**keys))["message"]

    sent = holder(mint()).send(SERVER, codec.encode(codec.PING, usr1=mark, message=message))

    assert [pong.frame["sig"] for pong in only(sent, codec.PONG)] == [codec.UNSET]


def test_a_client_without_a_token_proves_nothing():
    (pong,) = respond(holder(None), None, SERVER)

    assert pong.frame["usr1"] == codec.UNSET


def test_a_server_to_which_the_node_has_referred_us_gets_a_proof_that_names_it():
    world, other = holder(mint()), Peer("192.0.2.9", 3511)
    refer(world, other, by=SERVER)

    (first,) = respond(world, mint(), other)
    world.advance(5 * KEEP_ALIVE)
    (later,) = respond(world, mint(), other)

    assert first.frame["sig"] == later.frame["sig"] == CLAIMS
    assert first.frame["usr3"][-6:] == bytes([192, 0, 2, 9]) + other.port.to_bytes(2)


def test_a_server_to_which_a_member_has_referred_us_gets_no_proof():
    world, other = holder(mint()), Peer("192.0.2.9", 3511)
    refer(world, other, by=world.connect(Peer("198.51.100.1")))

    (pong,) = respond(world, mint(), other)

    assert pong.frame["sig"] == codec.UNSET


@pytest.mark.parametrize(
    ("make", "is_proven"),
    [(lambda: private(AccessSettings(secrets=(OLD,))), True), (World, False)],
    ids=["secret", "no secret"],
)
def test_a_server_with_a_secret_proves_it_to_a_source_that_it_does_not_know(make, is_proven):
    (pong,) = respond(make(), None, Peer("192.0.2.9", 3511))

    assert (len(pong.frame["usr1"]) == 32) == is_proven
