"""A page with a peer outside, and the gateway's counters."""

from __future__ import annotations

import time
from collections.abc import Iterator

import pytest

from tests.support.base.waiting import DEADLINE_S
from tests.support.servers.gateway import Gateway, Outside, Page

SILENCE_S = 0.5


@pytest.fixture
def introduced(gateway: Gateway) -> Iterator[tuple[Page, Outside]]:
    """A page, and a peer outside that the node has introduced to it."""
    with Page(gateway.at) as page, Outside(("127.0.0.1", gateway.node.ports[0])) as outside:
        outside.join()
        page.join()
        page.await_intro()
        yield page, outside


def await_count(gateway: Gateway, name: str, least: int = 1) -> None:
    """Waits until the gateway has counted so many."""
    end_s = time.monotonic() + DEADLINE_S
    while gateway.count(name) < least:
        assert time.monotonic() < end_s, (name, gateway.count(name))
        time.sleep(0.05)
