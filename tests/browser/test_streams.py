"""Byte streams between Chromium and Firefox, behind kernel NATs on a realistic link."""

import re
from functools import partial
from pathlib import Path

import pytest

from tests.browser.recovery import ask, move, start
from tests.support.base.waiting import eventually
from tests.support.clients.internet import SUBCLUSTER, Internet
from tests.support.lab.fixtures import laboratory
from tests.support.lab.link import REALISTIC

pytestmark = pytest.mark.full

__all__ = ["laboratory"]

MANUAL = Path(__file__).parents[2] / "docs/guide/streams.md"


def act(page, action, to=None, **options):
    peer_id = to and to.peer_id
    return ask(page, "streaming", subcluster=SUBCLUSTER, action=action, to=peer_id, **options)


def holds_native_stream(page, other):
    before = act(page, "nativeCount")
    act(page, "hold", other)
    return act(page, "nativeCount") > before


def test_streams_between_pages_complete_or_fail_with_a_typed_error(laboratory):
    with Internet(link=REALISTIC.half()) as internet:
        chromium, firefox = (
            start(internet, kind, internet.home(kind).namespace) for kind in ("chromium", "firefox")
        )
        for page, other in ((chromium, firefox), (firefox, chromium)):
            page.wait_join(other)
            act(other, "serve")
            assert act(page, "echo", other, sizes=[0, 1, 200_000]) == [True] * 3
            assert act(page, "failure", other, name="closed") == "StreamRefusedError"
            assert act(page, "failure", other, name="throws") == "StreamResetError"
            eventually(partial(holds_native_stream, page, other), "a native stream")

        server, client = re.findall(r"```js\n(.*?)```", MANUAL.read_text(), re.DOTALL)
        act(firefox, "example", source=server)
        assert act(chromium, "example", firefox, source=client) == ["HELLO"]

        move(internet.homes["chromium"])
        assert act(chromium, "echoHeld") is True
        assert act(firefox, "echoHeld") is True

        act(chromium, "hold", firefox)
        firefox.close()
        assert act(chromium, "failureOfHeld") == "StreamResetError"
        assert chromium.process.errors() == firefox.process.errors() == []
