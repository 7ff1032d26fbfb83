"""/srp/tunnel, directly and through real proxies, and its limits."""

import asyncio
import contextlib
import os
import socket
import threading

import pytest

from srpnode import ServiceError
from srpnode.peer.transport import pump, web
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers import proxies
from tests.support.servers.command import srpnode
from tests.support.servers.gateway import Outside
from tests.support.servers.site import Site
from tests.support.servers.tcp import assert_closed
from tests.support.servers.tunnel import BINARY, CLOSE, PING, TEXT, Client, header
from tests.support.wire.webrtc import GATEWAY

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("service")]


def status_of(*where, **how):
    with Client(*where, **how) as client:
        return client.socket.status


@pytest.mark.parametrize("kind", ["caddy", "nginx"])
def test_the_shipped_snippet_carries_datagrams_and_the_real_address(site, kind):
    data = os.urandom(1400)
    with (
        proxies.running(kind, site.port) as front,
        proxies.running("tinyproxy") as office,
        Client(front, via=office) as client,
        Outside(("127.0.0.1", site.node.ports[0])) as outside,
    ):
        client.join()
        outside.join()
        while client.await_intro() != outside.peer.endpoint:
            pass
        client.send(outside.peer.endpoint, data)
        outside.send(outside.await_data(data), b"back")
        assert client.await_data(b"back") == outside.peer.endpoint
        assert status_of(front, "127.0.9.1", forwarded="198.51.100.1") == 403
        assert status_of(front, "127.0.2.1", forwarded="192.0.2.1") == 101


@pytest.mark.parametrize(
    ("line", "status"), [("X-Forwarded-For", 400), ("Upgrade", 426), ("proxy_http_version", 426)]
)
def test_a_line_missing_from_the_nginx_snippet_is_refused(site, line, status):
    with proxies.running("nginx", site.port, without=[line]) as front:
        assert status_of(front) == status


@pytest.mark.parametrize(
    "addresses",
    [["203.0.113.1"] * 3 + ["203.0.113.2"], ["fd00::1", "fd00::2", "fd00::3", "fd01::1"]],
)
def test_the_gateway_limits_sessions_by_the_real_address(site, addresses):
    with contextlib.ExitStack() as stack:
        responses = b""
        for address in addresses:
            client = stack.enter_context(Client(site, forwarded=address))
            client.send(GATEWAY, b"+")
            responses += client.receive()[1][:1]
    assert responses == b"{{!{"


def test_a_block_ends_a_websocket(site):
    with Client(site, forwarded="198.51.100.66") as client:
        client.dial()
        assert srpnode("block", "198.51.100.66", "-c", str(site.node.file)).returncode == 0
        assert_closed(client.socket)
    eventually(lambda: status_of(site, forwarded="198.51.100.66") == 403, "the refusal")


def test_the_largest_messages_and_pings_pass_and_are_counted(site):
    frames = ((1022).to_bytes(2) + bytes(1022)) * 64
    before = site.count("in_bytes")
    with Client(site, "127.0.3.1") as client:
        client.dial()
        for _ in range(100):
            client.socket.send_message(frames)
        client.socket.tcp.sendall(bytes([0x80 | PING, 0x81, 0, 0, 0, 0]) + b"?")
        assert client.socket.receive_message() == (PING + 1, b"?")
    assert site.count("in_bytes") - before == pytest.approx(100 * 65_536, abs=5_000)


@pytest.mark.parametrize(
    ("kind", "size", "code", "counter"),
    [(TEXT, 1, 1003, "drop_malformed"), (BINARY, 65_538, 1009, "drop_oversized")],
)
def test_a_bad_message_closes_with_its_code(site, kind, size, code, counter):
    before = site.count(counter)
    with Client(site, "127.0.4.1") as client:
        client.socket.send_message(bytes(size), kind)
        assert client.socket.receive_message() == (CLOSE, code.to_bytes(2))
    assert site.count(counter) == before + 1


def test_an_endless_frame_is_not_buffered(site):
    before = site.count("in_bytes")
    with Client(site, "127.0.5.1") as client, pytest.raises(ConnectionError):
        client.socket.tcp.sendall(header(BINARY, 1 << 40) + bytes(30_000_000))
    assert site.count("in_bytes") - before < 500_000


def test_a_pump_starts_no_thread_at_its_end(site, monkeypatch):
    """The process may be exiting by then, and Debian 12's Python would crash."""
    dial = socket.inet_aton(GATEWAY[0]) + GATEWAY[1].to_bytes(2) + b"+"
    others = set(threading.enumerate())
    tunnel = pump.Pump(site.url, "127.0.6.1")
    with tunnel.socket:
        tunnel.socket.settimeout(DEADLINE_S)
        tunnel.socket.sendall(len(dial).to_bytes(2) + dial)
        assert tunnel.socket.recv(1), "the gateway greets"
        started = []
        monkeypatch.setattr(threading.Thread, "start", lambda thread: started.append(thread.name))
    eventually(lambda: started or set(threading.enumerate()) <= others, "the end of its threads")
    assert not started


async def open_tunnel(url, source):
    with pytest.raises(ServiceError) as refused:
        async with web.websocket(url, pump.PATH, pump.PROTOCOL, pump.MESSAGE_BYTES, source):
            pass
    return refused.value


def test_a_client_above_a_limit_is_told_and_gets_in_later():
    with Site(http={"connections": 2, "connections_per_address": 1}) as site:
        with Client(site, "127.0.1.1"):
            assert status_of(site, "127.0.1.1") == 429
            assert status_of(site, forwarded="127.0.1.1") == 429
            with Client(site, "127.0.2.1"):
                assert status_of(site, "127.0.3.1") == 503
        eventually(lambda: not site.status()["connections"], "all are closed")
        assert status_of(site, "127.0.1.1") == 101
        site.gateway.end()
        refusal = asyncio.run(open_tunnel(site.url, "127.0.4.1"))
        assert (refusal.code, "503" in str(refusal)) == ("gateway_down", True)
        counters = site.status()["counters"]
    reasons = ("address_limit", "connection_limit", "gateway_down")
    assert [counters[f"drop_{reason}"] for reason in reasons] == [2, 1, 1]


@pytest.mark.parametrize("kind", [PING, PING + 1, BINARY])
def test_a_flood_of_empty_frames_ends_its_connection(site, kind):
    before = site.count("drop_malformed")
    with Client(site, f"127.0.77.{kind}") as client:
        client.dial()
        client.socket.tcp.sendall(bytes([0x80 | kind, 0x80, 0, 0, 0, 0]) * 5000)
        eventually(lambda: site.count("drop_malformed") == before + 1, "the drop")
