"""Programs get through days and weeks of random mishaps, in virtual time.

This runs a hundred new ones of each kind (young, aged, week) with each version of the peer:

    SRPNODE_LONG=1 SRPNODE_SEED=$RANDOM SRPNODE_DAYS=100 pytest tests/socket/test_days.py -k new
"""

import os

import pytest

from tests.socket.cases import mark_long
from tests.socket.days import draw_aged_day, draw_day, list_faults
from tests.socket.weeks import draw_week, list_broken_promises
from tests.support.base.replay import SEED

pytestmark = pytest.mark.full

DRAW = {"young": draw_day, "aged": draw_aged_day, "week": draw_week}
NEW_DAYS = int(os.environ.get("SRPNODE_DAYS") or 10)

FIXED_DAYS = [2, *mark_long(15, 100, 132, 133, 138, 508)]
FIXED_AGED_DAYS = [2, *mark_long(3, 1059, 1092, 2046, 5053)]
FIXED_WEEKS = [
    pytest.param(34, marks=pytest.mark.wide),  # a full disk
    60,  # large photos, and a member that takes them on demand
    # Over seven days, with a stalled disk, and events that cross a link after six days' cut.
    pytest.param(17753, marks=pytest.mark.wide),
    # A small cache and a stalled disk; noise, a read-only disk and a newcomer; a cut link; a last
    # visit while the disk is read-only.
    *mark_long(2, 10, 30, 19, 25, 49, 1010),
]


def assert_good_day(model, kind, seed):
    day = DRAW[kind](seed)

    judge = list_broken_promises if kind == "week" else list_faults
    faults = list(judge(day, day.play(model)))

    settings = f"SRPNODE_LONG=1 SRPNODE_SEED={seed} SRPNODE_DAYS=1"
    again = f"{settings} pytest tests/socket/test_days.py -k 'new and {kind}'"
    assert not faults, "\n".join([*day.list_steps(), *faults, f"Repeat it with: {again}"])


@pytest.mark.parametrize("seed", FIXED_DAYS)
def test_programs_get_through_a_known_day(model, seed):
    assert_good_day(model, "young", seed)


@pytest.mark.wide
@pytest.mark.one_version
@pytest.mark.parametrize("seed", FIXED_AGED_DAYS)
def test_programs_get_through_a_known_aged_day(model, seed):
    assert_good_day(model, "aged", seed)


@pytest.mark.one_version
@pytest.mark.parametrize("seed", FIXED_WEEKS)
def test_the_promise_holds_in_a_known_week(model, seed):
    assert_good_day(model, "week", seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(SEED, SEED + NEW_DAYS))
@pytest.mark.parametrize("kind", DRAW)
def test_programs_get_through_a_new_day(model, kind, seed):
    assert_good_day(model, kind, seed)
