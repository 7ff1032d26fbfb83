"""The node's default limits serve many Socket users in three rooms each."""

import pytest

from srpnode.config.schema import Limits
from srpnode.daemon.health.reached_limits import SETTINGS
from tests.support.core.socket_users import Users


def list_reached(users):
    return sorted(users.count().keys() & SETTINGS.keys())


@pytest.mark.full
def test_users_who_arrive_as_fast_as_10_000_after_a_reboot_reach_no_limit():
    users = Users(1000, separate_rooms=True)

    users.arrive(users.users, within_s=3)
    users.run(10)

    assert users.count()["deferred"] > 20_000
    assert list_reached(users) == []


def test_30_seconds_after_a_reboot_the_node_relays_the_events_of_all_rooms_at_once():
    users = Users(40, separate_rooms=True)
    users.arrive(users.users, within_s=30)
    users.run(31)

    users.restart_node()
    users.run(30.2)
    users.emitted.clear()
    lost = 0
    for _ in range(25):
        users.run(0.9)
        emitted, users.emitted = users.emitted, []
        users.run(0.1)
        lost += users.count_lost(emitted)

    assert lost == 0
    assert list_reached(users) == []


def test_a_full_cache_invites_only_newcomers_and_takes_no_event_twice():
    users = Users(60, separate_rooms=True, cache_max_bytes=65_536)
    users.arrive(users.users[:40], within_s=10)
    users.run(150)
    before = users.count()

    users.arrive(users.users[40:], within_s=10)
    users.run(90)

    during = users.count() - before
    assert during["cache_ejected"] > 100
    assert during["syncs_started"] <= 3 * 2 * 20  # three rounds of each identity for a newcomer
    assert users.count()["cache_inserted"] <= 2 * len(users.events)


def test_users_that_fill_the_tables_like_10_000_get_few_further_introductions():
    def count_introductions(**limits):
        users = Users(156, separate_rooms=True, **limits)
        users.arrive(users.users, within_s=30)
        users.run(60)
        before = users.count()
        users.run(60)
        return (users.count() - before)["introductions"]

    crowded = count_introductions(gate_entries=Limits().gate_entries // 64)

    assert crowded < 1.12 * count_introductions()


def measure_output(users, seconds):
    users.totals.clear()
    users.run(seconds)
    return users.totals["bytes out"]


@pytest.mark.long
@pytest.mark.parametrize("keeps_cache", [True, False], ids=["restart", "reboot"])
@pytest.mark.parametrize("module", [True, False], ids=["module", "plain"])
def test_the_output_for_1000_aged_users_is_normal_three_minutes_after_a_start(module, keeps_cache):
    users = Users(1000, aged_hours=12, module=module, separate_rooms=not module)
    users.arrive(users.users, within_s=30)
    users.run(160 if module else 90)  # the module joins for two minutes
    normal = measure_output(users, 60)

    users.restart_node(keeps_cache=keeps_cache, keeps_peers=True)
    users.run(180)

    # The paced refill of an empty cache adds a third to the little that the module needs.
    assert measure_output(users, 60) < (1.5 if module and not keeps_cache else 1.25) * normal
