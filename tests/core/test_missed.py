"""A connected reference peer gets the packets that it has missed, and an idle one no traffic."""

import pytest

from srpnode.core import codec
from tests.core.meetings import CURRENT_TRAITS
from tests.core.syncing import Reader, below, got
from tests.support.core.world import KEEP_ALIVE, PROGRAM, SUB, Peer, World, named, only

FULL = 6604


class Scene:
    """A reader, and a writer who has also published in another room."""

    def __init__(self, reader=None, **limits):
        self.world = World(replicated_per_minute=0, **limits)
        self.writer = self.world.connect(Peer("192.0.2.1", subcluster=SUB))
        self.published = 0
        self.publish(50, room=named("another room"))
        self.reader = self.world.connect(Reader("198.51.100.1", subcluster=SUB, **reader or {}))
        self.wait(1)
        self.ping = only(self.reader.received, codec.PING)[-1]

    def pong(self):
        """The reader repeats its pong now. Returns the prefixes of the summaries that follow."""
        self.reader.received.clear()
        self.world.send(self.reader, self.reader.pong(self.ping))
        self.world.advance(0.1)
        return below(self.reader.received)

    def publish(self, count, room=SUB):
        texts = [b"%d" % (self.published + number) for number in range(count)]
        self.published += count
        for text in texts:
            self.world.send(self.writer, self.writer.publish(text, subcluster_id=room))
        return [codec.sha256(text) for text in texts]

    def wait(self, heartbeats):
        """Returns the prefixes of the reader's summaries, except those of the node's backfill."""
        self.reader.received.clear()
        self.world.advance(heartbeats * KEEP_ALIVE + 1)
        return [prefix for prefix in below(self.reader.received) if len(prefix) != 1]

    def respond(self, prefixes):
        """The reader sends the next level of each summary. Returns the packets that it gets."""
        self.reader.received.clear()
        for item in prefixes:
            for digit in range(16):
                self.world.send(
                    self.reader, self.reader.summary(self.reader.ids, f"{item}{digit:x}")
                )
        return got(self.reader)


def prefixes(ids):
    return sorted(packet_id.hex()[:8] for packet_id in ids)


@pytest.mark.parametrize("separate_rooms", [False, True])
def test_a_peer_gets_exactly_the_packets_that_it_has_missed(separate_rooms):
    scene = Scene(separate_rooms=separate_rooms)
    ids = scene.publish(5)
    scene.publish(5, room=named("another room"))
    scene.reader.ids = ids[:2]

    asked = scene.wait(1)

    assert sorted(asked) == prefixes(ids)
    assert sorted(scene.respond(asked)) == sorted(ids[2:])


@pytest.mark.parametrize("separate_rooms", [False, True])
def test_a_peer_is_asked_about_a_packet_three_times(separate_rooms):
    scene = Scene(separate_rooms=separate_rooms)
    scene.reader.ids = scene.publish(5)

    assert sorted(scene.wait(4)) == prefixes(scene.reader.ids * 3)
    assert scene.wait(14) == []


def test_a_second_pong_in_one_second_brings_no_further_summary():
    scene = Scene(separate_rooms=True)
    ids = scene.publish(2)
    scene.world.pass_time(1)

    assert sorted(scene.pong()) == prefixes(ids)
    assert scene.pong() == []


@pytest.mark.parametrize("message", [{}, {"cacheSize": -1}])
def test_a_peer_that_tells_no_size_is_not_asked(message):
    scene = Scene()
    scene.reader.pong = lambda ping: Peer.pong(scene.reader, ping, **message)
    scene.publish(5)

    assert scene.wait(2) == []


def test_a_configured_reference_peer_is_not_asked():
    server = Reader("198.51.100.9", subcluster=SUB)
    scene = Scene(siblings=[server])
    scene.reader = scene.world.connect(server)
    ids = scene.publish(5)

    assert not set(scene.wait(2)) & set(prefixes(ids))


def test_a_client_asks_no_reference_peer():
    scene = Scene(**PROGRAM)
    ids = scene.publish(5)

    assert not set(scene.wait(2)) & set(prefixes(ids))


def test_the_summaries_wait_until_the_peer_responds_again():
    scene = Scene()
    scene.reader.alive = False
    ids = scene.publish(3)
    during = scene.wait(1)
    ids += scene.publish(3)
    scene.reader.alive = True

    assert during == []
    assert sorted(scene.wait(1)) == prefixes(ids)


def test_a_peer_with_a_full_cache_is_not_asked_because_it_would_deliver_packets_twice():
    scene = Scene(separate_rooms=True)
    scene.publish(5)
    scene.reader.ids = [named(str(number)) for number in range(FULL)]

    assert scene.wait(2) == []


def test_our_own_client_is_not_asked():
    scene = Scene({"traits": CURRENT_TRAITS & ~32, "cookie": 77_777})
    scene.publish(5)

    assert scene.wait(2) == []


def test_a_peer_that_meets_strangers_gets_no_comparison_for_a_gap_or_a_surplus():
    scene = Scene(separate_rooms=False)
    ids = scene.publish(100)
    scene.reader.ids = [named("of another room"), *ids[2:]]

    assert sorted(scene.wait(1)) == prefixes(ids)
