"""What hostile pages, and strangers, get from the gateway: threats.md has a row for each."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable
from typing import Any

import pytest
from OpenSSL import SSL

from srpnode.core import codec
from tests.gateway.scene import SILENCE_S, await_count, introduced
from tests.support.base import needs
from tests.support.base.waiting import IS_LONG, eventually
from tests.support.core.world import Peer, named
from tests.support.servers.gateway import Gateway, Outside, Page
from tests.support.wire.forge import Forger
from tests.support.wire.webrtc import (
    FIRST,
    GATEWAY,
    LAST,
    UNORDERED,
    Browser,
    first_hello,
    is_refusal,
    stun,
)

__all__ = ["introduced"]

pytestmark = pytest.mark.full


# --- strangers


@pytest.mark.parametrize(
    ("request_", "factor"),
    [(stun(b"u" * 22), 1.0), (stun(), 1.6)],
    ids=["connectivity check", "plain request"],
)
def test_a_forged_source_gets_hardly_more_than_was_sent(
    gateway: Gateway, request_: bytes, factor: float
) -> None:
    with Browser(gateway.at) as browser:
        browser.socket.send(request_)
        assert len(browser.read()) <= factor * len(request_)


def test_a_check_with_a_wrong_key_gets_no_answer(gateway: Gateway) -> None:
    with Browser(gateway.at) as browser:
        browser.socket.send(stun(b"u" * 22, key=b"another"))
        await_count(gateway, "drop_malformed")
        with pytest.raises(TimeoutError):
            browser.read(SILENCE_S)


def test_forged_hellos_are_not_remembered(gateway: Gateway) -> None:
    with Browser(gateway.at) as victim, Browser(gateway.at) as honest:
        hello = first_hello(victim.dtls)
        while gateway.count("in_hellos") < (1_000_000 if IS_LONG else 20_000):
            for _ in range(20_000):
                victim.socket.send(hello)
        assert len(victim.read()) < len(hello), "the answer is a cookie, and smaller"
        assert honest.dial()["port"]
        assert gateway.count("connections") == 1


def test_a_copied_datagram_moves_no_session(gateway: Gateway) -> None:
    """Somebody on the path sends it first, and from another address."""
    with Page(gateway.at) as page, Browser(gateway.at, "127.0.0.9") as copier:
        node = tuple(page.dial()["nodes"][0])
        copier.socket.send(stun(page.user))
        copier.read()
        own, page.socket = page.socket, copier.socket
        page.send(node, Peer("0.0.0.0").ping(isReflection=True))
        page.socket = own
        assert page.receive()[0] == node, "the answer goes where the page was"
        assert len(copier.read()) < 150, "the copier gets one challenge"
        with pytest.raises(TimeoutError):
            copier.read(SILENCE_S)
        assert gateway.count("moved") == 0


# --- too many, too large, too slow


def await_limit_reached(gateway: Gateway, key: str) -> None:
    eventually(lambda: f"{key} was reached" in str(gateway.node.ask("status")), key)


@pytest.mark.parametrize(
    ("limit", "sources", "reason"),
    [
        ("sessions", ("127.1.1.1", "127.2.1.1", "127.3.1.1"), "drop_sessions"),
        ("sessions_per_address", ("127.1.1.1", "127.1.1.1", "127.1.1.1"), "drop_address"),
        ("sessions_per_prefix", ("127.1.1.1", "127.1.1.2", "127.1.1.3"), "drop_prefix"),
        ("connections_per_minute", ("127.1.1.1", "127.1.1.1", "127.1.1.1"), "drop_rate"),
    ],
)
def test_a_browser_too_many_is_refused_at_its_next_check(
    make_gateway: Callable[..., Gateway], limit: str, sources: tuple[str, ...], reason: str
) -> None:
    gateway = make_gateway(**{limit: 2})
    with contextlib.ExitStack() as stack:
        one, two, three = (stack.enter_context(Browser(gateway.at, at)) for at in sources)
        one.dial()
        two.dial()
        three.check()
        with contextlib.suppress(TimeoutError):
            three.shake_hands(SILENCE_S)
        await_count(gateway, reason)
        assert is_refusal(three.check())
        assert not is_refusal(two.check())
    await_limit_reached(gateway, f"web.{limit}")


@pytest.mark.parametrize(
    "access", ['deny_prefixes = ["127.9.0.0/16"]', 'allow_prefixes = ["127.0.0.0/16"]']
)
def test_the_operator_decides_which_networks_of_browsers_are_served(
    make_gateway: Callable[..., Gateway], access: str
) -> None:
    gateway = make_gateway(access=access)
    with Page(gateway.at, "127.9.1.1") as refused, Page(gateway.at, "127.0.0.1") as served:
        refused.check()
        with contextlib.suppress(TimeoutError):
            refused.shake_hands(SILENCE_S)
        await_count(gateway, "drop_denied")
        assert is_refusal(refused.check())
        node = tuple(served.dial()["nodes"][0])
        served.send(node, Peer("0.0.0.0").ping(isReflection=True))
        assert served.receive()[0] == node


def test_pages_use_no_more_of_the_line_than_their_limit(
    make_gateway: Callable[..., Gateway],
) -> None:
    gateway = make_gateway(bytes_per_second=3_000)
    with Page(gateway.at) as page, Outside(("127.0.0.1", gateway.node.ports[0])) as outside:
        outside.join()
        page.join()
        page.await_intro()
        for _ in range(8):
            page.send(outside.peer.endpoint, bytes(1400))
        await_count(gateway, "drop_bandwidth")
        assert outside.received().count(bytes(1400)) < 8
    await_limit_reached(gateway, "web.bytes_per_second")


def test_a_browser_that_gives_up_in_the_handshake_leaves_nothing(gateway: Gateway) -> None:
    with Browser(gateway.at) as browser:
        browser.socket.send(first_hello(browser.dtls))
        browser.dtls.bio_write(browser.read())
        with pytest.raises(SSL.WantReadError):
            browser.dtls.do_handshake()
        browser.flush()
        await_count(gateway, "connections")
    await_count(gateway, "ended")


def test_a_browser_cannot_choose_a_curve_that_is_expensive_for_the_gateway(
    gateway: Gateway,
) -> None:
    with Browser(gateway.at) as browser:  # prefers P-521
        browser.dial()
        assert browser.dtls.get_group_name() in ("secp256r1", "x25519")


def test_messages_that_are_no_datagram_are_dropped(gateway: Gateway) -> None:
    with Page(gateway.at) as page:
        node = tuple(page.dial()["nodes"][0])
        page.send_data(b"short")
        page.send(node, bytes(1422))
        page.send_data(bytes(1000), UNORDERED | FIRST)
        for _ in range(64):
            page.send_data(bytes(1000), UNORDERED)
        page.send_data(bytes(536), UNORDERED | LAST)  # 64 KiB in all
        page.send(node, Peer("0.0.0.0").ping(isReflection=True))
        assert page.receive()[0] == node
    assert gateway.count("drop_message") >= 2
    assert gateway.count("from_pages") == 1


def test_a_page_that_takes_nothing_holds_nobody_up(
    gateway: Gateway, introduced: tuple[Page, Outside]
) -> None:
    slow, outside = introduced
    slow.acknowledges = False
    outside.send_paced(slow.peer.endpoint, [bytes(1400)] * 1500)
    await_count(gateway, "drop_slow")
    with Browser(gateway.at) as other:
        assert other.dial()["port"]


# --- third parties


def test_a_page_reaches_no_stranger(gateway: Gateway) -> None:
    with Page(gateway.at) as page, socket.socket(type=socket.SOCK_DGRAM) as victim:
        victim.bind(("127.0.0.1", 0))
        victim.settimeout(SILENCE_S)
        page.dial()
        page.send(victim.getsockname(), b"unasked")
        await_count(gateway, "drop_not_introduced")
        with pytest.raises(TimeoutError):
            victim.recv(100)


def test_an_introduced_peer_that_does_not_answer_gets_few_datagrams(
    gateway: Gateway, introduced: tuple[Page, Outside]
) -> None:
    page, outside = introduced
    for _ in range(100):
        page.send(outside.peer.endpoint, b"knock")
    await_count(gateway, "drop_unanswered", 92)
    assert outside.received().count(b"knock") == 8


def test_pages_that_meet_each_other_use_no_budget_for_third_parties(gateway: Gateway) -> None:
    """Fourteen pages knock 728 times, and a /24 takes 512 in a minute."""
    pages: list[Page] = []
    with contextlib.ExitStack() as stack:
        for number in range(14):
            page = stack.enter_context(Page(gateway.at))
            page.join()
            for other in pages:
                other.await_intro()
                page.await_intro()
            for other in pages:
                for knock in range(8):
                    page.send(other.peer.endpoint, b"%d %d" % (number, knock))
                other.await_data(b"%d 7" % number)
            pages.append(page)
    assert gateway.count("drop_unanswered") == 0


def test_many_ports_of_one_address_push_out_no_other_contact(
    gateway: Gateway, introduced: tuple[Page, Outside]
) -> None:
    page, outside = introduced
    with Outside(outside.node, "127.0.0.66") as crowd:
        crowd.join()
        page.await_intro()
        for number in range(200):
            with socket.socket(type=socket.SOCK_DGRAM) as port:
                port.bind(("127.0.0.66", 0))
                port.sendto(b"%d" % number, page.peer.endpoint)
        page.await_data(b"199")
    outside.send(page.peer.endpoint, b"hello")
    page.await_data(b"hello")


def test_invented_peers_push_out_no_contact_that_answers(
    introduced: tuple[Page, Outside],
) -> None:
    """A page also hears introductions of whom a relayed join names as its rendezvous peer."""
    page, outside = introduced
    outside.send(page.peer.endpoint, b"first")
    page.await_data(b"first")
    with Outside(outside.node, "127.0.0.66") as liar:
        liar.join()
        address, port = liar.peer.endpoint
        meets_at: dict[str, Any] = {"rendezvousAddress": address, "rendezvousPort": port}
        nobody = named("nobody").hex()
        liar.send(liar.node, liar.peer.join(hops=2, requesterPeerId=nobody, **meets_at))
        while not meets_at.items() <= codec.read_message(page.await_type(codec.JOIN)[1]).items():
            pass
        for number in range(200):
            liar.send(page.peer.endpoint, liar.peer.intro(Peer(f"127.7.{number}.9")))
        liar.send(page.peer.endpoint, b"last")
        page.await_data(b"last")
    page.send(outside.peer.endpoint, b"hello")
    outside.await_data(b"hello")


def test_nobody_else_speaks_for_the_gateway(introduced: tuple[Page, Outside]) -> None:
    """To a page, port 0 is the gateway itself."""
    needs.require_root("forging a source address")
    page, outside = introduced
    with contextlib.closing(Forger()) as forger:
        forger.send((outside.peer.address, 0), page.peer.endpoint, b'{"time":1}')
    outside.send(page.peer.endpoint, b"true")
    got = [*iter(lambda: page.receive()[1], b"true"), *page.received()]
    assert b'{"time":1}' not in got


def test_a_stranger_reaches_no_page(gateway: Gateway, introduced: tuple[Page, Outside]) -> None:
    page, _ = introduced
    with socket.socket(type=socket.SOCK_DGRAM) as stranger:
        stranger.bind(("127.0.0.9", 0))
        stranger.sendto(b"unasked", page.peer.endpoint)
        await_count(gateway, "drop_unwanted")
    assert b"unasked" not in page.received()


def test_an_answer_to_no_challenge_changes_nothing(gateway: Gateway) -> None:
    with Page(gateway.at) as page:
        node = tuple(page.dial()["nodes"][0])
        page.send(GATEWAY, b"?" + bytes(8))
        page.send(node, Peer("0.0.0.0").ping(isReflection=True))
        assert page.receive()[0] == node
    assert gateway.count("moved") == 0
