"""The whole core under random sequences; fuzz/core.py says what must hold after each step."""

from __future__ import annotations

import pytest

from fuzz import core, refill

pytestmark = pytest.mark.full

FIRST_SEEDS = (0, *(pytest.param(seed, marks=pytest.mark.long) for seed in (10, 20, 30)))
STEPS = 400


@pytest.mark.parametrize("first", FIRST_SEEDS)
def test_random_sequences_break_no_rule(first: int) -> None:
    """Fixed seeds; `python -m fuzz.core SEED 1000 2000` tries others."""
    for seed in range(first, first + 10):
        core.run(seed, STEPS)


@pytest.mark.long
def test_sequences_reach_everything() -> None:
    """They make the node do, and refuse, nearly all that it can."""
    total: dict[str, int] = {}
    for seed in range(110, 180):
        for name, value in core.run(seed, 400).items():
            total[name] = total.get(name, 0) + value
    # The sequences drive an open node; test_access.py covers the refusals of a private one.
    private = ("drop_token_", "drop_subject_peers", "drop_federation_secret")
    total = {name: value for name, value in total.items() if not name.startswith(private)}
    idle = {name for name, value in total.items() if value == 0}
    assert len(idle) < 0.25 * len(total), idle
    for name in core.TYPES:
        assert total[f"in_{name}"] > 20, name
    for name in (
        "validations",
        "introductions",
        "joins_relayed",
        "cache_ejected",
        "cache_expired",
        "sync_packets",
        "sync_pages",
        "unparked",
    ):
        assert total[name] > 0, name


def test_same_seed_same_run() -> None:
    """A failure can be run again: nothing but the seed decides."""
    assert core.run(7, 300) == core.run(7, 300)
    assert core.run(7, 300) != core.run(8, 300)


@pytest.mark.parametrize("first", FIRST_SEEDS)
def test_damaged_packets_between_servers_break_no_rule(first):
    for seed in range(first, first + 5):
        refill.run(seed)
