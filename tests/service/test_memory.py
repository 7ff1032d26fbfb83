"""The memory budgets of HTTP service and gateway. `python -m bench.memory` measures the peak."""

import contextlib
import random
import socket
import sqlite3
from pathlib import Path

import aiohttp
import pytest

from srpnode.config.load import load
from srpnode.config.schema import Config
from srpnode.core.logwire import LogError
from srpnode.history.engines import database_path
from srpnode.process import machine
from srpnode.service.framing import QUEUED_BYTES, Framing, OversizedError
from srpnode.service.memory import Memory
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually
from tests.support.servers.gateway import Page
from tests.support.servers.site import Site
from tests.support.servers.tunnel import BINARY, CLOSE, HANDSHAKE, PING, Client, WebSocket, header
from tests.support.wire.log_client import Client as LogClient
from tests.support.wire.webrtc import TIMEOUT_S, is_refusal

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("memory")]
SMALL = {"memory_bytes": 4_000_000}
SHORT_PING = bytes([0x80 | PING, 0x81, 0, 0, 0, 0]) + b"?"


@pytest.fixture(scope="module")
def small():
    application = "[[application]]", 'name = "chat"', 'history = "1d"'
    with Site(*application, http=SMALL, web={**SMALL, "sessions_per_address": 0}) as running:
        yield running
        assert running.count("errors") == 0


def fragment(size):
    return bytes([BINARY]) + header(BINARY, size)[1:] + bytes(size)


@pytest.mark.parametrize("sent", [header(BINARY, 8_000_000), fragment(40_000) + header(0, 40_000)])
def test_a_message_is_refused_by_its_announced_length(small, sent):
    before = small.count("drop_oversized")
    with Client(small, "127.0.1.1") as client:
        client.socket.tcp.sendall(sent)
        assert client.socket.receive_message() == (CLOSE, (1009).to_bytes(2))
    assert small.count("drop_oversized") == before + 1


def test_a_frame_that_arrives_with_the_request_is_served(small):
    with socket.create_connection(("127.0.0.1", small.port), TIMEOUT_S) as tcp:
        tcp.sendall(f"{HANDSHAKE}\r\n".encode() + SHORT_PING)
        with tcp.makefile("rb") as responses:
            while responses.readline().strip():
                pass
            assert responses.read(3) == b"\x8a\x01?"


def test_unfinished_messages_cost_their_own_network_its_connections(small):
    with contextlib.ExitStack() as stack:
        honest = stack.enter_context(Client(small, "127.0.2.1"))
        honest.dial()
        hogs = [stack.enter_context(Client(small, "127.0.3.1")).socket for _ in range(90)]
        statuses = {each.status for each in hogs}
        late = stack.enter_context(Client(small, "127.0.4.1"))
        late.dial()
        for each in (each for each in hogs if each.status == 101):
            with contextlib.suppress(ConnectionError):
                each.tcp.sendall(header(BINARY, 65_000) + bytes(64_000))
        eventually(lambda: small.count("drop_memory") > 20, "the evictions")

        for client in (honest, late):
            client.socket.tcp.sendall(SHORT_PING)
            assert client.socket.receive_message() == (PING + 1, b"?")
    assert statuses == {101, 503}
    assert "http.memory_bytes was reached" in str(small.node.ask("status")["conditions"])


def test_a_full_service_refuses_websockets_but_serves_bootstrap_entries(small):
    eventually(lambda: not small.status()["connections"], "all are closed")
    before = small.count("drop_memory")
    with contextlib.ExitStack() as stack:
        for number in range(90):
            last = WebSocket(small, f"127.1.{number}.1")
            stack.callback(last.close)

        assert (last.status, small.get("/srp/peers").status) == (503, 200)
    assert small.count("drop_memory") == before


@asynchronous
async def test_a_small_budget_limits_open_rooms_but_admits_the_largest_event(small):
    async with aiohttp.ClientSession() as session:
        client = await LogClient.connect(session, small.url, "chat")
        rooms = [await client.open(str(number)) for number in range(75)]
        with pytest.raises(LogError, match=r"open rooms.*http\.memory_bytes"):
            await client.open("one more")
        assert await rooms[0].append(rooms[0].make(8_000_000))
        await client.socket.close()


@asynchronous
async def test_the_records_of_failed_commits_do_not_pile_up():
    def peak_bytes():
        status = Path(f"/proc/{site.service.process.pid}/status").read_text()
        return 1024 * int(status.partition("VmHWM:")[2].split()[0])

    with Site("[[application]]", 'name = "chat"', 'history = "1d"', gateway=False) as site:
        eventually(lambda: site.status()["history"]["ready"], "the engine")
        path = database_path(load(str(site.node.file)).config)
        with contextlib.closing(sqlite3.connect(path)) as database:
            fault = "SELECT raise(ABORT, 'disk I/O error')"
            database.execute(f"CREATE TRIGGER fault BEFORE INSERT ON records BEGIN {fault}; END")
        async with aiohttp.ClientSession() as session:
            room = await (await LogClient.connect(session, site.url, "chat")).open()
            record = room.make(500_000)
            before = peak_bytes()
            for _ in range(100):
                with pytest.raises(LogError, match="unavailable"):
                    await room.append(record)
        assert peak_bytes() - before < 50 * len(record)


def test_the_gateway_refuses_sessions_at_its_budget_and_recovers(small):
    def is_refused():
        page = stack.enter_context(Page(small.gateway.at, f"127.2.{len(pages)}.1"))
        pages.append(page)
        with contextlib.suppress(TimeoutError, ConnectionError):
            page.check()
            page.shake_hands(2)
            page.associate()
            page.open_channel()
        return is_refusal(page.check())

    pages = []
    with contextlib.ExitStack() as stack:
        assert any(is_refused() for _ in range(250))
        for page in pages:
            with contextlib.suppress(Exception):
                page.dtls.shutdown()
                page.flush()
        eventually(lambda: not is_refused(), "a new session")
    assert small.gateway.count("drop_memory") > 0


def test_frames_are_followed_however_tcp_splits_them():
    data = (
        fragment(300)
        + SHORT_PING
        + b"\x80\x7e\x01\x00"
        + bytes(256)
        + header(BINARY, 900)
        + bytes(7)
    )
    for size in (*range(1, 20), len(data)):
        framing = Framing(1000)
        for start in range(0, len(data), size):
            framing.feed(data[start : start + size])
        assert framing.held_bytes == 1 + 556 + 2 * QUEUED_BYTES + 7, size
        framing.consume()
        framing.consume()
        assert framing.held_bytes == 7, size


def test_endless_empty_fragments_are_oversized():
    with pytest.raises(OversizedError):
        Framing(1000).feed(fragment(0) * 1002)


def test_the_budget_holds_whatever_connections_report():
    class Holder:
        def drop(self, _reason):
            holders.remove(self)

    memory, holders, draw = Memory(100_000), [], random.Random(1)
    for _ in range(5000):
        holders.append(Holder())
        memory.hold(draw.choice(holders), draw.randbytes(1), draw.randint(1, 9000))
        assert memory.used_bytes <= 100_000
    for holder in holders:
        memory.release(holder)
    assert memory.used_bytes == 0


@pytest.mark.parametrize(
    ("memory_mb", "http_mb", "gateway_mb"), [(256, 70, 42), (512, 81, 48), (4096, 1873, 1123)]
)
def test_the_default_budgets_follow_the_machine(monkeypatch, memory_mb, http_mb, gateway_mb):
    monkeypatch.setattr(machine, "memory_bytes", lambda: memory_mb * 10**6)
    shares = machine.HTTP_SHARE, machine.GATEWAY_SHARE
    budgets = [machine.budget_bytes(0, share, Config()) // 10**6 for share in shares]
    assert budgets == [http_mb, gateway_mb]
