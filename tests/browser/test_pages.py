"""srpnode.js in real browsers, behind NATs of the kernel."""

from __future__ import annotations

import itertools
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import pytest

from tests.browser.recovery import ask, wait_path
from tests.support.base.waiting import IS_LONG, eventually
from tests.support.clients.internet import (
    EVENT,
    SUBCLUSTER,
    Internet,
    PageEntry,
    Server,
    assert_talking,
    exchange,
    is_direct,
    settle,
    wait_direct,
)
from tests.support.clients.pages import Page, poll
from tests.support.lab.fixtures import laboratory
from tests.support.lab.nat import NatKind
from tests.support.wire.reference import WITH_REFERENCE, Client, reference_command

__all__ = ["laboratory"]

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("pages")]  # they share three browsers

BROWSERS = ("chromium", "firefox")
HOST = "192.168.1.2"  # the address of the first machine in each home
PAIRS = 6  # of pages, one in each browser
LEAVE_S = 120  # between two pages that leave

NewPeer = Callable[..., Client]


@pytest.fixture(scope="module")
def internet(laboratory: None) -> Iterator[Internet]:
    with Internet() as made:
        yield made


@pytest.fixture(scope="module")
def pages(internet: Internet) -> dict[str, Page]:
    """Each is in a home of its own."""
    kinds = {"chromium": "chromium", "firefox": "firefox", "chromium2": "chromium"}
    return {name: internet.page(kind) for name, kind in kinds.items()}


@pytest.fixture
def peer(internet: Internet, pages: dict[str, Page]) -> Iterator[NewPeer]:
    """Starts a peer in one of the pages, in a cluster of the test's own."""
    cluster = os.urandom(4).hex()
    made: list[Client] = []

    def start(page: str, entries: list[PageEntry] | None = None, **options: Any) -> Client:
        nodes = entries or internet.server.entries
        name = f"{page} {cluster}"
        made.append(Client(pages[page], name, "", nodes, cluster=cluster, more=options))
        return made[-1]

    yield start
    for each in made:
        each.close()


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
    pages: dict[str, Page], browser: str
) -> None:
    result = pages[browser].request("vectors")
    assert result["failed"] == []
    assert result["passed"] > 800


@pytest.mark.long  # the gate has this in virtual time: web/tests/mesh.test.js
@pytest.mark.timeout(3600)
def test_pages_go_on_without_their_server_and_meet_those_that_come_later(laboratory: None) -> None:
    """Half of them leave meanwhile, one after the other."""

    def start(browser: str) -> Client:
        page = internet.page(browser)
        return settle(Client(page, page.name, "", internet.server.entries))

    with Internet() as internet:
        members = [start(browser) for browser in PAIRS * BROWSERS]
        poll(lambda: is_ring(members), "a ring of all pages")
        internet.server.kill()
        for program in internet.programs[:PAIRS]:
            end_s = time.monotonic() + LEAVE_S
            while time.monotonic() < end_s:
                exchange(members, size=200)
                time.sleep(LEAVE_S / 6)
            program.close()
            members.pop(0)
        internet.server.start()
        members += [start(browser) for browser in PAIRS // 2 * BROWSERS]
        began_s = time.monotonic()
        poll(lambda: is_ring(members), "one ring of old and new pages")
        print(f"one ring {time.monotonic() - began_s:.1f} s after the last page came")
        exchange(members, size=200)


def test_pages_open_new_channels_without_any_server(
    internet: Internet, pages: dict[str, Page], peer: NewPeer
) -> None:
    members = [settle(peer(page)) for page in pages]
    wait_direct(members)
    page, other = members[:2]
    internet.server.kill()
    try:
        ask(page, "hangUp", to=other.peer_id)
        eventually(lambda: not is_direct(other, page), "the end of the channel")
        wait_direct(members)
        exchange(members)
    finally:
        internet.server.start()


@pytest.mark.parametrize("choose", [min, max], ids=["dialler", "answerer"])
def test_a_channel_that_only_one_page_gives_up_is_replaced(peer: NewPeer, choose) -> None:
    pair = [settle(peer(page)) for page in ("chromium", "chromium2")]
    wait_path(pair, "direct")
    quitter = choose(pair, key=lambda each: each.peer_id)
    [other] = (each for each in pair if each is not quitter)

    ask(quitter, "hangUp", to=other.peer_id)

    wait_path(pair, "direct")
    assert_talking(pair)


def test_a_lying_member_ends_no_channel_and_no_call(pages: dict[str, Page], peer: NewPeer) -> None:
    members = [settle(peer(page)) for page in pages]
    page, other, liar = members
    wait_direct(members)
    poll(lambda: is_ring(members), "a ring of all pages")

    def has_survived_the_lie() -> bool:
        assert is_direct(page, other)
        has_refused = "drop_signal" in page.info()["counters"]
        return has_refused and liar.peer_id in place(page)["links"]

    ask(liar, "lie", to=page.peer_id, subcluster=SUBCLUSTER, **{"as": other.peer_id})

    eventually(has_survived_the_lie, "a refused signal, and a link without a channel")
    assert is_direct(page, other)


def test_pages_at_two_servers_meet_peers_of_all_kinds(
    internet: Internet, pages: dict[str, Page]
) -> None:
    site = internet.world.site("server", NatKind.NONE)
    with closing(Server(site.edge, site.address, known=internet.server)) as other:
        programs = [
            (pages["chromium"], internet.server),
            (pages["firefox"], other),
            (internet.terminal(reference_command()), internet.server),
            (
                internet.terminal([sys.executable, "-m", "tests.support.clients.driver"]),
                internet.server,
            ),
        ]
        for run in range(20 if IS_LONG else 1):
            options = {"cluster": f"cluster {run}", "more": WITH_REFERENCE}
            peers = [
                Client(program, f"peer {run}", HOST, server.entries, **options)
                for program, server in programs
            ]
            exchange([settle(each) for each in peers])
            for each in peers:
                each.close()


def test_a_page_that_refuses_direct_channels_stays_on_the_gateway(peer: NewPeer) -> None:
    """A later member gets its channel, so the first pair has had time enough."""
    hidden = settle(peer("chromium", direct=False))
    other = settle(peer("firefox"))
    exchange([hidden, other])
    other.wait_join(hidden)
    other.stream(SUBCLUSTER, EVENT, b"hello", to=hidden)
    hidden.wait_message(b"hello")

    later = settle(peer("chromium2"))
    wait_direct([other, later])

    assert not is_direct(other, hidden)
    assert not is_direct(later, hidden)


def test_an_old_entry_is_explained(internet: Internet, peer: NewPeer) -> None:
    old = [
        PageEntry(entry, web={**entry["web"], "fingerprint": 64 * "0"})
        for entry in internet.server.entries
    ]

    wait_offline(peer("firefox", old), "FingerprintError")


def test_blocked_udp_is_explained(internet: Internet, peer: NewPeer) -> None:
    with internet.server.web_setting("tcp = false"):
        internet.world.lose(999)
        try:
            blocked = peer("chromium")
            wait_offline(blocked, "UnreachableError")
        finally:
            internet.world.mend()
        settle(blocked)


def test_a_full_gateway_is_explained(internet: Internet, peer: NewPeer) -> None:
    with internet.server.web_setting("sessions = 1"):
        settle(peer("chromium"))
        wait_offline(peer("firefox"), "FullError")


def test_a_page_whose_clock_is_wrong_by_a_day_takes_part(
    pages: dict[str, Page], peer: NewPeer
) -> None:
    pages["firefox"].request("shiftClock", hours=24)
    try:
        pair = [settle(peer(browser)) for browser in BROWSERS]
        exchange(pair)
    finally:
        pages["firefox"].request("shiftClock", hours=0)

    assert all(event["isTagged"] for page in pair for event in page.events("message"))
