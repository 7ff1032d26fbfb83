"""A reference peer that keeps to its rooms gets their packets, and never a comparison.

`Scene.run()` fails at any summary that would start one.
"""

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
    Scene,
)
from tests.core.syncing import Reader, below, got
from tests.support.core.world import KEEP_ALIVE, SUB, named, only

KINDS = PLAIN, CONFINED, METERED
FULL = 6604
ROOT = ""
ROUNDS = 3
LOSSY_ROUNDS = 6


def settled(*arguments, **limits):
    """A scene whose device has its room, just after a heartbeat."""
    scene = Scene(*arguments, **limits).start()
    scene.run(KEEP_ALIVE + 3)
    return scene


# --- a new room


@pytest.mark.parametrize("kind", KINDS)
def test_a_new_member_gets_its_room_at_once_and_then_only_heartbeats(kind):
    scene = Scene(kind).start()

    assert scene.run(0.25) == scene.ids
    assert {codec.decode(data)["hops"] for data in scene.device.cache.values()} == {HOPS_MAX}
    assert scene.run(5) == scene.invited == []
    assert scene.asked == [each.hex()[:8] for each in scene.ids] * (ROUNDS - 1)
    assert scene.run(4 * KEEP_ALIVE) == scene.invited == scene.asked == []
    assert scene.pings == 4


def test_a_member_that_requests_pages_is_neither_asked_nor_sent_anything():
    scene = Scene(MODULE).start()
    scene.miss("lost", 1)

    assert scene.run(4 * KEEP_ALIVE) == scene.invited == scene.asked == []


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("losses", [1, 2])
def test_a_lost_packet_of_a_new_room_comes_again_within_seconds(kind, losses):
    scene = Scene(kind)
    scene.device.losses[scene.ids[7]] = losses

    assert scene.start().run(5) == scene.ids + [scene.ids[7]] * losses
    assert scene.ids[7] in scene.device.cache


def test_a_member_that_never_keeps_a_packet_of_a_new_room_gets_it_only_six_times():
    scene = Scene()
    scene.device.losses[scene.ids[7]] = 100

    assert scene.start().run(8 * KEEP_ALIVE) == scene.ids + [scene.ids[7]] * (LOSSY_ROUNDS - 1)


@pytest.mark.parametrize("cause", ["evictions", "a small cache"])
def test_a_renewed_token_brings_no_room_to_a_member_that_keeps_fewer_packets(cause):
    scene = Scene()
    if cause == "a small cache":
        scene.device.losses[scene.ids[0]] = 100
    scene.start().run(3 * KEEP_ALIVE + 3)
    scene.device.cache.pop(scene.ids[0], None)
    scene.run(KEEP_ALIVE)
    del scene.device.cache[scene.ids[1]]

    scene.send(scene.device.connection_ping(cacheSize=18, uptime=600_000))

    assert scene.run(KEEP_ALIVE) == []


@pytest.mark.parametrize("losses", [0, 1])
@pytest.mark.parametrize("cause", ["surplus", "expiry"])
def test_a_long_run_hides_no_restart_from_an_older_saved_state(cause, losses):
    scene = Scene()
    if cause == "surplus":
        scene.device.keep("expired", 50, hops=HOPS_MAX)
    scene.restart(keeps_cache=True)
    scene.start().run(KEEP_ALIVE + 3)
    if cause == "expiry":
        del scene.device.cache[scene.ids[0]]
    keep_running(scene, 2)
    del scene.device.cache[scene.ids[-1]]
    scene.device.losses[scene.ids[-1]] = losses

    scene.send(scene.device.connection_ping(cacheSize=len(scene.device.ids), uptime=30_000))

    assert scene.run(5).count(scene.ids[-1]) > losses


@pytest.mark.parametrize(("kept", "waits_s"), [(0, 0), (0, KEEP_ALIVE), (11, 0)])
def test_a_member_that_has_evicted_packets_still_gets_its_room_after_a_restart(kept, waits_s):
    scene = settled()
    del scene.device.cache[scene.ids[0]]
    scene.run(KEEP_ALIVE)
    scene.device.cache = {each: scene.device.cache[each] for each in scene.ids[1 : 1 + kept]}
    scene.run(waits_s)

    scene.send(scene.device.connection_ping(cacheSize=kept))
    scene.run(3)

    assert set(scene.device.ids) == set(scene.ids)


def test_a_live_packet_hides_no_lost_one():
    scene = Scene()
    scene.device.losses[scene.ids[0]] = 1
    scene.start().run(0.25)

    scene.publish("live", 1)

    assert scene.ids[0] in scene.run(4)


def test_a_lost_packet_of_a_further_room_comes_again():
    scene = settled()
    further = scene.miss("further", 3, named("further"))
    scene.device.losses[further[1]] = 1

    scene.join(named("further"))

    assert scene.run(4).count(further[1]) == 2


@pytest.mark.parametrize("earlier_losses", [1, 2])
def test_a_further_room_has_a_round_however_many_the_first_has_needed(earlier_losses):
    scene = Scene()
    further = scene.publish("further", 20, named("further"))
    scene.device.losses = {scene.ids[7]: earlier_losses, further[0]: 1}
    scene.start()
    scene.run(1.25 * earlier_losses)

    scene.join(named("further"))
    scene.run(KEEP_ALIVE)

    assert further[0] in scene.device.cache


@pytest.mark.parametrize(("size", "lost"), [(1, 1), (4, 4), (20, 10)])
def test_a_surplus_hides_no_lost_packet_of_a_further_room_and_repeats_no_other(size, lost):
    scene = Scene()
    further = scene.publish("further", size, named("further"))
    scene.device.keep("expired", 50, hops=HOPS_MAX)
    scene.restart(keeps_cache=True)
    scene.start().run(KEEP_ALIVE + 3)
    scene.device.losses = dict.fromkeys(further[:lost], 1)

    scene.join(named("further"))

    assert scene.run(5) == further + further[:lost]


def test_a_saved_cache_hides_no_room_that_is_lost_whole():
    scene = Scene(cached=2)
    scene.device.keep("expired", 50, hops=HOPS_MAX)
    scene.restart(keeps_cache=True)
    scene.world.advance(5)
    scene.device.losses = dict.fromkeys(scene.ids, 1)

    assert scene.start().run(5) == scene.ids * 2


def test_a_further_room_arrives_in_order_however_large_it_is():
    scene = settled()
    further = scene.miss("further", 400, named("further"))
    scene.run(1)

    scene.join(named("further"))

    assert scene.run(5) == further


def test_a_busy_room_does_not_postpone_the_repair_for_ever():
    scene = Scene()
    scene.device.losses[scene.ids[0]] = 1
    scene.start()

    for number in range(4):
        scene.publish(f"live {number}", 2)
        scene.run(1)

    assert scene.ids[0] in scene.device.cache


def test_a_packet_that_arrives_during_a_long_room_is_sent_once():
    scene = Scene(cached=50, sync_per_minute=30).start()
    scene.run(1)

    live = scene.publish("live", 1)

    assert scene.run(4 * KEEP_ALIVE).count(live[0]) == 1


def test_a_room_whose_job_gives_way_is_sent_later_although_the_count_shows_no_loss():
    scene = Scene(cached=50, sync_per_minute=30, sync_jobs=1)
    scene.device.keep("expired", 100, hops=HOPS_MAX)
    scene.restart(keeps_cache=True)
    scene.start().run(5)
    newcomer = scene.world.prove(Device(METERED, "203.0.114.1"))
    newcomer.subcluster = OTHER

    scene.world.send(newcomer, newcomer.join())
    for _ in range(6):
        scene.run(KEEP_ALIVE)
        scene.join()

    assert got(newcomer)
    assert set(scene.ids) <= set(scene.device.cache)


def test_two_long_rooms_do_not_keep_taking_one_job_from_each_other():
    scene = Scene(cached=50, sync_per_minute=30, sync_jobs=1)
    other = scene.world.prove(Device(METERED, "203.0.114.1"))
    scene.world.send(other, other.join())
    scene.world.advance(5)

    scene.start()
    keep_running(scene, 6)

    assert set(scene.device.ids) == set(scene.ids)


@pytest.mark.parametrize("kind", KINDS)
def test_a_surplus_hides_no_lost_packet_of_a_member_that_returns(kind):
    scene = Scene(kind)
    scene.device.keep("cached", 20)
    scene.device.keep("expired", 50, hops=HOPS_MAX)
    away = scene.publish("away", 5)
    scene.restart(keeps_cache=True)
    scene.device.losses[away[0]] = 1
    scene.world.advance(5)

    assert scene.start().run(KEEP_ALIVE) == away + away[:1]


@pytest.mark.parametrize("in_flight", [1, 2, 20])
def test_packets_in_flight_hide_no_surplus(in_flight):
    scene = Scene()
    scene.device.keep("expired", 2, hops=HOPS_MAX)
    scene.restart(keeps_cache=True)
    scene.world.advance(5)
    scene.device.losses[scene.ids[-1]] = 1
    pong = scene.device.pong

    def pong_before_packets(ping):
        scene.publish(f"live {scene.world.mono_us}", in_flight)
        return pong(ping)

    scene.start().device.pong = pong_before_packets
    scene.run(KEEP_ALIVE)

    assert scene.ids[-1] in scene.device.cache


def test_a_heartbeat_during_a_long_room_does_not_start_it_again():
    scene = Scene(cached=50, sync_per_minute=30).start()

    assert scene.run(4 * KEEP_ALIVE) == scene.ids


def test_a_room_that_finds_no_free_job_comes_after_the_next_pong():
    scene = Scene(sync_jobs=1)
    scene.publish("long", 400, named("long"))
    other = scene.world.prove(Device(METERED, "203.0.114.1"))
    other.subcluster = named("long")
    scene.world.send(other, other.join())
    other.alive = False
    scene.start()

    assert scene.run(0.5) == []
    assert scene.run(KEEP_ALIVE + 1) == scene.ids


@pytest.mark.parametrize("after_s", [0, 0.25])
def test_an_empty_summary_after_the_join_brings_no_second_copy(after_s):
    scene = Scene().start()
    packets = scene.run(after_s)

    scene.send(scene.device.summary([]))

    assert packets + scene.run(5) == scene.ids


@pytest.mark.parametrize("has_summary", [False, True])
def test_a_restart_at_the_same_endpoint_brings_the_room_again(has_summary):
    scene = settled()
    scene.device.cache = {}

    device = scene.device
    scene.send(device.summary([]) if has_summary else device.connection_ping(cacheSize=0))

    assert scene.run(2) == scene.ids


def test_a_restart_at_the_same_endpoint_brings_a_room_that_fills_a_cache():
    scene = Scene(cached=FULL - 500, cache_max_bytes=8_000_000, sync_per_minute=0)
    scene.start().run(KEEP_ALIVE + 3)
    scene.device.cache = {}

    scene.send(scene.device.connection_ping(cacheSize=0))
    scene.run(KEEP_ALIVE)

    assert set(scene.device.ids) == set(scene.ids)


@pytest.mark.parametrize(
    ("reader", "separate_rooms"), [({"traits": 0}, True), ({}, False)], ids=["ours", "plain"]
)
def test_our_early_client_and_a_peer_that_meets_strangers_still_get_a_comparison(
    reader, separate_rooms
):
    scene = Scene(separate_rooms=separate_rooms)
    scene.device = Reader("198.51.100.1", subcluster=SUB, **reader)

    scene.start().world.advance(0.5)

    assert got(scene.device) == scene.ids
    assert below(scene.device.received).count(ROOT) == 1


# --- lost packets


@pytest.mark.parametrize("kind", KINDS)
def test_a_packet_whose_repair_is_lost_too_is_asked_about_once_more(kind):
    scene = settled(kind)
    (lost,) = scene.miss("lost", 1)
    scene.device.losses[lost] = 1

    assert scene.run(4 * KEEP_ALIVE) == [lost, lost]
    assert scene.invited == []


def test_a_packet_that_a_member_never_keeps_is_sent_only_six_times():
    scene = settled()
    (lost,) = scene.miss("lost", 1)
    scene.device.losses[lost] = 100

    assert scene.run(10 * KEEP_ALIVE) == [lost] * LOSSY_ROUNDS


@pytest.mark.parametrize("kind", KINDS)
def test_a_lost_repair_brings_further_rounds_for_a_packet_whose_questions_were_all_lost(kind):
    scene = settled(kind)
    unasked, lost = scene.miss("lost", 2)
    scene.device.lost_summaries[unasked] = LOSSY_ROUNDS - 1
    scene.device.losses[lost] = 1

    assert scene.run(10 * KEEP_ALIVE) == [lost, lost, unasked]


def test_a_repair_in_the_first_round_brings_no_further_rounds():
    scene = settled()
    (lost,) = scene.miss("lost", 1)

    assert scene.run(10 * KEEP_ALIVE) == [lost]
    assert scene.asked == [lost.hex()[:8]] * ROUNDS


@pytest.mark.parametrize("others", [0, 100])
@pytest.mark.parametrize(("summaries", "copies"), [(2, 0), (0, 2), (1, 1)])
def test_a_packet_arrives_although_summaries_and_copies_are_lost(others, summaries, copies):
    scene = settled()
    (lost,) = scene.miss("lost", 1)
    scene.publish("live", others)
    scene.device.lost_summaries[lost] = summaries
    scene.device.losses[lost] = copies

    scene.run(3 * KEEP_ALIVE)

    assert lost in scene.device.cache


@pytest.mark.parametrize("sends_summary", [False, True])
@pytest.mark.parametrize(("cached", "kept"), [(100, 90), (100, 70), (3, 0), (1, 0)])
def test_a_restart_from_an_older_saved_state_brings_the_rest(cached, kept, sends_summary):
    scene = settled(cached=cached)
    keep_running(scene, 12)
    scene.device.cache = dict(list(scene.device.cache.items())[:kept])

    scene.send(scene.device.connection_ping(cacheSize=kept))
    scene.join()
    if sends_summary:
        scene.send(scene.device.summary(scene.device.ids))
    scene.run(10)

    assert set(scene.device.ids) == set(scene.ids)


@pytest.mark.parametrize(("per_second", "lost"), [(1, 1), (20, 1), (60, 100), (100, 150)])
def test_live_packets_neither_hide_nor_postpone_what_a_new_member_has_lost(per_second, lost):
    scene = Scene(cached=300)
    scene.device.losses = dict.fromkeys(scene.ids[:lost], 1)
    scene.start()

    for second in range(10):
        scene.publish(f"live {second}", per_second)
        scene.run(1)

    assert set(scene.ids) <= set(scene.device.ids)


def test_many_packets_that_have_arrived_are_not_sent_again():
    scene = settled()
    live = scene.publish("live", 100)

    assert scene.run(5 * KEEP_ALIVE) == live
    assert scene.asked == [each.hex()[:8] for each in live] * ROUNDS


def await_questions(scene):
    while not scene.asked:
        scene.run(0.25)


@pytest.mark.parametrize(
    ("limits", "others"),
    [
        ({"sync_summaries_per_minute": 60}, 100),
        ({"deferred_joins": 1}, 100),
    ],
)
def test_a_limit_only_delays_the_questions(limits, others):
    scene = settled(**limits)
    (lost,) = scene.miss("lost", 1)
    scene.publish("live", others)

    keep_running(scene, 6)

    assert lost in scene.device.cache


def test_the_questions_stop_when_the_proof_of_the_address_lapses():
    scene = settled(cached=0, sync_summaries_per_minute=60)
    scene.publish("live", 600)
    await_questions(scene)
    scene.device.alive = False

    keep_running(scene, 1)
    assert scene.asked
    keep_running(scene, 4)
    assert scene.asked == []


@pytest.mark.parametrize("has_evicted", [False, True])
def test_slow_questions_do_not_delay_the_room_of_a_member_that_restarts(has_evicted):
    scene = settled(sync_summaries_per_minute=60)
    if has_evicted:
        del scene.device.cache[scene.ids[0]]
        keep_running(scene, 1)
    scene.publish("live", 200)
    keep_running(scene, 1)
    scene.device.cache = {}

    scene.send(scene.device.connection_ping(cacheSize=0))

    assert set(scene.ids) <= set(scene.run(3))


@pytest.mark.parametrize("has_summary", [False, True])
def test_questions_hide_no_restart_of_a_member_that_has_evicted_packets(has_summary):
    scene = settled()
    del scene.device.cache[scene.ids[0]]
    keep_running(scene, 1)
    scene.publish("live", 350)
    await_questions(scene)
    scene.device.cache = {}

    device = scene.device
    scene.send(device.summary([]) if has_summary else device.connection_ping(cacheSize=0))
    keep_running(scene, 4)

    assert set(scene.ids) <= set(scene.device.cache)


def test_a_connection_ping_in_a_busy_room_brings_only_the_lacking_packet():
    scene = settled()
    lost = scene.miss("lost", 1)
    scene.publish("live", 700)
    scene.run(2)

    scene.send(scene.device.connection_ping(cacheSize=720))

    assert scene.run(KEEP_ALIVE) == lost


def test_a_plain_peer_is_never_asked_about_the_time_in_which_its_cache_was_full():
    scene = settled(PLAIN)
    scene.miss("lost", 1)
    await_questions(scene)
    filling = dict.fromkeys(named(str(number)) for number in range(FULL))
    scene.device.cache |= filling
    scene.run(3)
    scene.miss("delivered and dropped", 5)
    keep_running(scene, 2)

    for each in list(filling)[:300]:
        del scene.device.cache[each]

    assert scene.run(2 * KEEP_ALIVE) == []


def test_expiry_and_a_packet_that_is_always_lost_bring_no_other_packet_again():
    scene = settled(cached=100)
    (lost,) = scene.miss("lost", 1)
    scene.device.losses[lost] = 100
    live = scene.publish("live", 100)
    for each in scene.ids:
        del scene.device.cache[each]

    assert scene.run(3 * KEEP_ALIVE) == live + [lost] * ROUNDS


def test_a_busy_room_hides_no_packet_of_a_quiet_one():
    scene = Scene(cache_max_bytes=600_000).start()
    scene.join(OTHER)
    scene.run(KEEP_ALIVE + 3)
    (lost,) = scene.miss("lost", 1)
    scene.miss("busy", 1800, OTHER)

    for second in range(0, 200, 5):
        scene.publish(f"more {second}", 160, OTHER)
        scene.world.advance(5)
        scene.join(SUB)
        scene.join(OTHER)

    assert lost.hex()[:8] in below(scene.device.received)


def test_a_gap_is_filled_although_its_job_gives_way_at_each_heartbeat():
    scene = settled(sync_per_minute=120, sync_jobs=1)
    missed = scene.miss("lost", 400)

    for number in range(16):
        keep_running(scene, 1)
        newcomer = scene.world.prove(Device(METERED, f"203.0.{114 + number}.1"))
        newcomer.subcluster = OTHER
        scene.world.send(newcomer, newcomer.join())
    keep_running(scene, 4)

    assert set(missed) <= set(scene.device.cache)


def test_a_member_that_leaves_during_the_questions_gets_no_more_and_is_served_again():
    scene = settled(sync_summaries_per_minute=60)
    scene.publish("live", 400)
    await_questions(scene)
    scene.leave(150)
    before = scene.world.count("sync_summaries")
    scene.leave(10)
    assert scene.world.count("sync_summaries") == before

    scene.world.node.set_limits(replicated_per_minute=0)
    scene.start().run(KEEP_ALIVE + 3)
    (lost,) = scene.miss("lost", 1)
    keep_running(scene, 2)

    assert lost in scene.device.cache


@pytest.mark.parametrize("lost", [1, 50, 100])
def test_a_gap_among_many_packets_brings_only_the_lost_ones_again(lost):
    scene = settled()
    live = scene.publish("live", 100)
    scene.device.losses = dict.fromkeys(live[:lost], 1)

    packets = scene.run(KEEP_ALIVE + 3)

    assert sorted(packets) == sorted(live + live[:lost])


def talk(scene, seconds, per_step):
    """Returns the IDs of the new packets, and how many packets the node has sent from its cache."""
    ids, before = [], scene.world.count("sync_packets")
    for step in range(4 * seconds):
        ids += scene.publish(f"{scene.world.mono_us}", per_step)
        scene.run(0.25)
        if step % 120 == 0:
            scene.join()
    return ids, scene.world.count("sync_packets") - before


@pytest.mark.parametrize("phase_us", [0, 500_000, 800_000])
def test_the_packets_of_a_pongs_own_second_neither_hide_a_gap_nor_feign_one(phase_us):
    scene = settled(mono_us=1_000_000_000 + phase_us)
    assert talk(scene, 65, 1)[1] == 0
    (lost,) = scene.miss("lost", 1)

    talk(scene, 35, 1)

    assert lost in scene.device.cache


def test_a_packet_that_is_always_lost_does_not_keep_a_busy_room_coming():
    scene = settled(mono_us=1_000_800_000)
    talk(scene, 35, 1)
    (lost,) = scene.miss("lost", 1)
    scene.device.losses[lost] = 100
    talk(scene, 185, 1)

    assert talk(scene, 65, 1)[1] == 0


def test_an_eviction_in_a_busy_room_brings_no_packet_again():
    scene = settled(cached=300, mono_us=1_000_800_000)
    talk(scene, 65, 1)
    for each in scene.ids[:150]:
        del scene.device.cache[each]

    assert talk(scene, 95, 1)[1] == 0


def test_direct_copies_that_come_first_bring_no_packet_again():
    scene = settled()
    early = scene.device.keep("direct", 5)
    keep_running(scene, 1)

    for each in early:
        scene.send(scene.device.cache[each])
    live = scene.publish("live", 100)

    assert scene.run(3 * KEEP_ALIVE) == live


def test_a_lost_repair_is_repeated_although_own_events_hide_it_in_the_count():
    scene = settled()
    (lost,) = scene.miss("lost", 1)
    scene.device.losses[lost] = 2
    scene.device.keep("not sent yet", 5)
    scene.publish("live", 35)

    scene.run(ROUNDS * KEEP_ALIVE)

    assert lost in scene.device.cache


def test_the_events_of_a_plain_peer_hide_no_gap():
    scene = settled(PLAIN)
    missed = scene.miss("missed", 5)
    scene.device.keep("emitted in the outage", 8)
    scene.publish("live", 35)

    scene.run(KEEP_ALIVE + 3)

    assert set(missed) <= set(scene.device.cache)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("own", [5, 8])
def test_own_events_that_reach_the_node_later_hide_no_gap(kind, own):
    scene = settled(kind)
    missed = scene.miss("missed", 5)
    emitted = scene.device.keep("emitted in the outage", own)
    scene.publish("live", 35)
    scene.run(KEEP_ALIVE)

    for each in emitted:
        scene.send(scene.device.cache[each])
    scene.run(2 * KEEP_ALIVE)

    assert set(missed) <= set(scene.device.cache)


def keep_running(scene, heartbeats):
    for _ in range(heartbeats):
        scene.run(KEEP_ALIVE)
        scene.join()


@pytest.mark.parametrize("has_newcomer", [False, True])
def test_a_second_gap_is_filled_although_the_first_is_still_being_sent(has_newcomer):
    scene = settled(sync_per_minute=120, sync_jobs=1)
    missed = scene.miss("first", 200)
    keep_running(scene, 1)
    missed += scene.miss("second", 50)
    keep_running(scene, 1)
    if has_newcomer:
        newcomer = scene.world.prove(Device(METERED, "203.0.114.1"))
        newcomer.subcluster = OTHER
        scene.world.send(newcomer, newcomer.join())

    keep_running(scene, 14)

    assert set(missed) <= set(scene.device.cache)


@pytest.mark.parametrize("age_s", [0, 400])
def test_a_gap_at_each_heartbeat_does_not_hold_back_the_whole_room(age_s):
    scene = Scene(cached=1000, cache_max_bytes=4_000_000)
    scene.device.keep("cached", 900)
    scene.leave(age_s)
    scene.start().send(scene.device.summary(scene.device.ids))

    for number in range(10):
        scene.miss(f"lost {number}", 1)
        scene.publish(f"live {number}", 40)
        keep_running(scene, 1)

    assert set(scene.ids) <= set(scene.device.cache)


@pytest.mark.parametrize(("busy", "heartbeats"), [(0, 0), (35, 11)])
def test_an_own_event_brings_nothing_again_without_a_recent_busy_heartbeat(busy, heartbeats):
    scene = settled()
    scene.publish("live", busy)
    keep_running(scene, heartbeats)
    (own,) = scene.device.keep("own", 1)
    keep_running(scene, 1)

    scene.send(scene.device.cache[own])

    assert scene.run(3 * KEEP_ALIVE) == []


def test_a_gap_is_filled_although_its_room_waits_for_a_busy_one():
    scene = Scene(cache_max_bytes=4_000_000).start()
    scene.join(OTHER)
    scene.run(KEEP_ALIVE + 3)
    missed = scene.miss("quiet", 50, OTHER) + scene.miss("busy", 800)

    for _ in range(8):
        scene.run(KEEP_ALIVE)
        scene.join(SUB)
        scene.join(OTHER)

    assert set(missed) <= set(scene.device.cache)


def test_a_gap_is_filled_although_the_member_has_just_evicted_packets():
    scene = settled(cached=200)
    scene.device.cache = {each: scene.device.cache[each] for each in scene.ids[25:]}
    live = scene.miss("live", 100)

    packets = scene.run(3 * KEEP_ALIVE)

    assert set(packets) == set(live)
    assert packets.count(live[0]) == 1


def test_packets_that_another_member_uploads_are_not_sent_a_second_time():
    scene = Scene()
    scene.device.keep("old", 100)
    scene.publish("old", 100)
    scene.start().run(KEEP_ALIVE + 3)
    uploaded = scene.device.keep("older", 100)
    scene.device.cache = {each: scene.device.cache[each] for each in scene.device.ids[100:]}

    scene.publish("older", 100)

    assert scene.run(3 * KEEP_ALIVE) == uploaded


@pytest.mark.parametrize("kind", [PLAIN, METERED])
def test_a_peer_with_a_full_cache_is_not_asked(kind):
    scene = settled(kind, cache_ttl=KEEP_ALIVE + 10)
    scene.device.cache |= dict.fromkeys(named(str(number)) for number in range(FULL))
    scene.miss("lost", 1)

    assert scene.run(KEEP_ALIVE) == []


# --- outages


@pytest.mark.parametrize("kind", KINDS)
def test_a_root_summary_brings_what_the_peer_has_missed_in_its_own_rooms(kind):
    scene = settled(kind)
    scene.run(200)
    scene.join()
    scene.run(100)
    recent = scene.miss("recent", 5)
    scene.miss("foreign", 5, OTHER)
    scene.run(1)

    scene.send(scene.device.summary(scene.device.ids))

    assert scene.run(5) == recent


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("outage_s", range(80, 170, 10))
def test_an_outage_of_any_length_is_repaired_without_a_root_summary(kind, outage_s):
    scene = settled(kind)
    scene.join()
    missed = scene.miss("missed", 3)
    scene.leave(outage_s)

    scene.world.send(scene.device, scene.device.ping(natType=31), follow=True)
    scene.join()
    scene.run(KEEP_ALIVE + 3)

    assert set(missed) <= set(scene.device.cache)


def test_a_full_plain_peer_gets_nothing_again_after_its_proof_has_lapsed():
    scene = settled(PLAIN)
    scene.device.cache |= dict.fromkeys(named(str(number)) for number in range(FULL))
    scene.join()
    scene.leave(100)

    scene.world.send(scene.device, scene.device.ping(natType=31), follow=True)

    assert scene.run(KEEP_ALIVE) == []


def test_packets_that_a_pong_has_just_repaired_do_not_bring_the_whole_room():
    scene = settled()
    lost = scene.miss("lost", 3)

    scene.send(scene.device.connection_ping(cacheSize=20))

    assert sorted(scene.run(2 * KEEP_ALIVE)) == sorted(lost)


def test_a_shorter_summary_gets_no_answer():
    scene = settled()

    sent = scene.send(scene.device.summary([], scene.ids[0].hex()[:7]))

    assert only(sent, codec.SYNC, codec.PUBLISH) == scene.run(5) == []
    assert scene.pings == 0


def test_a_summary_of_a_packet_of_another_room_does_not_bring_it():
    scene = settled()
    (foreign,) = scene.miss("foreign", 1, OTHER)

    scene.send(scene.device.summary([], foreign.hex()[:8]))

    assert scene.run(5) == []


@pytest.mark.parametrize("kind", KINDS)
def test_a_member_that_starts_from_a_saved_state_gets_only_what_it_lacks(kind):
    scene = Scene(kind, cached=600)
    further = scene.publish("further", 300, named("further"))
    scene.device.keep("cached", 590)
    scene.device.keep("further", 290, subcluster_id=named("further"))
    scene.leave(400)

    scene.start().join(named("further"))

    assert scene.run(5) == scene.ids[-10:] + further[-10:]
