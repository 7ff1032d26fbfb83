"""A reader gets the week of its room page by page, and can continue where it has stopped."""

import pytest

from srpnode.core import codec
from tests.support.core.archived import (
    DAY_S,
    HOUR_S,
    READ_ONLY,
    STALLED,
    SWEEP_S,
    WEEK_S,
    Server,
)
from tests.support.core.walker import ALL, OMITS_BULK, OMITS_TAGS, Walker, tags
from tests.support.core.world import CLUSTER, SUB, Peer, named, only, with_cookie

HOPS_MAX = 16
FETCHES_ROOMS = 8
OTHER = named("another room")


def ids_of(sent):
    return [each.frame["packet_id"] for each in sent]


# --- the week


def test_a_walk_has_the_packets_of_its_room_in_their_order():
    server = Server()
    ids = server.publish(100)
    server.publish(10, OTHER)
    server.wait(6 * DAY_S)
    ids += server.publish(50)

    assert Walker(server).walk() == tags(ids)


def test_a_walk_has_more_than_fits_into_the_cache():
    server = Server()
    ids = server.publish(500, size=1000)

    assert server.read() == tags(ids)
    assert server.count("cache_ejected") > 0


def test_wanted_packets_come_with_their_last_hop():
    server = Server()
    ids = server.publish(2)
    server.wait(DAY_S)
    ids += server.publish(2)
    walker = Walker(server)

    assert walker.request(wanted=0b1010).sent == 2
    assert ids_of(walker.packets) == ids[1::2]
    assert {item.frame["hops"] for item in walker.packets} == {HOPS_MAX}


@pytest.mark.parametrize(
    ("settings", "ttl_ms", "kept_s"),
    [
        ({}, codec.TTL_MS, WEEK_S),
        ({}, 1000 * HOUR_S, HOUR_S),
        ({}, 2000 * DAY_S, 2 * DAY_S),
        ({"retention_s": 0}, codec.TTL_MS, 6 * HOUR_S),
        ({"cache_ttl": HOUR_S}, codec.TTL_MS, HOUR_S),
    ],
    ids=["a week", "a short ttl", "a long ttl", "no retention", "a short cache.ttl"],
)
def test_a_packet_is_gone_when_its_time_is_over(settings, ttl_ms, kept_s):
    server = Server(**settings)
    ids = server.publish(3, ttl=ttl_ms)

    server.wait(kept_s - 1)
    assert server.read() == tags(ids)
    server.wait(2)
    assert server.read() == []


@pytest.mark.parametrize("change", ["reload", "restart"])
@pytest.mark.parametrize(("retention_s", "left"), [(30 * DAY_S, 2), (4 * DAY_S, 1), (0, 0)])
def test_a_changed_retention_applies_to_the_packets_that_wait(change, retention_s, left):
    server = Server(on_disk=change == "restart")
    ids = server.publish()
    server.wait(5 * DAY_S)
    ids += server.publish()
    server.wait(DAY_S)

    if change == "reload":
        server.configure(retention_s=retention_s)
    else:
        server.archive_settings["retention_s"] = retention_s
        server.restart()
    server.wait(2 * DAY_S)

    assert server.read() == tags(ids[2 - left :])


def test_an_expired_packet_goes_to_no_other_member_and_no_copy_revives_it():
    server = Server()
    (old,) = server.publish(1)
    server.wait(DAY_S)
    member = server.prove(Peer("198.51.100.9", subcluster=SUB))
    server.send(member, member.join())

    server.published -= 1
    assert server.publish(1) == [old]
    server.send(member, member.query(old, named("question"), server.wall_ms))
    server.advance(100)

    assert only(member.received, codec.PUBLISH, codec.SYNC, codec.QUERY) == []
    assert server.count("cache_inserted") == 1


def test_no_copy_renews_the_age_of_a_packet():
    server = Server(on_disk=True)
    ids = server.publish()
    server.wait(6 * DAY_S)
    server.restart()

    server.publish_copies(ids)

    assert server.read() == tags(ids)
    server.wait(DAY_S + 10)
    assert server.read() == []


def test_the_last_copy_of_a_packet_does_not_come_back():
    server = Server()
    ids = server.publish()
    server.wait(DAY_S)
    server.wait(WEEK_S)

    server.publish_copies(ids, hops=HOPS_MAX, ttl=60_000)

    assert server.read() == []


# --- what a page has


def test_a_page_omits_large_events_only_on_request():
    server = Server()
    small = publish_event(server, 64)
    large = publish_event(server, 100)
    line = server.publish()
    walker = Walker(server)

    assert walker.walk(flags=OMITS_BULK) == tags(small + line)
    assert walker.walk() == tags(small + large + line)


def publish_event(server, fragments):
    (head,) = ids = server.publish(index=0, size=1)
    for index in range(1, fragments + 1):
        ids += server.publish(index=index, previous_id=head, size=1)
    return ids


def test_a_reader_that_knows_the_page_gets_the_same_response_without_the_ids():
    server = Server()
    server.publish(70)
    walker = Walker(server)
    whole = walker.request(wanted=0b110)

    brief = walker.request(wanted=0b110, flags=OMITS_TAGS)

    assert (brief, len(walker.packets)) == (whole._replace(tags=[]), 2)


def test_a_full_last_page_ends_the_walk():
    server = Server()
    server.publish(64)

    listing = Walker(server).request()

    assert (len(listing.tags), listing.has_more) == (64, False)


# --- requests without times, and queries


def ask(server, make_question, traits=FETCHES_ROOMS):
    peer = server.prove(Peer("198.51.100.9", subcluster=SUB, traits=traits))
    pong = only(server.send(peer, peer.ping()), codec.PONG)[0]
    return server.send(peer, with_cookie(make_question(peer), pong))


def list_without_times(server, digest=0):
    room = {"cluster_id": CLUSTER, "subcluster_id": SUB}
    request = codec.encode(codec.SYNC, usr1=b"\1", message=bytes(24) + digest.to_bytes(4), **room)
    (listing,) = only(ask(server, lambda _peer: request), codec.SYNC)
    return listing.frame["message"][18:]


def query(server, packet_id, traits=FETCHES_ROOMS):
    sent = ask(server, lambda peer: peer.query(packet_id, named("query"), server.wall_ms), traits)
    return packet_id in ids_of(only(sent, codec.QUERY))


def test_a_page_without_times_has_only_current_packets():
    server = Server()
    server.publish(3)
    server.wait(DAY_S)
    current = server.publish(2)

    assert list_without_times(server) == b"".join(tags(current))


def test_a_client_that_has_all_current_packets_of_its_room_gets_no_listing_of_them():
    server = Server()
    server.publish(3)
    server.wait(DAY_S)
    digest = sum(int.from_bytes(each[:4]) for each in server.publish(2)) % 2**32

    assert list_without_times(server, digest) == b""


def test_a_query_finds_a_current_packet_that_the_cache_has_evicted():
    server = Server()
    first, *_ = server.publish(500, size=1000)

    assert query(server, first, traits=0)


@pytest.mark.parametrize(
    ("fields", "traits", "is_found"),
    [({"index": 1}, FETCHES_ROOMS, True), ({}, FETCHES_ROOMS, False), ({"index": 1}, 0, False)],
)
def test_only_our_clients_can_query_expired_packets_and_only_fragments(fields, traits, is_found):
    server = Server()
    (packet_id,) = server.publish(**fields)
    server.wait(DAY_S)

    assert query(server, packet_id, traits) == is_found


def test_a_query_gets_no_fragment_after_the_retention():
    server = Server()
    (packet_id,) = server.publish(index=1)
    server.wait(WEEK_S + 10)

    assert not query(server, packet_id)


# --- times


def test_a_start_gets_what_has_arrived_since_six_hours_before_the_last_visit():
    server = Server()
    server.publish(5)
    server.wait(7 * HOUR_S)
    ids = server.publish(5)
    server.wait(HOUR_S)
    since_s = Walker(server).request().next_since_s
    ids += server.publish(5)
    server.wait(3 * DAY_S)

    assert Walker(server).walk(since_s) == tags(ids)


def test_an_unfinished_walk_continues_a_minute_before_its_first_unread_packet():
    server = Server()
    server.publish(64)
    server.wait(HOUR_S)
    unread_s, unread = server.now_s, server.publish(10)
    server.wait(DAY_S)

    listing = Walker(server).request()

    assert (listing.read_s, listing.next_since_s) == (unread_s, unread_s - 60)
    assert Walker(server).walk(listing.next_since_s) == tags(unread)


def test_a_time_in_the_future_omits_nothing():
    server = Server()
    ids = server.publish(5)
    server.wait(DAY_S)

    assert Walker(server).walk(server.now_s + DAY_S) == tags(ids)


def test_a_packet_with_a_little_less_than_the_default_ttl_waits_like_any_other():
    server = Server()
    server.publish(1)
    server.wait(600)
    since_s, newer = server.now_s, server.publish(1, ttl=codec.TTL_MS - 1_500_000)
    server.wait(6 * HOUR_S - 1000)
    server.wait(DAY_S)

    assert Walker(server).walk(since_s) == tags(newer)


@pytest.mark.parametrize("ttl_ms", [codec.TTL_MS, 1000])
def test_a_cursor_skips_and_repeats_nothing_whatever_becomes_of_its_packet(ttl_ms):
    server = Server()
    server.publish(3)
    server.publish(ttl=ttl_ms)
    cursor = Walker(server).request().cursor
    newer = server.publish(3)
    server.wait(DAY_S)

    assert Walker(server).walk(1, cursor) == tags(newer)


@pytest.mark.parametrize("cursor", [b"\xff" * 8, named("cursor")[:8]])
def test_an_unknown_cursor_skips_nothing(cursor):
    server = Server()
    ids = server.publish(3)
    server.wait(SWEEP_S)

    assert Walker(server).walk(1, cursor) == tags(ids)


def test_a_cursor_from_before_a_lost_archive_hides_nothing():
    server = Server()
    server.publish(2)
    cursor = Walker(server).request().cursor
    server.archive.close()
    server.restart(is_killed=True)
    uploaded = server.publish(3)

    assert Walker(server).walk(1, cursor) == tags(uploaded)


def test_the_cursor_of_an_empty_page_misses_no_packet_of_the_same_second():
    server = Server()
    walker = Walker(server)
    cursor = walker.request().cursor

    ids = server.publish(2)

    assert walker.walk(1, cursor) == tags(ids)


def test_a_server_names_no_time_while_a_link_may_bring_older_packets():
    server = Server()
    server.archive.has_unfound_server = True
    assert Walker(server).request().read_s == 0

    server.advance(11)

    assert Walker(server).request().read_s != 0


def test_a_server_without_links_names_its_time_from_the_start():
    server = Server()

    assert Walker(server).request().read_s == server.now_s


# --- a bad disk


@pytest.mark.parametrize("state", [STALLED, READ_ONLY])
def test_a_reader_gets_the_old_days_from_a_bad_disk_and_the_new_packets_from_memory(state):
    server = Server()
    ids = server.publish(70)
    server.wait(DAY_S)
    server.disk_state = state
    ids += server.publish(3)
    server.advance(5)
    walker = Walker(server)

    assert walker.walk() == tags(ids)
    assert walker.last.read_s == 0, "a restart would lose them, so the reader must come again"


@pytest.mark.parametrize("state", [STALLED, READ_ONLY])
def test_a_listing_tells_of_dropped_packets_before_their_loss_is_committed(state):
    server = Server()
    started_s = server.now_s
    server.wait(HOUR_S)
    server.disk_state = state
    dropped_s = server.now_s
    server.publish(400, size=1000)
    server.advance(5)

    assert Walker(server).request().reach_s == dropped_s + 1
    assert Walker(server, subcluster=OTHER).request().reach_s == started_s


def test_a_damaged_deadline_gives_a_copy_no_more_than_its_ttl():
    server = Server()
    server.publish(ttl=50_000)
    server.save()
    server.archive.store.db.execute("UPDATE packets SET deadline = deadline | (1 << 30)")
    walker = Walker(server)

    walker.request(wanted=ALL)

    assert [each.frame["ttl"] for each in walker.packets] == [50_000]


def test_the_cache_responds_while_the_archive_does_not():
    server = Server()
    ids = server.publish(3)
    walker = Walker(server)
    server.is_reading = False
    assert walker.request() is None

    server.advance(3)

    listing = walker.request()
    assert (listing.tags, listing.read_s) == (tags(ids), 0)


# --- limits on work


@pytest.fixture(scope="module")
def large():
    """A server with 10 photos of 1000 fragments between a few lines. With those, and a time."""
    server = Server()
    lines = server.publish()
    for _ in range(10):
        publish_event(server, 999)
    server.wait(HOUR_S)
    since_s = server.now_s
    lines += server.publish(10)
    server.wait(DAY_S)
    return server, lines, since_s


@pytest.mark.xdist_group("large room")
def test_a_first_visit_gets_all_of_a_large_room(large):
    server, lines, _ = large

    assert len(set(Walker(server, "198.51.100.2").walk(pause_s=0.01))) == 10_000 + len(lines)


@pytest.mark.xdist_group("large room")
def test_a_start_costs_no_scan_of_the_week(large):
    server, lines, since_s = large
    walker = Walker(server, "198.51.100.3")
    server.pass_time(1)

    assert all(walker.request(since_s).tags == tags(lines[1:]) for _ in range(100))


@pytest.mark.xdist_group("large room")
def test_a_preview_passes_many_photos_with_each_page(large):
    server, lines, _ = large
    walker = Walker(server, "198.51.100.4")
    server.pass_time(1)

    assert (walker.walk(flags=OMITS_BULK), walker.pages) == (tags(lines), 1)


@pytest.mark.xdist_group("large room")
@pytest.mark.parametrize("ports", [1, 20])
def test_an_address_gets_few_searches_and_leaves_others_theirs(large, ports):
    server, lines, _ = large
    greedy = [Walker(server, "198.51.100.6", port=9000 + each) for each in range(ports)]
    honest = Walker(server, "198.51.100.7")
    server.pass_time(1)

    listings = [greedy[turn % ports].request(flags=OMITS_BULK) for turn in range(40)]

    assert sum(not each.has_more for each in listings) == 16
    assert honest.request(flags=OMITS_BULK).tags == tags(lines)


@pytest.mark.parametrize(
    ("addresses", "requests", "may_gather"), [(1, 1, False), (2, 1, True), (2, 60, False)]
)
def test_the_reader_gathers_only_the_few_questions_of_several_addresses(
    addresses, requests, may_gather
):
    server = Server()
    walkers = [Walker(server, f"198.51.100.{1 + n % addresses}", port=5000 + n) for n in range(2)]
    server.is_reading = False
    for walker in requests * walkers:
        walker.request()

    server.archive.answer(server.archive.cores)

    assert server.archive.may_gather == may_gather
