"""srpnode.js in real browsers, behind NATs of the kernel."""

from __future__ import annotations

import itertools
import sys
import time
from collections.abc import Iterator
from typing import Any

import pytest

from tests.browser.internet import (
    EVENT,
    SUBCLUSTER,
    Internet,
    Server,
    exchange,
    is_direct,
    settle,
    wait_direct,
)
from tests.interop.reference import Client, reference_command
from tests.interop.waiting import IS_LONG, eventually
from tests.lab.conftest import laboratory
from tests.lab.nat import NatKind

pytestmark = pytest.mark.full

__all__ = ["laboratory"]

BROWSERS = ("chromium", "firefox")
HOST = "192.168.1.2"  # the address of the first machine in each home
PAIRS = 6 if IS_LONG else 2  # of pages, one in each browser
LEAVE_S = 120 if IS_LONG else 10  # between two pages that leave


@pytest.fixture
def internet(laboratory: None) -> Iterator[Internet]:
    with Internet() as made:
        yield made


def wait_offline(peer: Client, error: str) -> None:
    """Waits until the page is told this reason. A busy machine may have another one before."""
    peer.wait("offline", lambda event: event["name"] == error)


def place(page: Client) -> Any:
    """Where the page stands on the ring, and its links. None: it has met nobody."""
    return page.process.request("place", client=page.name, subcluster=SUBCLUSTER)


def is_ring(pages: list[Client]) -> bool:
    """Whether each page has a link to the next one in the order of their positions."""
    places = [place(page) for page in pages]
    if None in places:
        return False
    places.sort(key=lambda place: place["position"])
    pairs = itertools.pairwise([*places, places[0]])
    return all(after["id"] in place["links"] for place, after in pairs)


@pytest.mark.parametrize("browser", BROWSERS)
def test_packets_and_seals_are_those_of_the_reference_peer(
    internet: Internet, browser: str
) -> None:
    result = internet.page(browser).request("vectors")
    assert result["failed"] == []
    assert result["passed"] > 800


def test_pages_go_on_without_their_server_and_meet_those_that_come_later(
    internet: Internet,
) -> None:
    """Half of them leave meanwhile, one after the other."""
    pages = [internet.member(browser) for browser in PAIRS * BROWSERS]
    eventually(lambda: is_ring(pages), "a ring of all pages")
    internet.server.kill()
    for program in internet.programs[:PAIRS]:
        end_s = time.monotonic() + LEAVE_S
        while time.monotonic() < end_s:
            exchange(pages, size=200)
            time.sleep(LEAVE_S / 6)
        program.close()
        pages.pop(0)
    internet.server.start()
    pages += [internet.member(browser) for browser in PAIRS // 2 * BROWSERS]
    began_s = time.monotonic()
    eventually(lambda: is_ring(pages), "one ring of old and new pages")
    print(f"one ring {time.monotonic() - began_s:.1f} s after the last page came")
    exchange(pages, size=200)


def test_pages_open_new_channels_without_any_server(internet: Internet) -> None:
    pages = [internet.member(browser) for browser in ("chromium", "firefox", "chromium")]
    wait_direct(pages)
    internet.server.kill()
    page, other = pages[:2]
    page.process.request("hangUp", client=page.name, to=other.peer_id)
    eventually(lambda: not is_direct(other, page), "the end of the channel")
    wait_direct(pages)
    exchange(pages)


def test_a_lying_member_ends_no_channel_and_no_call(internet: Internet) -> None:
    page, other, liar = pages = [internet.member(browser) for browser in (*BROWSERS, "chromium")]
    wait_direct(pages)
    eventually(lambda: is_ring(pages), "a ring of all pages")
    names = {"to": page.peer_id, "as": other.peer_id, "subcluster": SUBCLUSTER}
    liar.process.request("lie", client=liar.name, **names)
    for _ in range(30):
        assert is_direct(page, other)
        time.sleep(0.1)
    eventually(lambda: liar.peer_id in place(page)["links"], "a link without a channel")
    assert page.info()["counters"]["drop_signal"] > 0


def test_pages_at_two_servers_meet_peers_of_all_kinds(internet: Internet) -> None:
    site = internet.world.site("server", NatKind.NONE)
    other = Server(site.edge, site.address, known=internet.server)
    programs = [
        (internet.page("chromium"), internet.server),
        (internet.page("firefox"), other),
        (internet.terminal(reference_command()), internet.server),
        (internet.terminal([sys.executable, "-m", "tests.peer.driver"]), internet.server),
    ]
    try:
        for run in range(20 if IS_LONG else 1):
            peers = [
                Client(program, f"peer {run}", HOST, server.entries, cluster=f"cluster {run}")
                for program, server in programs
            ]
            exchange([settle(peer) for peer in peers])
    finally:
        other.close()


def test_a_page_that_refuses_direct_channels_stays_on_the_gateway(internet: Internet) -> None:
    hidden, other = internet.member("chromium", direct=False), internet.member("firefox")
    exchange([hidden, other])
    other.wait_join(hidden)
    other.stream(SUBCLUSTER, EVENT, b"hello", to=hidden)
    hidden.wait_message(b"hello")
    time.sleep(3)
    assert not is_direct(other, hidden)


def test_an_old_entry_is_explained(internet: Internet) -> None:
    for entry in internet.server.entries:
        entry["web"]["fingerprint"] = 64 * "0"
    peer = internet.peer("firefox")
    wait_offline(peer, "FingerprintError")


def test_blocked_udp_is_explained(internet: Internet) -> None:
    internet.server.set_web("tcp = false")
    internet.world.lose(999)
    peer = internet.peer("chromium")
    wait_offline(peer, "UnreachableError")
    internet.world.mend()
    settle(peer)


def test_a_full_gateway_is_explained(internet: Internet) -> None:
    internet.server.set_web("sessions = 1")
    settle(internet.peer("chromium"))
    wait_offline(internet.peer("firefox"), "FullError")


def test_a_page_whose_clock_is_wrong_by_a_day_takes_part(internet: Internet) -> None:
    right, wrong = internet.member("chromium"), internet.member("firefox", hours=24)
    exchange([right, wrong])
    assert all(event["isTagged"] for page in (right, wrong) for event in page.events("message"))
