"""A page announces each large event with two packets, and a reader fetches the rest on demand."""

import random

import pytest

from srpnode.archive import payloads
from srpnode.archive.cores import Arrival
from srpnode.core import codec
from tests.support.core.archived import DAY_S, HOUR_S, READ_ONLY, STALLED, WEEK_S, Server
from tests.support.core.walker import (
    ALL,
    CANNOT_TELL,
    HAS_HEAD,
    LACKS_HEAD,
    NAMES_EVENTS,
    OMITS_PAYLOADS,
    Walker,
    tags,
)
from tests.support.core.world import CLUSTER, SUB, named, only

MARKED = {"usr4": b"\1"}
OTHER = named("another room")


def publish_event(server, fragments, **fields):
    (head,) = ids = server.publish(index=0, size=1)
    for index in range(1, fragments + 1):
        ids += server.publish(index=index, previous_id=head, size=1, **fields)
    return ids


def make_event(name, fragments, room=SUB):
    """The ID and the datagram of each packet. Without fragments, the event is a line."""
    ids = [named(f"{name} {index}") for index in range(fragments + 1)]
    indexes = range(fragments + 1) if fragments else [-1]
    fields = {"cluster_id": CLUSTER, "subcluster_id": room, "previous_id": ids[0]}
    return [
        (each, codec.encode(codec.PUBLISH, packet_id=each, index=index, **fields))
        for each, index in zip(ids, indexes, strict=True)
    ]


def store(server, packets, age_s=0):
    """Skips the core, which is quicker, and lets packets be late. Returns their IDs."""
    arrivals = [Arrival(age_s, 0, data) for _, data in packets]
    server.archive.submit(lambda store: store.add(arrivals, store.clock.now_s()))
    server.save()
    return [packet_id for packet_id, _ in packets]


def announce(server, **options):
    return Walker(server, **options).walk(flags=OMITS_PAYLOADS)


# --- pages


def test_a_page_has_small_events_whole_and_two_packets_of_a_large_one():
    server = Server()
    small, large, line = publish_event(server, 64), publish_event(server, 65), server.publish()

    assert announce(server) == announce(server) == tags(small + large[:2] + line)
    assert server.read() == tags(small + large + line)


def test_a_marked_payload_is_omitted_from_its_first_fragment_on():
    server = Server()
    begun, line = publish_event(server, 10, **MARKED), server.publish()

    assert announce(server) == tags(begun[:2] + line)


def test_the_wanted_packets_are_those_of_the_listing():
    server = Server()
    first, second = publish_event(server, 70), publish_event(server, 70)
    walker = Walker(server)

    walker.request(wanted=0b0110, flags=OMITS_PAYLOADS)

    assert [each.frame["packet_id"] for each in walker.packets] == [first[1], second[0]]


def test_a_late_line_amid_a_payload_is_listed():
    server = Server()
    photo = make_event("photo", 100)
    store(server, photo[:50])
    server.wait(HOUR_S)
    store(server, photo[50:])
    announced = announce(server)

    late = store(server, make_event("line", 0), age_s=HOUR_S // 2)

    assert announce(server) == announced + tags(late)


@pytest.mark.parametrize(("seed", "bounds_max"), [(1, payloads.BOUNDS_MAX), (2, 6)])
def test_any_mix_of_uploads_is_listed_as_a_naive_list_would(seed, bounds_max, monkeypatch):
    monkeypatch.setattr(payloads, "BOUNDS_MAX", bounds_max)
    chance, server = random.Random(seed), Server()
    uploads, expected, cursors = [], [], {bytes(8): 0}
    for turn in range(120):
        fragments = chance.choice([0, 0, 0, 3, 64, 65, 600])
        event = make_event(str(turn), fragments)
        listed = {packet_id for packet_id, _ in (event[:2] if fragments > 64 else event)}
        uploads.append((event, listed))
        event, listed = uploads[chance.randrange(len(uploads))]
        count = chance.choice([66, 66, 1000])
        expected += [each for each in store(server, event[:count]) if each in listed]
        del event[:count]
        uploads = [each for each in uploads if each[0]]
        server.pass_time(chance.choice([0, 1]))
        cursor, skipped = chance.choice(list(cursors.items()))
        walker = Walker(server)

        assert walker.walk(1, cursor, OMITS_PAYLOADS, pause_s=0.01) == tags(expected[skipped:])
        cursors[walker.last.cursor] = len(expected)


def count_steps(server, walker):
    """The instructions of SQLite for a page. No response shows them, so we count them inside."""
    steps = []
    server.save()
    request = walker.make_request(flags=OMITS_PAYLOADS)
    server.is_reading = False
    server.send(walker.peer, request)
    server.is_reading = True
    server.archive.store.db.set_progress_handler(lambda: steps.append(None), 1)
    server.take()
    server.archive.store.db.set_progress_handler(None, 1)
    return len(steps)


def test_a_page_of_announcements_costs_about_as_much_as_a_page_of_lines():
    server = Server()
    for number in range(70):
        store(server, make_event(f"photo {number}", 300))
        store(server, make_event(f"line {number}", 0, OTHER))
    photos, lines = Walker(server), Walker(server, "198.51.100.2", subcluster=OTHER)

    assert len(photos.request(flags=OMITS_PAYLOADS).tags) == 64

    assert count_steps(server, photos) < 2 * count_steps(server, lines)


def test_overdue_packets_are_not_listed_and_end_no_walk_early():
    server = Server()
    server.publish(600, ttl=1000, size=1)
    line = server.publish()
    server.save()
    server.disk_state = READ_ONLY
    server.pass_time(2)

    assert announce(server) == tags(line)


# --- named events


def name_events(ids):
    return NAMES_EVENTS + b"".join(each[:6] for each in ids)


def test_a_page_has_only_the_events_that_its_reader_names_whatever_its_time():
    server = Server()
    lines = server.publish(100)
    small, large, _ = (publish_event(server, fragments) for fragments in (64, 65, 3))
    foreign = server.publish(room=OTHER)
    server.wait(DAY_S)
    flags = name_events([large[40], lines[70], small[9], small[0], lines[3], *foreign, named("no")])

    listed = Walker(server).walk(server.now_s, flags=flags)

    assert listed == tags([lines[3], lines[70], *small, *large[:2]])


def test_a_named_event_that_has_ended_is_not_listed():
    server = Server()
    ids = server.publish() + publish_event(server, 3)
    server.save()
    server.disk_state = READ_ONLY
    server.wait(WEEK_S + HOUR_S)

    assert Walker(server).walk(flags=name_events(ids)) == []


def test_an_address_may_name_many_long_events_only_as_often_as_it_may_search():
    server = Server()
    heads = [store(server, make_event(str(number), 64))[0] for number in range(9)]
    walker = Walker(server)

    listings = [walker.request(flags=name_events(heads)) for _ in range(20)]

    assert sum(map(bool, listings)) == 16


# --- fragments on demand


@pytest.fixture
def photo():
    """A server with a photo of yesterday, and the IDs of its packets."""
    server = Server()
    ids = publish_event(server, 100)
    server.wait(DAY_S)
    return server, ids


def test_a_reader_gets_the_fragments_that_it_wants(photo):
    server, ids = photo
    walker = Walker(server)

    response = walker.request_parts(ids[0], first=60, wanted=0b1101)

    assert response == (HAS_HEAD, list(range(60, 101)), [60, 62, 63])
    assert [each.frame["packet_id"] for each in walker.packets] == [ids[60], ids[62], ids[63]]
    assert {each.frame["hops"] for each in walker.packets} == {16}


def test_an_event_of_one_packet_is_its_own_head():
    server = Server()
    (line,) = server.publish()

    assert Walker(server).request_parts(line) == (HAS_HEAD, [0], [-1])


@pytest.mark.parametrize("first", [101, 2**31, 2**32 - 1])
def test_a_head_without_the_wanted_fragments_is_an_unfinished_upload(photo, first):
    server, ids = photo

    assert Walker(server).request_parts(ids[0], first) == (HAS_HEAD, [], [])


@pytest.mark.parametrize("end", ["retention", "purge"])
@pytest.mark.parametrize("disk_state", ["sound", READ_ONLY])
def test_an_event_that_has_ended_is_gone_even_before_its_removal(photo, end, disk_state):
    server, ids = photo
    server.disk_state = disk_state

    if end == "purge":
        server.purge(CLUSTER, SUB)
    else:
        server.wait(WEEK_S)

    assert Walker(server).request_parts(ids[0]) == (LACKS_HEAD, [], [])


def test_an_event_is_found_only_in_its_own_room(photo):
    server, ids = photo
    server.publish(room=OTHER)

    assert Walker(server, subcluster=OTHER).request_parts(ids[0]) == (LACKS_HEAD, [], [])


def test_no_later_twin_hides_a_fragment(photo):
    server, ids = photo
    server.publish(300, index=2, previous_id=ids[0], size=1)
    walker = Walker(server)

    walker.request_parts(ids[0], first=2, wanted=ALL)

    assert walker.packets[0].frame["packet_id"] == ids[2]
    assert walker.request_parts(ids[0], first=3).sent == list(range(3, 67))


@pytest.mark.parametrize("disk_state", [STALLED, READ_ONLY])
def test_an_unsaved_event_is_not_called_gone(disk_state):
    server = Server()
    server.disk_state = disk_state
    ids = publish_event(server, 70)
    server.advance(5)

    assert Walker(server).request_parts(ids[0]) == (CANNOT_TELL, [], [])


def test_a_room_that_always_has_unsaved_packets_still_calls_an_event_gone():
    server = Server()
    walker = Walker(server)
    server.disk_state = STALLED
    server.publish()
    assert walker.request_parts(named("head")) is None

    for _ in range(2):
        server.archive.write()
        server.publish()

    (listing,) = only(walker.peer.received, codec.SYNC)
    assert listing.frame["message"][16] == LACKS_HEAD


def test_an_event_that_a_link_may_yet_bring_is_not_called_gone():
    server = Server()
    server.archive.has_unfound_server = True

    assert Walker(server).request_parts(named("head")).state == CANNOT_TELL


@pytest.mark.parametrize(("age_s", "ttl_ms"), [(0, 59_999), (1, 59_000)])
def test_no_current_copy_has_the_ttl_of_an_expired_one(age_s, ttl_ms):
    server = Server()
    (line,) = server.publish(ttl=60_000)
    server.pass_time(age_s)
    walker = Walker(server)

    walker.request_parts(line)

    assert walker.packets[0].frame["ttl"] == ttl_ms
