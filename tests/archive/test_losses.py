"""A room's reach ends at its own last loss, also after restarts."""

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
from tests.support.core.archived import DAY_S, HOUR_S
from tests.support.core.world import SUB


@pytest.fixture
def server():
    return start_server()


@with_each_mishap
def test_only_the_room_that_has_lost_packets_gets_the_notice(server, mishap):
    visit_s = server.now_s
    server.wait(DAY_S)
    server.publish()
    server.wait(DAY_S)
    flood(server)
    server.wait(HOUR_S)
    later_s = server.now_s

    mishap(server)

    assert [has_notice(server, at, NOISY) for at in (None, visit_s, later_s)] == [True, True, False]
    assert not any(has_notice(server, at, room) for at in (None, visit_s) for room in (SUB, EMPTY))


@with_each_mishap
@pytest.mark.parametrize("is_off", [False, True], ids=["running", "off"])
def test_the_end_of_the_week_is_a_loss_only_for_members_that_lack_the_packet(
    server, mishap, is_off
):
    before_s = server.now_s
    server.publish()
    server.wait(600)
    after_s = server.now_s
    reboot(server, 9 * DAY_S) if is_off else server.wait(9 * DAY_S)

    mishap(server)

    assert [has_notice(server, at) for at in (before_s, after_s, None)] == [True, False, False]
    assert not has_notice(server, before_s, EMPTY)


@with_each_mishap
@pytest.mark.parametrize("ttl_s", [60, DAY_S])
def test_the_end_of_an_own_ttl_is_no_loss(server, mishap, ttl_s):
    visit_s = server.now_s
    server.publish(ttl=1000 * ttl_s)
    server.wait(ttl_s + 600)

    mishap(server)

    assert (has_notice(server, visit_s), has_notice(server, None)) == (False, False)


@with_each_mishap
def test_an_evicted_packet_with_a_ttl_is_missed_until_its_deadline(server, mishap):
    visit_s = server.now_s
    flood(server, SUB, ttl=1000 * HOUR_S)

    mishap(server)

    assert has_notice(server, visit_s)
    server.wait(HOUR_S)
    assert not has_notice(server, visit_s)


def test_the_reach_that_the_operator_sees_survives_restarts(server):
    flood(server)
    server.wait(DAY_S)

    reboot(server, HOUR_S, is_killed=True)
    reboot(server, HOUR_S)

    assert server.archive.report().reach_s == DAY_S + 2 * HOUR_S
