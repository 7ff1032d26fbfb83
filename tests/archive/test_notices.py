"""A listing tells a reader of each loss in its room, and of no other.

A returning reader gets the notice `events_missed` if its last visit was before the listing's reach.
"""

from tests.support.core.archived import DAY_S, HOUR_S, SOUND, STALLED, WEEK_S, Server
from tests.support.core.walker import FIRST_VISIT, INCOMPLETE, Walker
from tests.support.core.world import Peer, named

SMALL_BYTES = 1_500_000  # of an archive
FLOOD_PACKETS = 1500  # more than fit into it
OTHER = named("another room")


def reach_s(server, **values):
    return Walker(server, **values).request().reach_s


def is_first_visit_told(server, **values):
    return Walker(server, **values).request(flags=FIRST_VISIT).reach_s == INCOMPLETE


def test_a_new_archive_reaches_only_to_its_start_and_tells_no_first_visit():
    server = Server()
    started_s = server.now_s
    server.wait(DAY_S)

    assert reach_s(server) == started_s
    assert not is_first_visit_told(server)


def test_the_reach_ends_at_the_newest_evicted_packet():
    server = Server(disk_bytes=SMALL_BYTES)
    server.wait(DAY_S)
    lost_s = server.now_s
    server.publish(600, size=1000)
    server.wait(DAY_S)

    server.publish(700, OTHER, size=1000)
    server.wait(HOUR_S)

    assert len(server.read()) < 600
    assert reach_s(server) == lost_s + 1


def test_a_flood_does_not_shorten_the_reach_of_a_room_that_has_kept_its_packets():
    server = Server(disk_bytes=SMALL_BYTES)
    started_s = server.now_s
    server.wait(DAY_S)
    server.publish()
    server.wait(HOUR_S)

    server.publish(FLOOD_PACKETS, OTHER, size=1000)

    assert (reach_s(server), is_first_visit_told(server)) == (started_s, False)
    assert is_first_visit_told(server, subcluster=OTHER)


def test_the_end_of_the_retention_is_a_loss_only_for_a_returning_reader():
    server = Server()
    server.wait(HOUR_S)
    lost_s = server.now_s
    server.publish()

    for seconds in WEEK_S + 10, DAY_S:  # before and after its removal
        server.wait(seconds)
        assert (reach_s(server), is_first_visit_told(server)) == (lost_s + 1, False)


def test_the_end_of_a_ttl_is_no_loss():
    server = Server()
    started_s = server.now_s
    server.wait(HOUR_S)
    server.publish(ttl=60_000)
    server.wait(HOUR_S)

    assert reach_s(server) == started_s


def test_a_loss_is_still_told_after_a_crash():
    server = Server(disk_bytes=SMALL_BYTES, on_disk=True)
    server.wait(HOUR_S)
    lost_s = server.now_s
    server.publish(FLOOD_PACKETS, size=1000)
    server.wait(HOUR_S)

    server.restart(is_killed=True)

    assert (reach_s(server), is_first_visit_told(server)) == (lost_s + 1, True)


def test_a_plain_packet_that_the_cache_drops_beside_a_stalled_disk_is_a_loss_of_its_room():
    server = Server()
    started_s = server.now_s
    server.wait(HOUR_S)
    server.disk_state = STALLED
    server.publish(1, OTHER)
    server.publisher = Peer("192.0.2.1", cluster=None)
    server.publish(400, size=1000)
    server.advance(5)

    server.disk_state = SOUND
    server.advance(5)

    assert len(server.read()) < 400
    assert is_first_visit_told(server)
    assert reach_s(server, subcluster=OTHER) == started_s
