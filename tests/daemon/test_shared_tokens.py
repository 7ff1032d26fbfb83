"""The warning before a token expires that many clients share."""

import math
import time

import pytest

from srpnode.daemon.health.shared_tokens import DAY_S, TOKENS_MAX, SharedTokens
from srpnode.history.serving.admission import Applicant, Grant, count_tokens

END_S = 1_800_000_000


@pytest.fixture
def observe(monkeypatch):
    shared = SharedTokens()

    def look(left_days, peers=(), at_history=()):
        monkeypatch.setattr(time, "time", lambda: END_S - left_days * DAY_S)
        shared.observe(peers, at_history)
        return [text for _, text in shared.conditions()]

    return look


def holders(count, expires_s=END_S):
    return count * [{"subject": "node:app", "expires": expires_s}, {}]


def test_the_warning_lasts_from_four_weeks_before_the_expiry_to_a_day_after_it(observe):
    warning = "many clients share the token of node:app, which {} on 2027-01-15 at 08:00 UTC"

    assert observe(365, holders(5)) == observe(29, holders(5)) == []
    assert observe(27, holders(5)) == observe(26.5, holders(1)) == [warning.format("expires")]
    assert observe(0.1, holders(5)) == [warning.format("expires")]
    assert observe(-0.5) == [warning.format("has expired")]
    assert observe(-1) == []


@pytest.mark.parametrize("days", [1 / 24, 0.5, 1, 2])
def test_a_short_token_causes_no_warning_even_if_all_share_it(observe, days):
    assert observe(days, holders(400)) == observe(days / 10, holders(400)) == []


def test_tokens_of_single_users_cause_no_warning(observe):
    users = [{"subject": f"node:user{number}", "expires": END_S} for number in range(100)]

    assert observe(10, 4 * users) == []


def test_clients_that_use_only_history_count_too(observe):
    def grant(claims, expires_s=math.inf):
        return Grant(Applicant("192.0.2.1", b"", claims, b"", b""), 0, expires_s)

    figures = count_tokens([*5 * [grant("app", END_S)], grant("old"), grant("")])

    assert figures == {"ignored_tokens": 1, "shared_tokens": [(END_S, 5)]}
    assert len(observe(10, at_history=figures["shared_tokens"])) == 1
    assert len(observe(10, holders(5), figures["shared_tokens"])) == 1


def test_only_the_tokens_that_expire_first_are_listed(observe):
    peers = [row for days in range(20) for row in holders(5, END_S + days * DAY_S)]

    warnings = observe(3, peers)

    assert (len(warnings), "2027-01-15" in warnings[0]) == (TOKENS_MAX, True)
