"""A peer that keeps to its rooms hands in what the node lacks, and never what it has forgotten."""

import pytest

from srpnode.core import codec
from tests.core.by_room import (
    CONFINED,
    HOPS_MAX,
    METERED,
    MODULE,
    OTHER,
    PLAIN,
    Device,
    RetainingScene,
    Scene,
)
from tests.core.syncing import got
from tests.support.core.linked import Network
from tests.support.core.world import KEEP_ALIVE, SUB, Peer, named

WITHOUT_OUTBOX = PLAIN, CONFINED, METERED
HOUR = 3600
DIGITS = 16
SMALL_SURPLUS = 32
SMALL_CACHE = 100_000  # bytes; it holds 313 packets of `Scene`, and the IDs of 391
FILLING, FORGETTING = 310, 400  # further packets, which evict 60 of the room, and then their IDs


def aged(kind, further, **limits):
    """The device has 60 packets of its room, which `further` ones have evicted from the node."""
    scene = Scene(kind, cached=60, cache_max_bytes=SMALL_CACHE, **limits)
    scene.device.keep("cached", 60)
    for number in range(further):
        scene.publish(f"further {number}", 1, named(str(number)))
    scene.leave(200)  # until then, the node recognises any copy
    return scene


@pytest.mark.parametrize("kind", WITHOUT_OUTBOX)
def test_after_a_reboot_a_member_brings_back_its_packets_also_the_copies_of_a_cache(kind):
    scene = Scene(kind, cached=60).start()
    scene.run(1)
    scene.restart(keeps_cache=False)

    assert scene.start().count_new(3) == 60
    assert len(scene.invited) == DIGITS
    assert scene.count_new(4 * KEEP_ALIVE) == len(scene.invited) == 0


@pytest.mark.parametrize("kind", WITHOUT_OUTBOX)
@pytest.mark.parametrize("room", [SUB, named("empty")], ids=["a cached room", "an empty one"])
def test_the_unsent_event_of_a_saved_cache_reaches_the_members(kind, room):
    scene = Scene(kind)
    member = scene.world.connect(Peer("192.0.2.9", subcluster=room))
    scene.device.subcluster = room
    unsent = scene.device.keep("unsent", 1)

    scene.world.prove(scene.device)
    scene.send(scene.device.connection_ping(cacheSize=1))
    scene.join(room)
    scene.run(4)

    assert got(member)[-1:] == unsent


@pytest.mark.parametrize("kind", WITHOUT_OUTBOX)
def test_a_full_cache_that_remembers_all_ids_takes_only_the_unsent_event(kind):
    scene = aged(kind, FILLING)
    scene.device.keep("unsent", 1)

    assert scene.start().count_new(3) == 1
    assert scene.count_new(4 * KEEP_ALIVE) == len(scene.invited) == 0


@pytest.mark.parametrize("kind", [*WITHOUT_OUTBOX, MODULE])
@pytest.mark.parametrize(
    ("further", "restarts"), [(FORGETTING, False), (FILLING, True)], ids=["full", "restarted"]
)
@pytest.mark.parametrize("is_busy", [False, True])
def test_a_cache_that_has_forgotten_ids_invites_nobody(kind, further, restarts, is_busy):
    scene = aged(kind, further)
    if restarts:
        scene.restart(keeps_cache=True)
    scene.publish("live", 5 * is_busy, OTHER)

    scene.start().send(scene.device.summary(scene.device.ids))

    assert scene.count_new(3 * KEEP_ALIVE) == len(scene.invited) == 0


@pytest.mark.parametrize("kind", [PLAIN, MODULE])
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_restart_invites_no_packets_that_only_the_archive_has(kind, is_killed):
    """A start restores one packet for each 640 bytes, so small ones leave the cache half empty."""
    scene = RetainingScene(kind, cached=60, cache_max_bytes=SMALL_CACHE, on_disk=True)
    scene.device.keep("cached", 60)
    scene.publish("further", SMALL_CACHE // 640, OTHER)
    scene.world.restart(1, is_killed=is_killed)

    assert scene.start().count_new(3 * KEEP_ALIVE) == len(scene.invited) == 0


def test_six_hours_after_the_last_forgotten_packet_a_member_is_invited_again():
    scene = aged(PLAIN, FORGETTING)
    scene.leave(6 * HOUR)
    scene.device = Device(PLAIN)
    scene.device.keep("unsent", 60)

    assert scene.start().count_new(3) == 60


def test_a_cache_with_a_short_ttl_invites_nobody_to_bring_back_expired_packets():
    scene = Scene(PLAIN, cached=60, cache_ttl=60)
    scene.device.keep("cached", 60)
    scene.leave(600)

    assert scene.start().count_new(KEEP_ALIVE) == len(scene.invited) == 0


@pytest.mark.parametrize(
    ("kind", "unsent", "taken"),
    [
        (METERED, SMALL_SURPLUS, SMALL_SURPLUS),
        (METERED, SMALL_SURPLUS + 1, 0),
        (MODULE, 1, 0),
    ],
)
def test_a_cache_that_has_forgotten_ids_still_takes_a_small_surplus(kind, unsent, taken):
    scene = aged(kind, FORGETTING)
    scene.device.cache = {}
    scene.device.keep("unsent", unsent)

    assert scene.start().count_new(3) == taken


@pytest.mark.parametrize("restarts", [False, True])
def test_a_peer_with_an_outbox_is_not_invited_once_the_cache_is_six_hours_old(restarts):
    scene = aged(MODULE, 0)
    scene.leave(6 * HOUR)
    if restarts:
        scene.restart(keeps_cache=True)
    scene.device.keep("expired", 5)

    scene.start().run(KEEP_ALIVE)

    assert scene.invited == []


@pytest.mark.parametrize("kind", [PLAIN, MODULE])
def test_a_sender_brings_its_events_back_after_a_reboot_without_the_file_and_a_restart(kind):
    scene = Scene(kind, cached=0)
    scene.leave(7 * HOUR)
    scene.device.keep("lost in the reboot", 40)
    scene.restart(keeps_cache=False)
    scene.publish("live", 1, OTHER)
    scene.leave(600)
    scene.restart(keeps_cache=True)

    assert scene.start().count_new(5) == 40


def test_a_repair_brings_no_upload_of_a_peer_that_has_old_packets():
    scene = Scene(PLAIN)
    scene.device.keep("expired", 50, hops=HOPS_MAX)
    scene.restart(keeps_cache=True)
    scene.start().run(2 * KEEP_ALIVE)

    lost = scene.miss("lost", 3)

    assert scene.run(4 * KEEP_ALIVE) == lost
    assert scene.invited == []


@pytest.mark.parametrize("kind", [PLAIN, MODULE])
def test_uploads_after_a_reboot_end_before_they_evict_fresh_events(kind):
    scene = Scene(kind, cache_max_bytes=SMALL_CACHE)
    for number in range(6):
        scene.device = Device(kind, f"198.51.100.{number + 1}")
        scene.device.subcluster = room = named(str(number))
        scene.device.keep(f"old {number}", 60)
        scene.world.prove(scene.device)
        scene.join(room)
        scene.run(KEEP_ALIVE + 1)

    assert scene.world.cached() == 21 + 4 * 60
    assert scene.world.count("cache_ejected") == 0


def test_a_copy_from_the_cache_does_not_come_back_after_its_expiry():
    scene = Scene(METERED)
    scene.leave(5 * HOUR)
    scene.start().run(3)
    scene.leave(2 * HOUR)
    scene.device.keep("unsent", 1)

    assert scene.start().count_new(3) == 1


@pytest.mark.parametrize(("separate_rooms", "taken"), [(True, 0), (False, 1)])
def test_only_a_peer_that_is_served_by_room_cannot_hand_in_a_last_hop(separate_rooms, taken):
    scene = aged(PLAIN, FILLING, separate_rooms=separate_rooms)
    before = scene.world.count("cache_inserted")

    scene.world.prove(scene.device)
    scene.send(scene.device.publish(b"far", hops=HOPS_MAX))

    assert scene.world.count("cache_inserted") == before + taken


def test_an_upload_does_not_renew_the_packets_that_the_node_has():
    scene = Scene(PLAIN)
    scene.device.keep("cached", 20)
    scene.leave(5 * HOUR)
    scene.device.keep("unsent", 1)
    scene.start().run(3)

    scene.leave(HOUR + 200)

    assert scene.world.cached() == 1


def test_a_live_copy_still_renews_a_packet_that_came_with_little_time():
    scene = Scene(PLAIN, cached=0).start()
    scene.send(scene.device.publish(b"event", ttl=1000))

    scene.send(scene.device.publish(b"event", ttl=codec.TTL_MS))
    scene.leave(5 * HOUR)

    assert scene.world.cached() == 2


@pytest.mark.parametrize(("kind", "taken"), [(PLAIN, 1), (CONFINED, 0), (MODULE, 0)])
def test_a_cache_that_grows_beyond_the_arrivals_is_invited_only_with_separate_rooms(kind, taken):
    scene = Scene(kind, separate_rooms=kind != CONFINED).start()
    scene.run(KEEP_ALIVE + 3)
    scene.miss("missed in the outage", 3)
    scene.device.keep("emitted in the outage", 1)

    assert scene.count_new(2 * KEEP_ALIVE) == taken


def test_a_packet_that_reaches_a_member_before_the_node_is_no_surplus():
    scene = aged(PLAIN, FILLING).start()
    scene.run(KEEP_ALIVE - 1)
    scene.device.keep("direct", 1)
    while scene.run(0.25) == [] and scene.pings == 0:
        pass

    scene.publish("direct", 1)
    scene.run(2 * KEEP_ALIVE)

    assert scene.invited == []


@pytest.mark.parametrize(
    ("unsent", "lost", "rounds"), [(1, 1, 2), (100, 68, 2), (100, 69, 1)], ids=str
)
def test_an_upload_is_repeated_once_if_the_surplus_is_small_or_has_fallen(unsent, lost, rounds):
    scene = Scene(MODULE, cached=0)
    ids = scene.device.keep("unsent", unsent)
    scene.device.cache |= dict.fromkeys(ids[:lost], b"lost")
    scene.start().run(3)
    invited = scene.invited

    scene.run(4 * KEEP_ALIVE)

    assert len(invited + scene.invited) == rounds * DIGITS


def count_uploads(scene, heartbeats, grows):
    """grows: the device gets a packet of another room before each heartbeat"""
    summaries = 0
    for _ in range(heartbeats):
        if grows:
            scene.device.cache[named(str(scene.world.mono_us))] = b"of another room"
        scene.join()
        scene.run(KEEP_ALIVE)
        summaries += len(scene.invited)
    return summaries / DIGITS


def test_the_pause_between_uploads_grows_to_more_than_an_hour_and_ends_in_a_calm():
    scene = Scene(PLAIN, cached=0)
    scene.device.cache = dict.fromkeys((named(str(number)) for number in range(50)), b"expired")
    scene.start()

    assert count_uploads(scene, 120, grows=True) == 6
    assert count_uploads(scene, 120, grows=True) == 0
    assert count_uploads(scene, 300, grows=False) == 1
    assert count_uploads(scene, 3, grows=True) >= 2


@pytest.mark.parametrize("expired", [0, 100])
def test_the_pause_does_not_grow_while_each_upload_brings_events(expired):
    scene = Scene(PLAIN)
    scene.device.cache = dict.fromkeys((named(str(n)) for n in range(expired)), b"expired")
    scene.start().run(KEEP_ALIVE + 3)

    for number in range(8):
        scene.device.keep(f"emitted in outage {number}", 2)
        scene.join()
        assert scene.count_new(3 * KEEP_ALIVE) == 2


def test_the_events_of_a_second_outage_follow_a_long_upload():
    scene = Scene(PLAIN, cached=0)
    scene.device.keep("old", 800)
    scene.device.cache |= dict.fromkeys((named(str(number)) for number in range(500)), b"expired")
    scene.start().run(3)

    scene.device.keep("own", 20)
    count_uploads(scene, 12, grows=False)

    assert scene.world.cached() == 1 + 800 + 20


def test_a_new_room_hides_no_event_of_an_outage():
    scene = Scene(PLAIN).start()
    scene.run(KEEP_ALIVE + 3)

    scene.join(named("empty"))
    scene.device.keep("emitted in the outage", 3)

    assert scene.count_new(KEEP_ALIVE) == 3


def test_a_packet_in_flight_hides_no_unsent_event():
    scene = Scene(METERED, cached=0)
    scene.device.keep("unsent", 1)
    scene.start().run(0.75)
    scene.world.advance(0.26)  # until the node has sent its ping
    live = scene.publish("in flight", 1)

    assert scene.count_new(KEEP_ALIVE + 1) == 1
    assert live[0] in scene.device.cache


def test_a_new_cache_with_little_room_still_takes_what_fits():
    scene = Scene(PLAIN, cache_max_bytes=1_000_000)
    scene.publish("further", 2500, OTHER)
    scene.device.keep("unsent", 40)

    assert scene.start().count_new(3) == 40


def test_a_small_surplus_at_an_almost_full_cache_ends_no_later_invitation():
    scene = Scene(PLAIN, cached=0, cache_max_bytes=SMALL_CACHE)
    scene.publish("further", 300, OTHER)
    scene.device.keep("unsent", 5)
    scene.start().run(3)
    scene.publish("evicting", 20, OTHER)

    scene.device.keep("emitted in the outage", 40)

    assert scene.count_new(2 * KEEP_ALIVE) == 40


def retaining(retained, **limits):
    """The archive has `retained` expired packets of the room, with `cache_retention`."""
    scene = RetainingScene(PLAIN, cached=0, **limits)
    scene.retained = scene.publish("retained", retained)
    scene.leave(7 * HOUR)
    return scene


@pytest.mark.parametrize(("has_retained", "unsent"), [(True, 0), (True, 1), (False, 1)])
def test_retained_packets_are_no_surplus_and_hide_none(has_retained, unsent):
    scene = retaining(5)
    scene.device.keep("unsent", unsent)
    scene.device.losses = dict.fromkeys(scene.retained, int(not has_retained))

    assert scene.start().count_new(2 * KEEP_ALIVE) == unsent
    assert set(scene.retained) <= set(scene.packets)
    assert bool(scene.invited) == bool(unsent)


def test_a_long_push_of_retained_packets_brings_no_invitation():
    scene = retaining(1500)

    assert scene.start().run(4 * KEEP_ALIVE) == scene.retained
    assert scene.invited == []


def test_retained_packets_are_no_surplus_for_a_core_that_has_not_sent_them():
    scene = retaining(5, on_disk=True)
    scene.start().run(5)
    scene.world.restart()

    assert scene.start().run(KEEP_ALIVE) == scene.invited == []


def test_retained_packets_block_no_unsent_event_at_a_cache_that_has_forgotten_ids():
    scene = retaining(2 * SMALL_SURPLUS, cache_max_bytes=SMALL_CACHE)
    for number in range(2 * FORGETTING):
        scene.publish(f"further {number}", 1, named(str(number)))
    scene.device.keep("unsent", 1)

    assert scene.start().count_new(2 * KEEP_ALIVE) == 1


def test_an_invitation_that_the_limit_on_summaries_interrupts_goes_on():
    scene = Scene(MODULE, cached=0, sync_summaries_per_minute=12)
    scene.device.keep("old", 200)

    assert scene.start().count_new(3) < 200
    scene.run(4 * KEEP_ALIVE)
    assert scene.world.cached() == 1 + 200


def test_a_large_cache_is_uploaded_in_bursts_and_loses_nothing_to_the_limit_on_its_sender():
    scene = Scene(PLAIN, cached=0, replicated_per_minute=1024, cache_max_bytes=4_000_000)
    scene.restart(keeps_cache=True)
    scene.device.keep("old", 2000)
    scene.start()

    taken = [scene.count_new(1) for _ in range(8)]

    assert (sum(taken), max(taken)) == (2000, pytest.approx(512, abs=60))


def test_the_outage_event_of_an_almost_full_peer_arrives_within_a_minute():
    scene = Scene(PLAIN, cached=6000, cache_max_bytes=8_000_000, sync_per_minute=0)
    scene.restart(keeps_cache=True)
    scene.start().run(KEEP_ALIVE + 3)
    scene.device.keep("emitted in the outage", 16)
    scene.join()

    assert scene.count_new(2 * KEEP_ALIVE) == 16


def test_a_peer_whose_every_upload_succeeds_still_has_its_own_pace():
    scene = Scene(PLAIN, cached=0)
    scene.restart(keeps_cache=True)
    scene.device.cache = dict.fromkeys((named(str(number)) for number in range(3200)), b"expired")
    scene.start()
    summaries = 0

    for number in range(16):
        scene.device.keep(f"emitted in outage {number}", 1)
        scene.join()
        scene.run(2 * KEEP_ALIVE)
        summaries += len(scene.invited)

    assert 3 < summaries / DIGITS <= 2 * 8192 / 3200


def test_all_peers_together_upload_about_a_thousand_unknown_packets_a_minute():
    scene = Scene(MODULE, cached=0, cache_max_bytes=2_000_000)
    for number in range(5):
        scene.device = Device(MODULE, f"198.51.100.{number + 1}")
        scene.device.subcluster = room = named(str(number))
        scene.device.keep(f"old {number}", 400)
        scene.world.prove(scene.device)
        scene.send(scene.device.connection_ping(cacheSize=400))
        scene.join(room)
        scene.run(2)

    assert 900 < scene.world.cached() < 1300


def test_a_peer_without_a_room_is_not_invited():
    scene = Scene(PLAIN)
    scene.device.keep("its own", 1)

    scene.world.prove(scene.device)
    scene.send(scene.device.ping(isConnection=True, natType=31, cacheSize=1))
    scene.run(2 * KEEP_ALIVE)

    assert scene.invited == []


@pytest.mark.parametrize(("other_age_s", "lacking"), [(0, 0), (600, 3)])
def test_only_a_linked_server_with_older_packets_ends_the_refill_from_peers(other_age_s, lacking):
    net = Network(loss=0)
    other = net.add_server(separate_rooms=True)
    net.fill([other], 5 * bool(other_age_s))
    net.run(other_age_s)
    server = net.add_server(separate_rooms=True)
    net.run(3)
    ids = net.fill([other], 5)
    net.link_all()
    net.run(30)
    assert server.missing(ids) == [0, 0]

    returned = net.publish(server.endpoints, 3, hops=HOPS_MAX)
    net.run(0.01)

    assert server.missing(returned) == [lacking] * 2
