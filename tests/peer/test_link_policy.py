"""The traces of the link to history, which web/tests/link-policy.test.js checks on srpnode.js."""

import json
from pathlib import Path

import pytest

from srpnode import HistoryError
from srpnode.peer.delivery.log.connection import LimitError
from srpnode.peer.delivery.log.link import Link
from srpnode.peer.delivery.log.retries import find_pause_s

POLICY = json.loads((Path(__file__).parents[1] / "policy/link.json").read_text())
TRACES = {name: at for name, at in POLICY["traces"].items() if at.get("only") != "javascript"}


@pytest.mark.parametrize("trace", TRACES.values(), ids=TRACES)
def test_the_link_follows_the_shared_trace(trace):
    link = Link(trace.get("urls", ["a"]), trace.get("had_history"), lambda: trace.get("dice", 0))

    for step in trace["steps"]:
        now_s, text, *expected = step[:5]
        event, *url = text.split()
        link.handle(event, now_s, *url)
        for _ in range(step[5] - 1 if len(step) > 5 else 0):
            now_s = link.due_s
            link.handle(event, now_s, *url)

        found = [link.phase, link.history, round(link.due_s - now_s, 3)]
        assert found[: len(expected)] == expected, step


@pytest.mark.parametrize(("code", "retry_s", "size", "age_s", "pause_s"), POLICY["requests"])
def test_a_refused_request_has_the_shared_pause(code, retry_s, size, age_s, pause_s):
    error = (HistoryError if retry_s is None else LimitError)("no", code)
    error.retry_s = retry_s

    assert find_pause_s(error, size, age_s) == pytest.approx(pause_s)
