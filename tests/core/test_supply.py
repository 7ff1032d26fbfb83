"""Who may fetch a node's cache, and what a listing reveals."""

import socket

import pytest

from srpnode.core import codec
from srpnode.core.access_settings import AccessSettings
from tests.core.private import OLD, SERVER, private
from tests.support.core.world import Peer, only, with_cookie

PUBLISHER = Peer("198.51.100.77")
OPEN = AccessSettings()
REQUEST = codec.encode(codec.SYNC, usr1=b"\6", message=bytes(9) + b"\xff" + bytes(20))


def ask(peer, settings=OPEN, has_cookie=True):
    world = private(settings, siblings=(SERVER,))
    world.prove(PUBLISHER)
    for number in range(500):
        world.send(PUBLISHER, PUBLISHER.publish(b"%d" % number))
    pong = only(world.send(peer, peer.ping(), follow=True), codec.PONG)[0]
    before = world.counters()
    sent = world.send(peer, with_cookie(REQUEST, pong) if has_cookie else REQUEST)
    return sent, world.drops(before)


def test_a_linked_server_gets_a_few_listings_without_addresses():
    sent, drops = ask(SERVER)
    assert ([item.frame["usr1"] for item in sent], drops) == ([b"\7"] * 5, {})
    address, data = socket.inet_aton(PUBLISHER.address), b"".join(item.data for item in sent)
    assert (address in data, address[::-1] in data) == (False, False)


@pytest.mark.parametrize(
    ("peer", "options", "reason"),
    [
        (Peer("198.51.100.1"), {}, "summary"),
        (SERVER, {"has_cookie": False}, "forged"),
        (SERVER, {"settings": AccessSettings(secrets=(OLD,))}, "unvalidated"),
    ],
    ids=["no [[peer]]", "no cookie", "no proof"],
)
def test_nobody_else_is_served(peer, options, reason):
    assert ask(peer, **options) == ([], {reason: 1})
