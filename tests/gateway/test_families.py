"""A handshake finishes whichever address family carries each datagram."""

import contextlib
import itertools

import pytest
from OpenSSL import SSL

from tests.support.wire.webrtc import Browser, records

pytestmark = pytest.mark.full

COOKIE_AT = 13 + 12 + 2 + 32 + 1 + 1  # record, handshake, version, random, session ID, its size
COOKIE_BYTES = 32


@contextlib.contextmanager
def dual_stack(gateway, user=None):
    """One browser's IPv4 and IPv6 side. Its ClientHello takes two datagrams."""
    with Browser(gateway.at) as ipv4, Browser(("::1", gateway.port)) as ipv6:
        ipv4.user = ipv6.user = user or ipv4.user
        ipv6.dtls = ipv4.dtls
        ipv4.dtls.set_alpn_protos([b"x" * 200] * 4)
        ipv4.check()
        ipv6.check()
        yield ipv4, ipv6


def next_flight(browser):
    with pytest.raises(SSL.WantReadError):
        browser.dtls.do_handshake()
    return list(records(browser.dtls.bio_read(65536)))


def fetch_cookie(side):
    """Returns the fragments of the hello that carries it."""
    side.socket.send(next_flight(side)[0])
    side.dtls.bio_write(side.read())
    return next_flight(side)


def shake_hands(sides, cookie, first, second, last):
    """The arguments say which side sends each datagram. The gateway answers to the cookie's."""
    home = sides[cookie]
    for side, fragment in zip((first, second), fetch_cookie(home), strict=True):
        sides[side].socket.send(fragment)
    while True:
        home.dtls.bio_write(home.read())
        with contextlib.suppress(SSL.WantReadError):
            return home.dtls.do_handshake()
        sides[last].flush()


def test_a_handshake_finishes_in_every_mixture_of_families(gateway):
    with contextlib.ExitStack() as stack:  # no later browser may get the port of a session
        for families in itertools.product((0, 1), repeat=4):
            print(families)
            shake_hands(stack.enter_context(dual_stack(gateway)), *families)
    assert gateway.count("connections") == 16


def test_a_user_with_a_session_can_shake_hands_again(gateway):
    with Browser(gateway.at) as old:
        old.dial()
        with dual_stack(gateway, old.user) as sides:
            shake_hands(sides, 0, 1, 1, 1)
    assert gateway.count("connections") == 2


def test_another_cookie_in_a_repeated_fragment_moves_no_session(gateway):
    with dual_stack(gateway) as (home, _), dual_stack(gateway) as (other, _):
        first, second = fetch_cookie(home)
        cookie = slice(COOKIE_AT, COOKIE_AT + COOKIE_BYTES)
        repeated = bytearray(first)
        repeated[cookie] = fetch_cookie(other)[0][cookie]
        repeated[10] += 10  # a new record number
        for fragment in (first, repeated, second):
            home.socket.send(fragment)
        assert home.read()
