"""The check of the fault test objects to wrong histories."""

import pytest

from tests.history.linearizability import History


def call(member, kind, start_s, result=None, old=None, outcome="confirmed"):
    """The reports of a call that takes a second. A change makes the version `result`."""
    name = result if kind == "set" else f"{member} {start_s}"
    reports = [("started", [name, member, kind, 30, start_s])]
    if kind == "update":
        reports.append(("made", [name, result, old]))
    reports.append((outcome, [name, start_s + 1, result]))
    return [(event, ["one", *facts]) for event, facts in reports]


def worked(*taken):
    return [("worked", ["one", taken])]


def check(*calls):
    History([call("Ann", "set", 0, "a"), *calls]).check()


@pytest.mark.parametrize("kind", ["set", "update"])
def test_an_unknown_change_takes_effect_late_only_for_other_members(kind):
    unknown = call("Ann", kind, 2, "b", "a", "unknown")
    last = call("Cy", "get", 6, "b")

    check(unknown, call("Bob", "get", 4, "a"), last)
    with pytest.raises(AssertionError, match="overtaken the unknown"):
        check(unknown, call("Ann", "get", 4, "a"), last)


@pytest.mark.parametrize(
    ("first", "second", "complaint"),
    [
        (call("Ann", "update", 2, "b", "a"), call("Bob", "update", 2, "c", "a"), "lost update"),
        (call("Ann", "update", 2, "b", "a"), call("Bob", "get", 4, "a"), "stale"),
        (call("Ann", "set", 2, "b"), call("Bob", "get", 4, "a"), "stale"),
        (call("Ann", "get", 2, "a"), call("Bob", "get", 4, None), "stale"),
        (call("Ann", "set", 2, "b", outcome="refused"), call("Bob", "get", 4, "b"), "refused"),
        (worked(None, "wash"), worked(None, "wash"), "taken twice"),
    ],
)
def test_a_wrong_history_is_rejected(first, second, complaint):
    check(first)
    with pytest.raises(AssertionError, match=complaint):
        check(first, second)


def test_the_result_of_an_earlier_run_is_rejected():
    reports = call("Ann", "update", 2, "b", "a")
    reports.insert(2, ("made", ["one", "Ann 2", "c", "a"]))
    with pytest.raises(AssertionError, match="not its last run"):
        check(reports)
