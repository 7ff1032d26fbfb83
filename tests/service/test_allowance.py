"""The share of the monthly quota that each network, and all together, can use for files."""

import time
import tracemalloc

import pytest

from srpnode.service.allowance import MONTH_S, REMEMBERED_MAX, Allowance

QUOTA_BYTES = 10**9
HEAVY = [bytes([192, 0, i]) for i in range(8)]


@pytest.fixture
def allowance():
    """Each heavy network has used up its share."""
    allowance = Allowance()
    for network in HEAVY:
        while allowance.take(network, 100_000, QUOTA_BYTES):
            pass
    return allowance


def visit(allowance, count):
    """Returns how many of `count` new networks get a small file."""
    return sum(allowance.take(i.to_bytes(6), 100, QUOTA_BYTES) for i in range(count))


def test_no_network_is_refused_for_the_downloads_of_another(allowance):
    assert visit(allowance, 10 * REMEMBERED_MAX) == 10 * REMEMBERED_MAX


def test_a_crowd_of_visitors_gains_a_refused_network_nothing(allowance):
    visit(allowance, 10 * REMEMBERED_MAX)

    assert not any(allowance.take(network, 100, QUOTA_BYTES) for network in HEAVY)


def test_a_crowd_of_visitors_takes_little_memory(allowance):
    tracemalloc.start()
    try:
        visit(allowance, 10 * REMEMBERED_MAX)
        held_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()

    assert held_bytes < 1_000_000


def test_a_refused_network_is_served_again_a_day_later(allowance, monkeypatch):
    later_s = time.monotonic() + MONTH_S / 31
    monkeypatch.setattr(time, "monotonic", lambda: later_s)

    assert allowance.take(HEAVY[0], 100_000, QUOTA_BYTES)


def test_all_networks_together_get_a_tenth_of_the_quota_for_files(monkeypatch):
    allowance, taken = Allowance(), 0
    for hour in range(31 * 24):
        monkeypatch.setattr(time, "monotonic", lambda hour=hour: 3600 * hour)
        taken += sum(allowance.take(bytes([i]), 1, 100_000) for i in range(200))
    assert taken == pytest.approx(10_000, rel=0.01)
