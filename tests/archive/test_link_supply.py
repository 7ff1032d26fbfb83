"""Who may read a server's archive, and what a listing reveals."""

import socket

import pytest

from srpnode.archive.link_format import START, Listing, Position, Request, Stage
from srpnode.core import codec, node
from srpnode.core.access_settings import AccessSettings
from tests.support.core.archived import Server
from tests.support.core.world import NODE_PORT, Peer, only, with_cookie

LINKED = Peer("203.0.113.9", 3511)
WITH_SECRET = AccessSettings(secrets=(b"s" * 32,))
MESSAGE = Request(bytes(8), 0, 63, True, True, START, []).pack()


def make_server(settings=None):
    server = Server(checks_access=1)
    packed = (settings or AccessSettings()).pack([server.address], NODE_PORT)
    server.node.run_command(node.ACCESS_SETTINGS, bytearray(packed))
    entry = node.pack_bootstrap(*LINKED.endpoint, LINKED.peer_id)
    server.node.run_command(node.ADD_BOOTSTRAP, bytearray(entry))
    server.take()
    return server


def ask(peer, settings=None, has_cookie=True, message=MESSAGE):
    server = make_server(settings)
    server.publish(500)
    return send_request(server, peer, message, has_cookie)


def send_request(server, peer, message, has_cookie=True):
    pong = only(server.send(peer, peer.ping(), follow=True), codec.PONG)[0]
    before = server.counters()
    request = codec.encode(codec.SYNC, usr1=b"\6", message=message)
    sent = server.send(peer, with_cookie(request, pong) if has_cookie else request)
    return sent, server.drops(before)


def test_a_linked_server_gets_a_few_listings_without_addresses():
    sent, drops = ask(LINKED)
    assert ([item.frame["usr1"] for item in sent], drops) == ([b"\7"] * 5, {})
    address, data = socket.inet_aton(Server().publisher.address), b"".join(a.data for a in sent)
    assert (address in data, address[::-1] in data) == (False, False)


@pytest.mark.parametrize(
    ("peer", "options", "reason"),
    [
        (Peer("198.51.100.1"), {}, "summary"),
        (LINKED, {"has_cookie": False}, "forged"),
        (LINKED, {"settings": WITH_SECRET}, "unvalidated"),
    ],
    ids=["no [[peer]]", "no cookie", "no proof"],
)
def test_nobody_else_is_served(peer, options, reason):
    assert ask(peer, **options) == ([], {reason: 1})


def test_a_short_request_gets_no_response():
    assert ask(LINKED, message=MESSAGE[:-1])[0] == []


def list_after(server, cursor):
    """The first bytes of the listed IDs, and the next cursor."""
    sent, _ = send_request(server, LINKED, Request(bytes(8), 0, 5, True, False, cursor, []).pack())
    listings = [Listing.unpack(each.frame["message"]) for each in sent]
    starts = [item.name.id_start for listing in listings for item in listing.read_items()]
    return starts, listings[-1].next_cursor


def test_a_pass_from_before_a_return_to_a_snapshot_skips_no_later_packet():
    server = make_server()
    ids = server.publish(10)
    server.save()
    amid_pass = Position(Stage.NEWS, server.archive.store.run, serial=5, detail=25)
    first, cursor = list_after(server, amid_pass.pack())

    ids += server.publish(30)

    assert first + list_after(server, cursor)[0] == [each[:4] for each in ids[5:]]


@pytest.mark.parametrize("change", ["payer = NULL", "payer = -1", "deadline = -2147483648 * 2"])
def test_a_row_with_a_damaged_number_costs_a_link_only_that_packet(change):
    server = make_server()
    ids = server.publish(3)
    server.save()
    server.archive.store.db.execute(f"UPDATE packets SET {change} WHERE serial = 2")

    assert list_after(server, START)[0] == [ids[0][:4], ids[2][:4]]
