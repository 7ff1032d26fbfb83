"""Programs get through days of random mishaps, in virtual time.

This runs a hundred new days with each version of the peer:

    SRPNODE_LONG=1 SRPNODE_SEED=$RANDOM SRPNODE_DAYS=100 pytest tests/socket/test_days.py -k new
"""

import os

import pytest

from tests.socket.days import draw_day, list_faults
from tests.support.base.replay import SEED

pytestmark = pytest.mark.full

NEW_DAYS = int(os.environ.get("SRPNODE_DAYS") or 10)
FIXED_DAYS = [2, 15, 100, 132, 133, 138, 508]


def assert_good_day(model, seed):
    day = draw_day(seed)

    faults = list(list_faults(day, day.play(model)))

    again = (
        f"SRPNODE_LONG=1 SRPNODE_SEED={seed} SRPNODE_DAYS=1 pytest tests/socket/test_days.py -k new"
    )
    assert not faults, "\n".join([*day.list_steps(), *faults, f"Repeat it with: {again}"])


@pytest.mark.parametrize("seed", FIXED_DAYS)
def test_programs_get_through_a_known_day(model, seed):
    assert_good_day(model, seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(SEED, SEED + NEW_DAYS))
def test_programs_get_through_a_new_day(model, seed):
    assert_good_day(model, seed)
