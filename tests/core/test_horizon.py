"""However large the cache is, a Socket peer is offered no more packets than it can remember."""

import pytest

from srpnode.config.schema import Application
from tests.core.syncing import got
from tests.support.core import inside
from tests.support.core.applications import Host
from tests.support.core.archived import Server
from tests.support.core.world import CLUSTER, MAIN, SUB, Peer, named, number

pytestmark = pytest.mark.full

PLAIN_PACKETS, LIVE_PACKETS = 6604, 1024
OTHER = named("another room")
UNLIMITED = {"sync_per_minute": 0, "sync_summaries_per_minute": 0, "cache_max_bytes": 16_000_000}


class Member(Peer):
    """It tells the size of its cache only once, so it gets one round of questions."""

    def pong(self, ping):
        size, self.size = self.size, {}
        return super().pong(ping, **size)


def fill(host, rooms):
    """Publishes a packet in each of these rooms. Returns the IDs."""
    writer = host.prove(host.publisher)
    ids = [named(str(host.published + n)) for n in range(len(rooms))]
    host.published += len(ids)
    batch = [
        (writer.publish(b"x", packet_id=each, cluster_id=CLUSTER, subcluster_id=room), *source)
        for each, room in zip(ids, rooms, strict=True)
        for source in [(number(writer.address), writer.port, MAIN)]
    ]
    for first in range(0, len(batch), 500):
        inside.receive_batch(host.node, batch[first : first + 500], host.mono_us, host.wall_ms)
    return ids


def join(host, rooms):
    member = Member("198.51.100.1")
    member.size = {"cacheSize": 0}
    host.prove(member)
    for member.subcluster in rooms:
        host.send(member, member.join())
    return member


def test_a_plain_peer_gets_the_newest_packets_of_all_its_rooms_together():
    host = Host(**UNLIMITED)
    rooms = [OTHER] * 10 + [SUB, named("foreign"), SUB, OTHER] * 2500
    ids = fill(host, rooms)
    own = [each for each, room in zip(ids, rooms, strict=True) if room in (SUB, OTHER)]

    member = join(host, [OTHER, SUB])
    host.advance(25)

    assert sorted(got(member)) == sorted(own[-PLAIN_PACKETS:])


def test_retained_packets_leave_a_plain_peer_room_for_new_events():
    host = Server(Application("cluster", cache_retention="7d"), **UNLIMITED)
    ids = fill(host, [SUB] * 7000)
    host.save()
    host.wait(86_400)
    current = fill(host, [SUB] * 100)

    member = join(host, [SUB])
    host.advance(25)

    assert got(member) == current + ids[100 + LIVE_PACKETS - PLAIN_PACKETS :]
