"""A reference peer that keeps to its rooms gets the cached packets of a new room once."""

from dataclasses import replace
from functools import partial

import pytest

from srpnode.core import codec
from srpnode.core.access_settings import AccessSettings
from tests.core.joins import stamped
from tests.core.private import SHOP, Holder, configure, mint
from tests.core.syncing import Reader, below, got
from tests.support.core.world import (
    CLUSTER,
    KEEP_ALIVE,
    NODE_ADDRESS,
    SUB,
    Peer,
    World,
    named,
    only,
)

ROOT = ""
HOPS_MAX = 16
LOWER, HIGHER = bytes(31) + b"\1", b"\xff" * 32  # than the node's peer ID


class MeteredReader(Reader):
    """Its token is confined to one application, so it keeps to its rooms on any node."""

    def pong(self, ping):
        holder = Holder(self.address, token=mint())
        proof = codec.decode(holder.pong(ping))
        message = codec.decode(super().pong(ping))["message"]
        return codec.encode(codec.PONG, message=message, sig=proof["sig"], usr1=proof["usr1"])


class Scene:
    """One identity with 20 cached packets of the room, its sibling, and a reader that starts."""

    def __init__(self, sibling_id=LOWER, earlier=0, reader_type=Reader, **limits):
        self.sibling = Peer(NODE_ADDRESS, 3512, sibling_id)
        limits = {"separate_rooms": True, "replicated_per_minute": 0, **limits}
        self.world = World(siblings=[self.sibling], checks_access=1, **limits)
        shop = replace(SHOP, clusters=frozenset([CLUSTER]))
        configure(self.world, AccessSettings(issuers=(shop,)))
        self.writer = self.world.connect(Peer("192.0.2.1", subcluster=SUB))
        self.publish("another room", 1 + earlier, named("another room"))
        self.ids = self.publish("cached", 20)
        self.world.advance(5)
        self.reader = self.world.prove(reader_type("198.51.100.1", subcluster=SUB))
        self.world.send(self.reader, self.reader.connection_ping(cacheSize=0))

    def publish(self, name, count, room=SUB):
        texts = [f"{name} {number}".encode() for number in range(count)]
        for text in texts:
            self.world.send(self.writer, self.writer.publish(text, subcluster_id=room))
        return [codec.sha256(text) for text in texts]

    def join(self, at_sibling=True):
        self.world.send(self.reader, self.reader.join())
        if at_sibling:
            self.world.send(self.sibling, stamped(self.reader, self.sibling))

    def wait(self, seconds):
        """Returns the reader's new packets, and its number of comparisons."""
        self.reader.received.clear()
        self.world.advance(seconds)
        return got(self.reader), below(self.reader.received).count(ROOT)


@pytest.mark.parametrize(("sibling_id", "at_sibling"), [(HIGHER, True), (LOWER, False)])
def test_the_identity_that_serves_a_room_sends_it_at_once_and_compares_nothing(
    sibling_id, at_sibling
):
    scene = Scene(sibling_id)
    scene.join(at_sibling)

    assert scene.wait(0.2) == (scene.ids, 0)
    assert {item.frame["hops"] for item in only(scene.reader.received, codec.PUBLISH)} == {HOPS_MAX}
    scene.reader.ids = scene.ids
    assert scene.wait(4 * KEEP_ALIVE) == ([], 0)


def test_the_other_identity_sends_nothing():
    scene = Scene()
    scene.join()
    scene.reader.ids = scene.ids

    assert scene.wait(4 * KEEP_ALIVE) == ([], 0)
    assert len(only(scene.reader.received, codec.PING)) <= 5


@pytest.mark.parametrize(("arrived", "within_s"), [(0, 1.3), (19, 2.3)])
def test_the_other_identity_sends_the_room_if_a_packet_is_lost(arrived, within_s):
    scene = Scene()
    scene.join()
    scene.reader.ids = scene.ids[:arrived]

    assert scene.wait(within_s) == (scene.ids, 0)
    scene.reader.ids = scene.ids
    assert scene.wait(4 * KEEP_ALIVE) == ([], 0)


def test_the_other_identity_waits_while_the_packets_keep_arriving():
    scene = Scene()
    scene.join()

    for count in range(2, 22, 2):
        scene.reader.ids = scene.ids[:count]
        assert scene.wait(1) == ([], 0)
    assert scene.wait(2 * KEEP_ALIVE) == ([], 0)


def test_a_live_packet_hides_no_lost_one():
    scene = Scene()
    scene.join()
    scene.wait(1)
    scene.reader.ids = scene.ids[1:] + scene.publish("live", 1)

    packets, _ = scene.wait(2)

    assert scene.ids[0] in packets


def test_only_the_room_that_was_left_to_the_sibling_is_sent_again():
    scene = Scene()
    further = scene.publish("further", 3, named("further"))
    scene.join()
    scene.reader.subcluster = named("further")
    scene.join(at_sibling=False)

    assert scene.wait(0.2) == (further, 0)
    assert scene.wait(1.1) == (scene.ids, 0)


def test_a_loss_that_no_sibling_repairs_starts_a_comparison_within_seven_seconds():
    scene = Scene()
    scene.join(at_sibling=False)
    scene.reader.ids = scene.ids[1:]

    assert scene.wait(7) == (scene.ids, 1)


def test_a_packet_that_the_peer_has_brought_is_a_surplus():
    scene = Scene()
    scene.join()
    scene.reader.ids = [*scene.ids, named("its own")]

    assert scene.wait(2) == ([], 1)


def test_a_peer_whose_cache_cannot_be_counted_gets_the_room_from_both():
    scene = Scene()
    scene.join()
    scene.reader.ids = [named(str(number)) for number in range(6604)]

    assert scene.wait(1.3) == (scene.ids, 0)


def test_with_a_full_cache_both_send_the_room_and_the_siblings_packets_are_no_surplus():
    scene = Scene(earlier=100, cache_max_bytes=20_000)
    scene.world.advance(2.5 * KEEP_ALIVE)
    scene.join()
    scene.reader.ids = [*scene.ids, named("evicted here, but not by the sibling")]

    assert scene.wait(0.2) == (scene.ids, 0)
    assert scene.wait(2 * KEEP_ALIVE) == ([], 0)
    scene.reader.ids = [*scene.reader.ids, named("published while it was cut off")]
    assert scene.wait(KEEP_ALIVE) == ([], 1)


def test_with_a_full_queue_no_room_is_left_to_the_sibling():
    scene = Scene(deferred_joins=1)
    scene.world.send(scene.writer, stamped(Peer("192.0.2.77"), scene.writer))
    scene.join()

    assert scene.wait(0.2) == (scene.ids, 0)


def test_with_no_place_for_a_further_ping_the_other_identity_sends_the_room():
    scene = Scene(deferred_joins=1)
    scene.join()
    scene.reader.ids, scene.reader.alive = scene.ids[:5], False
    scene.wait(1.1)
    ping = only(scene.reader.received, codec.PING)[-1]
    scene.world.send(scene.writer, stamped(Peer("192.0.2.77"), scene.writer))

    scene.world.send(scene.reader, scene.reader.pong(ping))

    assert scene.wait(0.2) == (scene.ids, 0)


def test_no_room_is_left_to_a_sibling_that_has_the_join_at_second_hand():
    scene = Scene()
    scene.join(at_sibling=False)
    scene.world.send(scene.sibling, stamped(scene.reader, scene.writer))

    assert scene.wait(0.2) == (scene.ids, 0)


def test_our_own_early_client_gets_the_room_from_both_because_its_cache_is_not_counted():
    scene = Scene(reader_type=partial(Reader, traits=0))
    scene.join()

    assert scene.wait(0.2) == (scene.ids, 1)


def test_a_peer_that_meets_strangers_gets_the_room_from_both_and_a_comparison():
    scene = Scene(separate_rooms=False)
    scene.join()

    assert scene.wait(0.2) == (scene.ids, 1)


@pytest.mark.parametrize(("has_joined", "cache_size"), [(False, 1), (True, 0)])
def test_a_saved_cache_or_a_restart_at_the_same_endpoint_starts_a_comparison(
    has_joined, cache_size
):
    scene = Scene()
    if has_joined:
        scene.join()
        scene.reader.ids = scene.ids
        scene.wait(10)

    scene.world.send(scene.reader, scene.reader.connection_ping(cacheSize=cache_size))

    assert scene.wait(1) == ([], 1)


@pytest.mark.parametrize("after_s", [0, 0.1])
@pytest.mark.parametrize("at_sibling", [False, True])
def test_an_empty_summary_after_the_join_brings_no_second_copy(at_sibling, after_s):
    scene = Scene()
    scene.join(at_sibling)
    scene.wait(after_s)

    sent = scene.world.send(scene.reader, scene.reader.summary([]))
    scene.world.advance(0.5)

    assert only(sent, codec.PUBLISH) == []
    assert got(scene.reader) == ([] if at_sibling else scene.ids)


@pytest.mark.parametrize("after_s", [0, KEEP_ALIVE])
def test_an_empty_summary_after_a_restart_brings_the_room_again(after_s):
    scene = Scene()
    scene.join()
    scene.reader.ids = scene.ids
    scene.wait(10)
    scene.reader.ids = []
    scene.world.send(scene.reader, scene.reader.connection_ping(cacheSize=0))
    scene.wait(after_s)

    scene.world.send(scene.reader, scene.reader.summary([]))
    scene.world.advance(0.5)

    assert sorted(got(scene.reader)) == sorted(scene.ids)


def test_a_room_that_finds_no_free_job_starts_a_comparison_after_the_next_pong():
    scene = Scene(sync_jobs=1)
    scene.publish("long", 400, named("long"))
    scene.world.connect(Reader("203.0.114.1", subcluster=named("long")))
    scene.join(at_sibling=False)

    assert scene.wait(KEEP_ALIVE + 1) == ([], 1)


def test_a_metered_peer_gets_a_lost_packet_of_its_room_and_none_of_another():
    scene = Scene(reader_type=MeteredReader, separate_rooms=False)
    scene.join()
    scene.reader.ids = scene.ids[1:]

    assert scene.wait(0.9) == ([], 0)
    assert scene.wait(1.4) == (scene.ids, 0)


@pytest.mark.parametrize("room", [SUB, named("empty")], ids=["a backlog", "none"])
def test_the_saved_cache_of_a_metered_peer_starts_a_comparison(room):
    scene = Scene(reader_type=MeteredReader, separate_rooms=False)
    scene.reader.subcluster = room
    scene.reader.ids = [*scene.ids, named("its own")]
    scene.join()

    assert scene.wait(KEEP_ALIVE + 1) == ([], 1)


def test_later_packets_from_the_partners_of_a_metered_peer_start_no_comparison():
    scene = Scene(reader_type=MeteredReader, separate_rooms=False)
    scene.join()
    scene.reader.ids = scene.ids
    scene.wait(5)
    scene.reader.ids = [*scene.ids, named("of another room")]

    assert scene.wait(3 * KEEP_ALIVE) == ([], 0)
