"""What a wrong wall clock costs, and what it must not cost."""

import pytest

from tests.archive.mishaps import (
    EMPTY,
    NOISY,
    flood,
    has_notice,
    reboot,
    start_server,
    with_each_mishap,
)
from tests.support.core.archived import DAY_S, HOUR_S, WEEK_S
from tests.support.core.walker import Walker, tags
from tests.support.core.world import START_MS, SUB


@pytest.fixture
def server():
    return start_server()


def reboot_with_clock(server, step_s, **options):
    reboot(server, 0, clock_step_s=step_s, **options)


def find_reach_s(server):
    """The age of the oldest visit after which a program gets no notice."""
    return server.now_s - Walker(server).request().reach_s


def test_packets_age_while_the_machine_is_off(server):
    old = server.publish()
    server.wait(2 * DAY_S)
    new = server.publish()
    server.publish(ttl=60_000)

    reboot(server, 4 * DAY_S)
    assert server.read() == tags(old + new)
    reboot(server, 2 * DAY_S)
    assert server.read() == tags(new)
    server.wait(DAY_S + 1)
    assert server.read() == []


# --- a step while the node runs ---


@with_each_mishap
@pytest.mark.parametrize("restarts", [False, True])
def test_no_step_of_the_clock_costs_a_packet_without_a_ttl(server, mishap, restarts):
    ids = server.publish()
    if restarts:
        reboot(server)

    server.step_clock(400 * DAY_S)
    mishap(server)

    assert server.read() == tags(ids)


@pytest.mark.parametrize("step_s", [-5 * HOUR_S, 3 * DAY_S])
def test_a_clock_that_is_set_ahead_or_a_few_hours_back_keeps_the_reach(server, step_s):
    server.step_clock(step_s)

    assert find_reach_s(server) == DAY_S


# --- a clock that is behind at the start, as without a battery ---


def test_a_clock_that_is_behind_loses_nothing_and_renews_nothing(server):
    ids = server.publish(ttl=600_000)

    reboot_with_clock(server, -400 * DAY_S)

    assert server.read() == tags(ids)
    server.wait(700)
    assert server.read() == []


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_clock_that_is_behind_brings_back_no_overdue_packet(server, is_killed):
    server.publish(ttl=60_000)
    server.wait(HOUR_S)

    reboot_with_clock(server, -DAY_S, is_killed=is_killed)

    assert server.read() == []


@with_each_mishap
@pytest.mark.parametrize("behind_s", [0, START_MS // 1000], ids=["its old time", "1970"])
def test_the_correction_of_the_clock_ends_only_the_ttls_that_have_passed(server, mishap, behind_s):
    server.publish(ttl=600_000)
    server.publish(ttl=7000 * HOUR_S)
    until_noon = server.publish(ttl=12_000 * HOUR_S)
    lasting = server.publish()
    reboot_with_clock(server, -behind_s)
    server.wait(5)
    new = server.publish(ttl=600_000)

    server.step_clock(behind_s + 10 * HOUR_S)
    assert server.read() == tags(until_noon + lasting + new)
    mishap(server)

    assert server.read() == tags(until_noon + lasting + new)
    server.wait(2 * HOUR_S)
    assert server.read() == tags(lasting)


@with_each_mishap
def test_a_boot_in_1970_causes_no_notice_once_the_clock_is_corrected(server, mishap):
    server.publish()
    flood(server)
    server.wait(HOUR_S)
    visit_s = server.now_s
    server.wait(9 * DAY_S)
    server.publish()
    behind_s = server.now_s - 30
    reboot_with_clock(server, -behind_s)
    server.wait(20)

    server.step_clock(behind_s + 60)
    mishap(server)

    assert not any(has_notice(server, at, room) for at in (None, visit_s) for room in (SUB, NOISY))
    assert server.archive.report().reach_s == WEEK_S


def test_a_boot_in_1970_does_not_renew_an_old_loss(server):
    server.archive.submit(lambda store: store.note_loss_anywhere(store.clock.now_s()))
    server.save()
    assert has_notice(server, None)
    server.wait(9 * DAY_S)
    behind_s = server.now_s - 30
    reboot_with_clock(server, -behind_s)

    server.step_clock(behind_s)

    assert not has_notice(server, None)


@pytest.mark.parametrize("is_killed", [False, True])
def test_boots_in_1970_without_a_correction_cost_no_packet(server, is_killed):
    ids = server.publish()
    right_s = server.now_s
    for _ in range(2):
        reboot_with_clock(server, 30 - server.now_s, is_killed=is_killed)
        server.wait(DAY_S)
        ids += server.publish()

    reboot_with_clock(server, right_s + 3 * DAY_S - server.now_s, is_killed=is_killed)

    assert server.read() == tags(ids)


def test_after_a_week_the_archive_follows_a_clock_that_has_stayed_behind(server):
    reboot_with_clock(server, -100 * DAY_S)
    server.wait(9 * DAY_S)
    server.publish(ttl=600_000)

    reboot(server, HOUR_S)

    assert server.read() == []


# --- a clock that is ahead at the start ---


@pytest.mark.parametrize("ahead_s", [7 * HOUR_S, 3 * DAY_S, 400 * DAY_S])
def test_a_clock_that_was_ahead_ends_the_reach_once_it_is_set_back(server, ahead_s):
    reboot_with_clock(server, ahead_s)

    server.step_clock(-ahead_s)

    assert find_reach_s(server) < 5
    reboot(server, HOUR_S, is_killed=True)
    assert find_reach_s(server) == pytest.approx(HOUR_S, abs=5)


@with_each_mishap
@pytest.mark.parametrize("is_off", [False, True], ids=["running", "off"])
def test_after_a_clock_that_was_ahead_a_first_visit_is_told_only_of_real_losses(
    server, mishap, is_off
):
    server.publish(room=NOISY)
    server.wait(5 * DAY_S)
    visit_s = server.now_s
    server.publish()
    reboot_with_clock(server, 3 * DAY_S)  # so one week ends two days early
    server.wait(60)

    reboot_with_clock(server, -3 * DAY_S) if is_off else server.step_clock(-3 * DAY_S)
    mishap(server)

    assert [has_notice(server, None, room) for room in (NOISY, SUB, EMPTY)] == [True, False, False]
    assert has_notice(server, visit_s)
