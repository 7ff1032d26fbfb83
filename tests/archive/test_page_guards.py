"""A request for a page can harm nobody, and shows only what its sender may read."""

from dataclasses import replace
from functools import partial

import pytest

from srpnode.config.schema import Access
from srpnode.core import codec, node
from srpnode.core.access_settings import AccessSettings
from srpnode.daemon.node.rules import pack_rules
from tests.support.core.archived import DAY_S, HOUR_S, SWEEP_S, Server
from tests.support.core.private import PRIVATE, SHOP, Holder, configure, mint
from tests.support.core.walker import ALL, NAMES_EVENTS, WANTS_PARTS, Walker, tags
from tests.support.core.world import CLUSTER, PROGRAM, SUB, World, named, only

OTHER = named("another room")
VALID_S = 2 * DAY_S


@pytest.fixture
def server():
    server = Server()
    server.publish(100, size=1000)
    server.wait(DAY_S)
    return server


@pytest.mark.parametrize("cookie", ["none", "wrong", "of another endpoint", "two hours old"])
def test_a_forged_request_brings_its_victim_nothing(server, cookie):
    victim = Walker(server)
    if cookie == "two hours old":
        server.wait(2 * HOUR_S)
        server.prove(victim.peer)
    else:
        attacker = Walker(server, port=9001)
        victim.cookie = {"none": 1, "wrong": victim.cookie ^ 1}.get(cookie, attacker.cookie)
    before = server.counters()

    assert server.send(victim.peer, victim.make_request(wanted=ALL)) == []
    assert server.drops(before) == {"forged": 1}


def test_a_request_from_before_a_restart_brings_nothing(server):
    recorded = Walker(Server(seed=named("the process before"))).make_request(wanted=ALL)
    victim = Walker(server)
    before = server.counters()

    assert server.send(victim.peer, recorded) == []
    assert server.drops(before) == {"forged": 1}


def test_a_request_from_an_unvalidated_endpoint_brings_no_more_than_it_has_sent(server):
    walker = Walker(server)
    server.wait(600)
    request = walker.make_request(wanted=ALL)

    sent = server.send(walker.peer, request)

    assert only(sent, codec.PUBLISH, codec.SYNC) == []
    assert sum(len(item.data) for item in sent) <= 3 * len(request)


def test_a_request_does_not_make_the_node_demand_cookies_of_its_sender(server):
    walker = Walker(server)
    walker.request()

    server.send(walker.peer, walker.peer.join())

    assert server.count("drop_forged") == 0


@pytest.mark.parametrize(("size", "room"), [(1, SUB), (32, SUB), (None, None)])
def test_a_short_request_and_one_without_a_room_are_dropped(server, size, room):
    walker = Walker(server, subcluster=room)
    before = server.counters()

    assert walker.request(size=size) is None
    assert server.drops(before) == {"summary": 1}


def test_a_client_serves_no_such_page():
    assert Walker(World(**PROGRAM)).request() is None


@pytest.mark.parametrize(
    "rules", [{"deny_clusters": [CLUSTER.hex()]}, {"allow_clusters": [OTHER.hex()]}]
)
def test_a_request_passes_the_access_rules(server, rules):
    server.node.run_command(node.RULES, bytearray(pack_rules(Access(**rules), "127.64.0.0/10")))
    walker = Walker(server, cluster=OTHER)
    walker.peer.cluster = CLUSTER

    assert walker.request(wanted=ALL) is None
    assert walker.packets == []


@pytest.mark.parametrize(
    "ids",
    [
        {"cluster": None},
        {"cluster": OTHER},
        {"cluster": CLUSTER[:31]},
        {"subcluster": SUB[:31]},
        {"subcluster": OTHER},
    ],
    ids=["no cluster", "another cluster", "short cluster", "short room", "another room"],
)
def test_a_request_needs_both_whole_ids_of_the_room(server, ids):
    walker = Walker(server)
    walker.peer = replace(walker.peer, **ids)

    listing = walker.request(wanted=ALL)

    assert listing is None or listing.tags == []
    assert walker.packets == []


@pytest.fixture
def private_server():
    server = Server(checks_access=1)
    server.publish(100)
    server.wait(DAY_S)
    configure(server, PRIVATE)
    return server


@pytest.mark.parametrize(
    ("token", "is_served"),
    [
        (mint(seconds=VALID_S), True),
        (None, False),
        (mint(seconds=HOUR_S), False),
        (mint(seconds=VALID_S, secret=bytes(32)), False),
    ],
    ids=["valid", "none", "expired", "invalid"],
)
def test_a_private_node_serves_pages_only_for_a_token(private_server, token, is_served):
    walker = Walker(private_server, kind=Holder, token=mint(seconds=VALID_S))
    private_server.wait(600)  # the endpoint's next user has a cookie that is still valid
    walker.peer.token = token
    private_server.send(walker.peer, walker.peer.ping(), follow=True)

    listing = walker.request(wanted=ALL)

    assert (listing is not None, walker.packets != []) == (is_served, is_served)


@pytest.mark.parametrize(("cluster", "is_served"), [(CLUSTER, True), (OTHER, False)])
def test_a_confined_token_opens_only_the_pages_of_its_clusters(private_server, cluster, is_served):
    configure(
        private_server, AccessSettings(issuers=(replace(SHOP, clusters=frozenset([cluster])),))
    )
    walker = Walker(private_server, kind=Holder, token=mint(seconds=VALID_S))

    listing = walker.request(wanted=ALL)

    assert (listing is not None, walker.packets != []) == (is_served, is_served)


@pytest.mark.parametrize("age_s", [SWEEP_S, DAY_S])
def test_the_cursor_of_another_room_shows_nothing_of_it(age_s):
    server = Server()
    own = server.publish(2, OTHER)
    server.publish(100)
    server.wait(age_s)
    cursor = Walker(server).request().cursor

    assert set(Walker(server, subcluster=OTHER).walk(1, cursor)) <= set(tags(own))


def test_a_greedy_reader_gets_no_more_than_the_bandwidth_of_its_address(server):
    server.node.set_limits(address_out_bytes_per_second=100_000)
    walker = Walker(server)

    for _ in range(20):
        walker.request(wanted=ALL)

    assert 50_000 < sum(len(item.data) for item in walker.peer.received) <= 110_000


# --- requests for fragments, and for named events

HEAD = named("0")  # the first packet of the fixture


@pytest.fixture(
    params=[WANTS_PARTS + HEAD[:8] + bytes(4) + ALL.to_bytes(8), NAMES_EVENTS + HEAD[:6]],
    ids=["fragments", "named"],
)
def download(request):
    """A server with an event of 64 kB, a reader, and how that reader asks for all of it."""
    server = Server(checks_access=1)
    server.publish(index=0)
    for index in range(1, 64):
        server.publish(index=index, previous_id=HEAD, size=1000)
    server.wait(DAY_S)
    walker = Walker(server)
    return server, walker, partial(walker.request, wanted=ALL, flags=request.param)


@pytest.mark.parametrize("obstacle", [None, "cookie", "validation", "rule", "token", "room"])
def test_a_download_passes_the_guards_of_a_page(download, obstacle):
    server, walker, request = download
    if obstacle == "cookie":
        walker.cookie ^= 1
    elif obstacle == "validation":
        server.wait(600)
    elif obstacle == "rule":
        server.node.set_rules(denied=[CLUSTER])
    elif obstacle == "token":
        configure(server, PRIVATE)
        server.wait(600)
        server.send(walker.peer, walker.peer.ping(), follow=True)
    elif obstacle == "room":
        walker.peer.subcluster = OTHER

    request()

    assert len(walker.packets) == (0 if obstacle else 64)


def test_a_download_gets_no_more_than_the_bandwidth_of_its_address(download):
    server, walker, request = download
    server.node.set_limits(address_out_bytes_per_second=100_000)

    for _ in range(20):
        request()

    assert 50_000 < sum(len(item.data) for item in walker.peer.received) <= 110_000
