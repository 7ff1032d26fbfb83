"""Our clients are as calm with full caches as in their first minutes, and lose nothing."""

import pytest

from tests.sim.aging import Talk

# The node holds 375 events, or eight minutes. A client holds half an hour of its room.
SMALL = {"rooms": 4, "members": 4, "every_s": 5, "node_bytes": 300_000, "client_bytes": 300_000}
AGE_S = 6000
FRESH = 300  # events


def aged(**settings):
    talk = Talk(**SMALL | settings)
    talk.run(AGE_S)
    return talk


def assert_each_event_came_once(talk):
    talk.settle()
    assert (talk.count_repeats(), talk.count_losses(), talk.outbox) == (0, 0, {})


def count_old_arrivals(talk, seconds):
    """The packets that the node caches beyond the new events."""
    before = talk.count("cache_inserted") - len(talk.published)
    talk.run(seconds)
    return talk.count("cache_inserted") - len(talk.published) - before


def holds_the_fresh_events(talk):
    return talk.held() >= set(list(talk.published)[-FRESH:])


@pytest.mark.parametrize(
    "settings",
    [
        pytest.param({}, id="eviction"),
        pytest.param({"node_bytes": 4_000_000, "cache_ttl": 600}, id="expiry"),
        pytest.param({"client_bytes": 60_000}, id="small clients", marks=pytest.mark.full),
        pytest.param({"loss": 0.02}, id="loss", marks=pytest.mark.full),
        pytest.param({"members": 2}, id="pairs", marks=pytest.mark.full),
    ],
)
def test_full_caches_add_no_traffic(settings):
    talk = Talk(**SMALL | settings)
    talk.run(120)
    young = talk.run(180)

    talk.run(AGE_S)

    assert talk.run(600) <= 1.25 * young
    assert_each_event_came_once(talk)


@pytest.mark.parametrize("seed", [1, *(pytest.param(n, marks=pytest.mark.long) for n in (2, 3, 4))])
def test_a_restarted_node_keeps_its_fresh_events(seed):
    talk = aged(seed=seed)

    talk.restart()

    # The two identities still exchange the few packets that only one of them has evicted.
    assert count_old_arrivals(talk, 240) <= FRESH // 10
    assert holds_the_fresh_events(talk)
    assert_each_event_came_once(talk)


@pytest.mark.full
def test_a_rebooted_node_gets_the_events_of_a_quiet_room_back_although_it_is_full_again():
    talk = aged()
    late = talk.rooms.pop()
    talk.run(600)
    talk.rooms.append(late)
    talk.cut_off(late)
    talk.reboot()
    talk.settle(300)

    talk.internet.world.lift_restrictions()
    talk.settle(120)

    assert {talk.published[each] for each in talk.held()} >= set(late)
    assert_each_event_came_once(talk)


@pytest.mark.full
@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_full_node_gets_the_events_that_members_confirmed_in_an_outage(is_restarted):
    """The outage lasts longer than the node keeps an event."""
    talk = aged()
    room = talk.rooms[0]
    talk.cut_off(room)
    first = len(talk.published)
    talk.run(300)
    outage = {each for each in list(talk.published)[first:] if talk.published[each] in room}
    talk.rooms.remove(room)
    talk.run(900)
    talk.rooms.append(room)
    talk.settle(20)
    assert talk.outbox == {}
    assert not outage & talk.held()

    if is_restarted:
        talk.restart()
    talk.internet.world.lift_restrictions()
    talk.settle(120)

    assert outage <= talk.held()
    assert talk.held() >= set(list(talk.published)[-FRESH // 2 :])
    assert_each_event_came_once(talk)


def test_events_that_a_lone_client_has_evicted_in_an_outage_still_arrive():
    talk = Talk(rooms=1, members=2, every_s=5, node_bytes=300_000, client_bytes=16_384)
    author, reader = talk.members
    talk.internet.restrict(author.host, [reader.host, *talk.internet.nodes])
    talk.run(600)
    assert author.count("cache_ejected") > 0

    talk.internet.world.lift_restrictions()

    assert_each_event_came_once(talk)


@pytest.mark.long
@pytest.mark.parametrize(("rooms", "every_s"), [(3, 1), (4, 10)], ids=["eviction", "expiry"])
def test_a_day_with_the_default_sizes(rooms, every_s):
    talk = Talk(rooms, 4, every_s, node_bytes=16_000_000, client_bytes=16_000_000, loss=0.01)
    talk.run(300)
    young = talk.run(600)

    for mishap in (talk.restart, talk.reboot):
        talk.run(8 * 3600 - 600)
        assert talk.run(600) <= 1.25 * young
        mishap()
    talk.run(8 * 3600 - 600)

    assert talk.run(600) <= 1.25 * young
    assert holds_the_fresh_events(talk)
    assert_each_event_came_once(talk)
