"""The connection to the log on slow links, and the choice of a proxy."""

import asyncio
import contextlib
import json
import os
from pathlib import Path
from unittest import mock

import pytest
from aiohttp import web as server

from srpnode import HistoryError, __version__
from srpnode.core import codec, logwire
from srpnode.net.linux import Linux
from srpnode.net.portable.system import Portable
from srpnode.peer.delivery.log.connection import PATIENCE_TICKS, TICK_S, Connection
from srpnode.peer.delivery.publishing.gossip import Gossip, Pace
from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.peer.errors import ServiceError
from srpnode.peer.tasks import cancel
from srpnode.peer.transport import find, web
from srpnode.peer.transport.proxy import proxy_for
from tests.peer.packets import packer
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async as eventually

PROXIES = json.loads((Path(__file__).parents[1] / "policy/proxies.json").read_text())
FRAME_OF_65535_BYTES = b"\x82\x7e\xff\xff"


@pytest.mark.parametrize("case", PROXIES, ids=lambda case: f"{case['url']} {case['env']}")
def test_the_environment_chooses_the_proxy(case):
    with mock.patch.dict(os.environ, case["env"], clear=True):
        assert (proxy_for(case["url"]) or "") == case["proxy"]


@pytest.mark.parametrize(
    ("variables", "proxy"), [({}, "http://system.test:8080"), ({"http_proxy": "other.test"}, None)]
)
def test_the_proxy_of_the_system_counts_only_without_variables(variables, proxy, monkeypatch):
    monkeypatch.setattr("urllib.request.getproxies", lambda: {"https": "system.test:8080"})
    with mock.patch.dict(os.environ, variables, clear=True):
        assert proxy_for("https://node.test") == proxy


@contextlib.asynccontextmanager
async def serving(handle):
    """The port of an HTTP server on loopback."""
    runner = server.ServerRunner(server.Server(handle))
    await runner.setup()
    try:
        await server.TCPSite(runner, "127.0.0.1", 0).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()


@pytest.mark.parametrize(
    ("scheme", "status", "route"),
    [("http", 200, "proxy"), ("http", 403, None), ("http", 502, None), ("socks5h", 200, "direct")],
)
@asynchronous
async def test_only_a_socks_proxy_in_all_proxy_is_bypassed(scheme, status, route, monkeypatch):
    async def direct(_):
        return server.json_response({"route": "direct"})

    async def proxy(_):
        return server.json_response({"route": "proxy"}, status=status)

    monkeypatch.setattr(find, "resolve", mock.AsyncMock(return_value=["127.0.0.1"]))
    async with serving(direct) as port, serving(proxy) as proxy_port:
        variables = {"all_proxy": f"{scheme}://127.0.0.1:{proxy_port}"}
        outcome = contextlib.nullcontext() if route else pytest.raises(ServiceError)
        with mock.patch.dict(os.environ, variables, clear=True), outcome:
            assert await web.get(f"http://node.test:{port}", "/") == {"route": route}


class Link:
    """A real WebSocket to a service that never responds. The test supplies the ticks."""

    def __init__(self):
        self.requests = 0

    async def handle(self, request):
        self.request, socket = request, server.WebSocketResponse(protocols=[logwire.SUBPROTOCOL])
        self.far_end = socket
        await socket.prepare(request)
        async for _ in socket:
            self.requests += 1
        return socket

    @contextlib.asynccontextmanager
    async def open(self):
        async with (
            serving(self.handle) as port,
            web.websocket(
                f"http://127.0.0.1:{port}", "/", logwire.SUBPROTOCOL, 100_000
            ) as self.socket,
        ):
            self.connection = Connection(self.socket, bytes(32), "127.0.0.1")
            sending = asyncio.create_task(self.connection.transmit())
            yield self
            await cancel([sending])
            self.request.transport.abort()

    async def trickle(self, data):
        before = web.count_received(self.socket)
        self.request.transport.write(data)
        await eventually(lambda: web.count_received(self.socket) > before, "bytes")

    def tick(self):
        self.connection._check_progress()

    def count_ticks_until_timeout(self):
        for ticks in range(100):
            try:
                self.tick()
            except HistoryError:
                return ticks
        raise AssertionError("a silent service is never given up")


@pytest.mark.parametrize("system", [Linux(), Portable()], ids=["linux", "portable"])
@asynchronous
async def test_a_response_may_take_any_time_while_its_bytes_arrive(system, monkeypatch):
    monkeypatch.setattr(web, "system", system)
    async with Link().open() as link:
        link.connection.ping()
        await eventually(lambda: link.requests, "the request")
        await link.trickle(FRAME_OF_65535_BYTES)
        for _ in range(3 * PATIENCE_TICKS):
            link.tick()
            await link.trickle(bytes(100))

        assert link.count_ticks_until_timeout() == PATIENCE_TICKS
        assert link.request.headers["User-Agent"] == f"srpnode/{__version__}"


@asynchronous
async def test_a_part_gets_the_time_that_it_needs_at_16_kbit():
    async with Link().open() as link:
        room = mock.Mock(Entry, subcluster_id=bytes(32), shared_key=bytes(32), rule=None)
        link.connection.request(room, {"op": "append"}, bytes(logwire.PART_BYTES))
        await eventually(lambda: link.requests == 2, "the requests")

        assert link.count_ticks_until_timeout() * TICK_S == 15 + 32.5
        assert link.connection.upload_ticks * TICK_S == 32.5
        assert link.connection.patience_ticks * TICK_S == 60  # for the next attempt


@asynchronous
async def test_a_probe_ends_a_silent_connection_and_counts_until_one_catches_up():
    async with Link().open() as link:
        link.connection.probe()

        with pytest.raises(HistoryError, match="does not respond"):
            await link.connection.run_probes()

        link.tick()
        assert link.connection.failed_probes == 1


@asynchronous
async def test_timeouts_are_short_again_once_a_connection_has_caught_up():
    async with Link().open() as link:
        connection = link.connection
        connection.failed_probes = 3
        connection.patience_ticks = 96
        receiving = asyncio.create_task(connection.receive())
        greeting = asyncio.create_task(connection.greet(None))
        await eventually(lambda: link.requests, "the hello")
        await link.far_end.send_bytes(logwire.encode(connection.last_id, {}, b""))
        await greeting

        with mock.patch(f"{Connection.__module__}.RESUMED_S", 0):
            link.tick()

        await cancel([receiving])
        assert (connection.failed_probes, connection.patience_ticks) == (0, PATIENCE_TICKS)


def gossip_for(seconds, receipt_s, is_log_stalled, is_log_uploading=False):
    """The times at which the packets of a large event leave. receipt_s: None if none comes."""
    gossip, sent, receipts = Gossip(Pace(1800)), [], []
    packets = packer().pack("news", bytes(150_000))
    gossip.add(Entry("news", bytes(32), [codec.encode(**packet) for packet in packets]))
    gossip.is_log_stalled = lambda: is_log_stalled
    gossip.is_log_uploading = lambda: is_log_uploading
    for step in range(100 * seconds):
        while receipts and receipts[0][0] <= step / 100:
            gossip.confirm(receipts.pop(0)[1])
        for entry, index in gossip.transmit(step / 100):
            sent.append(step / 100)
            if receipt_s and len(sent) % 20:
                receipts.append((step / 100 + receipt_s, entry.ids[index]))
    return gossip, sent


def test_unconfirmed_gossip_leaves_the_link_to_a_stalled_log():
    _, alone = gossip_for(30, None, is_log_stalled=False)
    _, beside_log = gossip_for(30, None, is_log_stalled=True)
    _, beside_upload = gossip_for(30, None, is_log_stalled=True, is_log_uploading=True)

    assert sum(at_s >= 10 for at_s in alone) == 10 * 32
    assert sum(at_s >= 10 for at_s in beside_log) == 10
    assert sum(at_s >= 10 for at_s in beside_upload) == 1


@pytest.mark.parametrize("receipt_s", [0.04, 0.6])
def test_gossip_completes_beside_a_stalled_log_while_receipts_come(receipt_s):
    gossip, _ = gossip_for(8, receipt_s, is_log_stalled=True, is_log_uploading=True)

    assert not gossip.entries
