"""socket-relay.js reads a week of a room, and its requests can harm nobody."""

from dataclasses import replace

import pytest

from srpnode.config.schema import Access, Application
from srpnode.core import codec, node
from srpnode.core.access_settings import AccessSettings
from srpnode.daemon.node.rules import pack_rules
from tests.core.private import PRIVATE, SHOP, Holder, configure, mint
from tests.core.syncing import got
from tests.core.walker import ALL, OMITS_TAGS, START, Walker, tags
from tests.support.core import inside
from tests.support.core.applications import Host
from tests.support.core.world import CLUSTER, PROGRAM, SUB, Peer, World, named, only

HOUR, DAY = 3_600, 86_400
WEEK = 7 * DAY
SWEEP_S = 200
LOOKS = 16_384
HOPS_MAX = 16
OTHER = named("another room")


def publish(host, count, room=SUB, **fields):
    return host.publish("cluster", count, **{"size": 100, "subcluster_id": room, **fields})


def wait(host, seconds):
    """Jumps, so connected peers are gone afterwards."""
    host.pass_time(seconds - SWEEP_S)
    host.advance(SWEEP_S)


def now_s(host):
    return host.wall_ms // 1000


def reach_s(host):
    return host.node.gauges()["cache_reach_s"]


# --- the week


def test_a_walk_has_the_expired_packets_of_its_room_and_then_the_current_ones():
    host = Host()
    ids = publish(host, 100)
    publish(host, 10, OTHER)
    wait(host, 6 * DAY)
    ids += publish(host, 50)

    assert Walker(host).walk() == tags(ids)
    inside.check(host.node)


def test_wanted_packets_come_with_their_last_hop():
    host = Host()
    ids = publish(host, 2)
    wait(host, DAY)
    ids += publish(host, 2)
    walker = Walker(host)

    assert walker.request(wanted=0b1010).sent == 2
    assert got(walker.peer) == ids[1::2]
    assert {item.frame["hops"] for item in walker.packets} == {HOPS_MAX}


@pytest.mark.parametrize(
    ("settings", "ttl_ms", "after_s"),
    [
        ({}, codec.TTL_MS, WEEK + SWEEP_S),
        ({}, 1000 * HOUR, 2 * HOUR),
        ({"cache_retention": 0}, codec.TTL_MS, 7 * HOUR),
        ({"cache_ttl": HOUR}, codec.TTL_MS, 2 * HOUR),
    ],
    ids=["a week", "its own ttl", "no retention", "a short cache.ttl"],
)
def test_a_packet_is_gone_when_its_time_is_over(settings, ttl_ms, after_s):
    host = Host(**settings)
    publish(host, 3, ttl=ttl_ms)

    wait(host, after_s // 2)
    wait(host, after_s // 2)
    wait(host, SWEEP_S)

    assert (Walker(host).walk(), host.cached()) == ([], 0)


def test_a_spare_packet_goes_to_no_other_member_and_no_copy_revives_it():
    host = Host()
    (old,) = publish(host, 1)
    wait(host, DAY)
    member = host.prove(Peer("198.51.100.9", subcluster=SUB))
    host.send(member, member.join())

    host.published -= 1
    assert publish(host, 1) == [old]
    host.send(member, member.query(old, named("question"), host.wall_ms))
    host.advance(100)

    assert only(member.received, codec.PUBLISH, codec.SYNC, codec.QUERY) == []
    assert host.count("cache_inserted") == 1


def test_spare_packets_give_way_to_current_and_retained_ones():
    host = Host(Application("kept", cache_retention="7d"))
    retained = host.publish("kept", 100, subcluster_id=SUB)
    publish(host, 100, size=1000)
    wait(host, DAY)

    current = publish(host, 100, OTHER, size=1000)

    assert host.held("kept") == retained
    assert host.held("cluster")[-100:] == current
    assert host.count("cache_ejected") == 0 < 300 - host.cached()


# --- times


def test_a_start_gets_what_has_arrived_since_six_hours_before_the_last_visit():
    host = Host()
    publish(host, 5)
    wait(host, 7 * HOUR)
    ids = publish(host, 5)
    wait(host, HOUR)
    since_s = Walker(host).request().next_since_s
    ids += publish(host, 5)
    wait(host, 3 * DAY)

    assert Walker(host).walk(since_s) == tags(ids)


def test_an_unfinished_walk_continues_a_minute_before_its_first_unread_packet():
    host = Host()
    publish(host, 64)
    wait(host, HOUR)
    unread_s, unread = now_s(host), publish(host, 10)
    wait(host, DAY)

    listing = Walker(host).request()

    assert (listing.read_s, listing.next_since_s) == (unread_s, unread_s - 60)
    assert Walker(host).walk(listing.next_since_s) == tags(unread)


def test_a_time_in_the_future_omits_nothing():
    host = Host()
    ids = publish(host, 5)
    wait(host, DAY)

    assert Walker(host).walk(now_s(host) + DAY) == tags(ids)


def test_a_packet_that_has_expired_late_hides_no_newer_one():
    host = Host()
    publish(host, 1)
    wait(host, 600)
    since_s, newer = now_s(host), publish(host, 1, ttl=codec.TTL_MS - 1_500_000)
    wait(host, 6 * HOUR - 1000)
    wait(host, DAY)

    assert Walker(host).walk(since_s) == tags(newer)


@pytest.mark.parametrize("fate", ["expires", "has a short ttl", "is unknown"])
def test_a_cursor_skips_nothing_whatever_becomes_of_its_packet(fate):
    host = Host()
    older = publish(host, 3)
    older += publish(host, 1, ttl=1000 if fate == "has a short ttl" else codec.TTL_MS)
    cursor = b"\xff" * 8 if fate == "is unknown" else Walker(host).request().cursor
    newer = publish(host, 3)
    wait(host, SWEEP_S + 3 if fate == "has a short ttl" else DAY)

    listed = Walker(host).walk(1, cursor)

    assert listed[-3:] == tags(newer)
    assert len(listed) == 3 or fate != "expires"


def test_a_cursor_from_before_a_lost_cache_hides_nothing_if_its_packet_is_again_the_second():
    before, after = Host(), Host(seed=named("the next process"))
    publish(before, 2)
    cursor = Walker(before).request().cursor
    uploaded = publish(after, 3)

    assert Walker(after).walk(1, cursor) == tags(uploaded)


def test_a_reader_that_knows_the_page_gets_the_same_response_without_the_ids():
    host = Host()
    publish(host, 70)
    walker = Walker(host)
    whole = walker.request(wanted=0b110)

    brief = walker.request(wanted=0b110, flags=OMITS_TAGS)

    assert (brief, len(walker.packets)) == (whole._replace(tags=[]), 2)


def test_a_server_names_no_time_while_a_link_may_bring_older_packets():
    host = Host()
    host.node.run_command(node.UNFOUND_SERVER, bytearray([True]))
    assert Walker(host).request().read_s == 0

    host.advance(11)

    assert Walker(host).request().read_s != 0


def test_a_server_without_links_names_its_time_from_the_start():
    host = Host()

    assert Walker(host).request().read_s == now_s(host)


# --- the reach


@pytest.mark.parametrize(
    ("settings", "expected_s"),
    [({}, WEEK), ({"cache_retention": 0}, 6 * HOUR), ({"cache_ttl": HOUR}, HOUR)],
)
def test_without_evictions_the_cache_reaches_as_far_as_it_is_configured(settings, expected_s):
    host = Host(**settings)
    wait(host, 8 * DAY)

    assert reach_s(host) == expected_s


def test_a_new_cache_reaches_only_to_its_start():
    host = Host()
    started_s = now_s(host)
    wait(host, DAY)

    assert Walker(host).request().reach_s == started_s


def test_the_reach_ends_at_the_newest_evicted_packet_and_recovers_with_time():
    host = Host()
    wait(host, 8 * DAY)
    lost_s = now_s(host)
    publish(host, 150, size=1000)
    wait(host, DAY)

    publish(host, 100, OTHER, size=1000)
    assert reach_s(host) == DAY
    wait(host, 2 * DAY)

    assert reach_s(host) == pytest.approx(3 * DAY, abs=1)
    assert Walker(host).request().reach_s == pytest.approx(lost_s, abs=1)


def test_a_flood_does_not_shorten_the_reach_of_a_room_that_has_kept_its_packets():
    host = Host()
    wait(host, 8 * DAY)
    published_s = now_s(host)
    publish(host, 1)
    wait(host, HOUR)

    publish(host, 300, OTHER, size=1000)

    assert reach_s(host) == 0
    assert Walker(host).request().reach_s < published_s


# --- attacks


@pytest.fixture
def host():
    host = Host()
    publish(host, 100, size=1000)
    wait(host, DAY)
    return host


@pytest.mark.parametrize("cookie", ["none", "wrong", "of another endpoint", "two hours old"])
def test_a_forged_request_brings_its_victim_nothing(host, cookie):
    victim = Walker(host)
    if cookie == "two hours old":
        wait(host, 2 * HOUR)
        host.prove(victim.peer)
    else:
        attacker = Walker(host, port=9001)
        victim.cookie = {"none": 1, "wrong": victim.cookie ^ 1}.get(cookie, attacker.cookie)
    before = host.counters()

    assert host.send(victim.peer, victim.make_request(wanted=ALL)) == []
    assert host.drops(before) == {"forged": 1}


def test_a_request_from_before_a_restart_brings_nothing(host):
    recorded = Walker(Host(seed=named("the process before"))).make_request(wanted=ALL)
    victim = Walker(host)
    before = host.counters()

    assert host.send(victim.peer, recorded) == []
    assert host.drops(before) == {"forged": 1}


def test_a_request_from_an_unvalidated_endpoint_brings_no_more_than_it_has_sent(host):
    walker = Walker(host)
    wait(host, 600)
    request = walker.make_request(wanted=ALL)

    sent = host.send(walker.peer, request)

    assert only(sent, codec.PUBLISH, codec.SYNC) == []
    assert sum(len(item.data) for item in sent) <= 3 * len(request)


def test_a_request_does_not_make_the_node_demand_cookies_of_its_sender(host):
    walker = Walker(host)
    walker.request()

    host.send(walker.peer, walker.peer.join())

    assert host.count("drop_forged") == 0


@pytest.mark.parametrize(("size", "room"), [(1, SUB), (31, SUB), (None, None)])
def test_a_short_request_and_one_without_a_room_are_dropped(host, size, room):
    walker = Walker(host, subcluster=room)
    before = host.counters()

    assert walker.request(size=size) is None
    assert host.drops(before) == {"summary": 1}


def test_a_client_serves_no_such_page():
    assert Walker(World(**PROGRAM)).request() is None


@pytest.mark.parametrize(
    "rules", [{"deny_clusters": [CLUSTER.hex()]}, {"allow_clusters": [OTHER.hex()]}]
)
def test_a_request_passes_the_access_rules(host, rules):
    host.node.run_command(node.RULES, bytearray(pack_rules(Access(**rules), "127.64.0.0/10")))
    walker = Walker(host, cluster=OTHER)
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
def test_a_request_needs_both_whole_ids_of_the_room(host, ids):
    walker = Walker(host)
    walker.peer = replace(walker.peer, **ids)

    listing = walker.request(wanted=ALL)

    assert listing is None or listing.tags == []
    assert walker.packets == []


@pytest.fixture
def private_host():
    host = Host(checks_access=1)
    publish(host, 100)
    wait(host, DAY)
    configure(host, PRIVATE)
    return host


VALID_S = 2 * DAY


@pytest.mark.parametrize(
    ("token", "is_served"),
    [
        (mint(seconds=VALID_S), True),
        (None, False),
        (mint(seconds=HOUR), False),
        (mint(seconds=VALID_S, secret=bytes(32)), False),
    ],
    ids=["valid", "none", "expired", "invalid"],
)
def test_a_private_node_serves_pages_only_for_a_token(private_host, token, is_served):
    walker = Walker(private_host, kind=Holder, token=mint(seconds=VALID_S))
    wait(private_host, 600)  # the endpoint's next user has a cookie that is still valid
    walker.peer.token = token
    private_host.send(walker.peer, walker.peer.ping(), follow=True)

    listing = walker.request(wanted=ALL)

    assert (listing is not None, walker.packets != []) == (is_served, is_served)


@pytest.mark.parametrize(("cluster", "is_served"), [(CLUSTER, True), (OTHER, False)])
def test_a_confined_token_opens_only_the_pages_of_its_clusters(private_host, cluster, is_served):
    configure(private_host, AccessSettings(issuers=(replace(SHOP, clusters=frozenset([cluster])),)))
    walker = Walker(private_host, kind=Holder, token=mint(seconds=VALID_S))

    listing = walker.request(wanted=ALL)

    assert (listing is not None, walker.packets != []) == (is_served, is_served)


@pytest.mark.parametrize("age_s", [SWEEP_S, DAY])
def test_the_cursor_of_another_room_shows_nothing_of_it(age_s):
    host = Host()
    own = publish(host, 2, OTHER)
    publish(host, 100)
    wait(host, age_s)
    cursor = Walker(host).request().cursor

    assert set(Walker(host, subcluster=OTHER).walk(1, cursor)) <= set(tags(own))


def test_a_greedy_reader_gets_no_more_than_the_bandwidth_of_its_address(host):
    host.node.set_limits(address_out_bytes_per_second=100_000)
    walker = Walker(host)

    for _ in range(20):
        walker.request(wanted=ALL)

    assert 50_000 < sum(len(item.data) for item in walker.peer.received) <= 110_000


@pytest.fixture(scope="module")
def large():
    """A host with a large room of yesterday, its IDs, and the time of the last ten."""
    host = Host(cache_max_bytes=12_000_000)
    ids = publish(host, 1, size=1)
    wait(host, HOUR)
    ids += publish(host, 20_000, size=1)
    wait(host, HOUR)
    since_s = now_s(host)
    ids += publish(host, 10, size=1)
    wait(host, DAY)
    return host, ids, since_s


@pytest.mark.full
@pytest.mark.xdist_group("large room")
def test_a_first_visit_gets_all_spare_packets(large):
    host, ids, _ = large

    assert Walker(host, "198.51.100.2").walk() == tags(ids)


@pytest.mark.full
@pytest.mark.xdist_group("large room")
def test_a_start_costs_no_scan_of_the_week(large):
    host, ids, since_s = large
    walker = Walker(host, "198.51.100.3")
    host.pass_time(1)

    assert all(walker.request(since_s).tags == tags(ids[-10:]) for _ in range(1000))


@pytest.mark.full
@pytest.mark.xdist_group("large room")
def test_searches_use_up_the_work_of_their_sender_and_leave_others_theirs(large):
    host, ids, since_s = large
    attacker, honest = Walker(host, "198.51.100.4"), Walker(host, "198.51.100.5")
    host.pass_time(1)

    responses = sum(attacker.request(since_s - HOUR, START) is not None for _ in range(500))

    assert 0 < responses <= 125_000 // LOOKS
    assert honest.walk(since_s) == tags(ids[-10:])


@pytest.mark.full
@pytest.mark.xdist_group("large room")
@pytest.mark.parametrize("ports", [1, 100])
def test_a_flood_of_searches_from_one_address_leaves_others_their_first_visit(large, ports):
    host, ids, since_s = large
    attackers = [Walker(host, "198.51.100.6", port=9000 + each) for each in range(ports)]
    honest = Walker(host, "198.51.100.7")
    for turn in range(1000):
        host.pass_time(0.001)
        attackers[turn % ports].request(since_s - HOUR)

    assert honest.request(wanted=ALL).sent == 64
    assert got(honest.peer)[-64:] == ids[:64]
