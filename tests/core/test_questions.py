"""Requests reach the archive in fair shares, and its responses meet the node's rules and limits."""

from dataclasses import replace

import pytest

from srpnode.archive import cores
from srpnode.config.schema import Application
from srpnode.core import codec, node
from srpnode.core.access_settings import AccessSettings
from srpnode.daemon.node.applications import pack_settings
from tests.support.core.private import SHOP, Holder, configure, mint
from tests.support.core.shelf import Shelved
from tests.support.core.world import CLUSTER, SUB, Peer, named, only

HOME = "198.51.100.1"
ELSEWHERE = "192.0.2.9", 9000
LISTING = bytes(30)
SENT_AT = 17
OLD = Peer("192.0.2.1", subcluster=SUB).publish(b"old" * 300)
ANSWERS = {
    "page": (cores.PAGED, OLD),
    "push": (cores.PUSHED, OLD),
    "query": (cores.QUERIED, named("query") + OLD),
}


def make_request(world, peer, cookie=None):
    """For the first page of the peer's room, as socket-relay.js sends it."""
    (pong,) = only(world.send(world.prove(peer), peer.ping()), codec.PONG)
    message = bytes(24) + (cookie or pong.frame["clock"]).to_bytes(4) + bytes(5)
    ids = {"cluster_id": peer.cluster, "subcluster_id": peer.subcluster}
    return codec.encode(codec.SYNC, usr1=b"\x08", message=message, **ids)


def take_questions(world):
    questions = []
    while taken := list(world.core.take_questions()):
        questions += taken
    return questions


def ask(world, peer):
    """Returns the handle by which the archive responds to the peer."""
    world.send(peer, make_request(world, peer))
    return take_questions(world)[-1].peer


def respond(world, handle, *answers):
    world.core.send(handle, answers)
    return world.take()


# --- questions


def test_a_request_without_our_cookie_reaches_no_archive():
    world, peer = Shelved(), Peer(HOME, subcluster=SUB)

    sent = world.send(peer, make_request(world, peer, cookie=12345))

    assert (sent, take_questions(world), world.drops({})) == ([], [], {"forged": 1})


@pytest.mark.parametrize("label", [b"\6", b"\7"], ids=["request", "listing"])
def test_only_a_linked_server_reaches_the_archive_with_the_packets_of_a_link(label):
    world, peer = Shelved(), Peer(HOME)
    (pong,) = only(world.send(world.prove(peer), peer.ping()), codec.PONG)
    data = codec.encode(codec.SYNC, clock=pong.frame["clock"], usr1=label, message=bytes(60))

    world.send(peer, data)

    assert (take_questions(world), world.drops({})) == ([], {"summary": 1})


def flood(world, peer, count):
    """Large requests, whose work is within the limit."""
    frame = codec.decode(make_request(world, peer))
    fields = {name: frame[name] for name in ("cluster_id", "subcluster_id", "usr1")}
    request = codec.encode(codec.SYNC, message=frame["message"].ljust(1000, b"\0"), **fields)
    for _ in range(count):
        world.pass_time(0.0005)
        world.send(peer, request)


@pytest.mark.parametrize("addresses", [1, 12])
def test_busy_addresses_leave_room_for_the_question_of_another(addresses):
    world, quiet = Shelved(), Peer(HOME, subcluster=SUB)
    for number in range(addresses):
        for port in (9000, 9001):
            flood(world, Peer(f"198.18.{number}.1", port, subcluster=SUB), 40)
    assert set(world.drops({})) == {"archive_busy"}

    world.send(quiet, make_request(world, quiet))

    questions = take_questions(world)
    assert questions[-1].peer_id == quiet.peer_id
    assert sum(each.address == questions[0].address for each in questions) <= 50


def test_the_cache_serves_pages_while_the_archive_takes_no_question():
    world, peer = Shelved(), Peer(HOME, subcluster=SUB)
    request = make_request(world, peer)
    world.send(peer, OLD)
    assert world.send(peer, request) == []
    world.pass_time(2)

    (listing,) = only(world.send(peer, request), codec.SYNC)

    assert listing.frame["message"][18:] == codec.decode(OLD)["packet_id"][:8] + bytes(12)
    take_questions(world)
    assert world.send(peer, request) == []


@pytest.mark.parametrize(("retention", "visits"), [("7d", 2), (None, 0)])
def test_the_archive_hears_of_each_join_of_a_plain_peer_with_cache_retention(retention, visits):
    world, peer = Shelved(), Peer(HOME, 9123, subcluster=SUB)
    settings = {"cache_retention": retention} if retention else {}
    rows = pack_settings([Application("cluster", **settings)])
    world.node.run_command(node.APPLICATIONS, bytearray(rows))
    questions = []

    for _ in range(2):
        world.send(world.prove(peer), peer.join())
        questions += [(each.kind, each.port) for each in take_questions(world)]
        world.advance(70)

    assert questions == [(cores.MEMBER, 9123)] * visits


# --- responses


@pytest.mark.parametrize("kind", ANSWERS)
@pytest.mark.parametrize(
    ("rules", "is_sent"),
    [
        ({}, True),
        ({"denied": [CLUSTER]}, False),
        ({"clusters": [named("other")], "clusters_allow": True}, False),
        ({"default_allow": False}, False),
    ],
    ids=["open", "blocked", "unlisted", "address"],
)
def test_rules_that_are_newer_than_the_question_judge_its_response(kind, rules, is_sent):
    world = Shelved()
    handle = ask(world, world.connect(Peer(HOME, subcluster=SUB)))

    world.node.set_rules(**rules)

    assert len(respond(world, handle, ANSWERS[kind])) == is_sent


@pytest.mark.parametrize("kind", ["page", "query"])
@pytest.mark.parametrize("confined", [CLUSTER, named("other")], ids=["own", "other"])
def test_a_confined_token_gets_no_archived_packet_of_another_cluster(kind, confined):
    world = Shelved(checks_access=1)
    configure(world, AccessSettings(issuers=(replace(SHOP, clusters=frozenset([confined])),)))
    handle = ask(world, Holder(HOME, token=mint(), cluster=confined, subcluster=SUB))

    assert len(respond(world, handle, ANSWERS[kind])) == (confined == CLUSTER)


def test_only_a_member_of_its_room_is_pushed_a_packet():
    world = Shelved()
    handle = ask(world, world.connect(Peer(HOME, subcluster=named("another room"))))

    assert respond(world, handle, ANSWERS["push"]) == []


def test_only_a_linked_server_gets_a_copy_for_a_link():
    world = Shelved()
    handle = ask(world, Peer(HOME, subcluster=SUB))

    assert respond(world, handle, (cores.COPY, OLD)) == []


@pytest.mark.parametrize("kind", ANSWERS)
def test_a_late_response_goes_to_no_endpoint_whose_validation_has_ended(kind):
    world = Shelved()
    handle = ask(world, world.connect(Peer(HOME, subcluster=SUB)))

    world.pass_time(600)
    world.send(ELSEWHERE, b"")  # tells the core the time, but lets it forget no peer

    assert respond(world, handle, ANSWERS[kind], (cores.LISTING, LISTING)) == []


def test_a_listing_says_how_many_packets_the_limit_on_bandwidth_has_let_pass():
    world = Shelved(address_out_bytes_per_second=20_000)
    handle = ask(world, Peer(HOME, subcluster=SUB))

    *packets, listing = respond(world, handle, *[ANSWERS["page"]] * 64, (cores.LISTING, LISTING))

    assert 0 < len(packets) == listing.frame["message"][SENT_AT] < 20
