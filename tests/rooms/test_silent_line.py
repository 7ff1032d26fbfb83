"""Outages in which nothing responds, so that the timeouts of aiohttp expire."""

import asyncio
import contextlib
import contextvars

import aiohttp
import pytest

from srpnode import create_secret, join, mint, network
from srpnode.peer.delivery.log import connection
from srpnode.peer.transport import access, web
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S, eventually_async
from tests.support.servers.site import Site

pytestmark = pytest.mark.xdist_group("rooms silent line")


@pytest.fixture(scope="module")
def site():
    with Site('[[application]]\nname = "chat"\nhistory = "7d"', gateway=False) as running:
        yield running


class Line:
    """Silences the TCP connections of the running loop, which needs no privileges this way."""

    def __init__(self, monkeypatch):
        self._is_down = False
        self._lost_attempts = 0
        self._transports = []
        loop = asyncio.get_running_loop()
        self._create_connection = loop.create_connection
        monkeypatch.setattr(loop, "create_connection", self._connect)
        monkeypatch.setattr(web, "CONNECT_S", 0.5)
        monkeypatch.setattr(connection, "TICK_S", 0.2)

    async def _connect(self, *arguments, **options):
        if self._is_down:
            self._lost_attempts += 1
            with options.get("sock") or contextlib.nullcontext():
                await asyncio.Future()
        transport, protocol = await self._create_connection(*arguments, **options)
        self._transports.append(transport)
        return transport, protocol

    def cut(self):
        self._is_down = True
        self._lost_attempts = 0
        for transport in self._transports:
            transport.pause_reading()

    async def restore_after(self, attempts):
        await eventually_async(lambda: self._lost_attempts >= attempts, "attempts to connect")
        self._is_down = False


def list_failures(caplog):
    records = [record for record in caplog.records if "token function" in record.getMessage()]
    return [(record.name, str(record.exc_info[1])) for record in records]


@asynchronous
async def test_join_sends_its_events_after_two_outages_in_a_row(site, monkeypatch):
    line = Line(monkeypatch)
    async with join(site.url, "chat", create_secret(), timeout_s=DEADLINE_S) as room:
        await room.send("said", "before")

        for outage in ("first", "second"):
            line.cut()
            await asyncio.gather(room.send("said", outage), line.restore_after(3))

        found = await room.latest("said", 5)
    assert [event.data for event in found] == ["before", "first", "second"]


@asynchronous
async def test_a_network_that_starts_before_its_line_gets_ready(site, monkeypatch):
    line = Line(monkeypatch)
    line.cut()
    restoring = asyncio.create_task(line.restore_after(2))

    options = {"cluster_id": bytes(range(32)), "history": False, "timeout_s": DEADLINE_S}
    async with await network(peers=site.url, **options):
        assert restoring.done()


@asynchronous
async def test_a_token_function_whose_request_times_out_is_called_again(site, monkeypatch):
    line, tokens = Line(monkeypatch), []

    async def fetch_token():
        timeout = aiohttp.ClientTimeout(connect=0.5)
        async with aiohttp.request("GET", f"{site.url}/srp/peers", timeout=timeout):
            tokens.append(mint(bytes(range(32)).hex(), "ann"))
        return tokens[-1]

    line.cut()
    async with join(site.url, "chat", create_secret(), token=fetch_token, start_offline=True):
        await line.restore_after(3)

        await eventually_async(lambda: tokens, "a token")


@asynchronous
async def test_a_token_function_keeps_its_context_variables_for_the_next_attempt(site):
    attempt, seen = contextvars.ContextVar("attempt"), []
    attempt.set(1)

    async def fetch_token():
        seen.append(attempt.get())
        attempt.set(attempt.get() + 1)
        raise TimeoutError

    async with join(site.url, "chat", create_secret(), token=fetch_token, start_offline=True):
        await eventually_async(lambda: len(seen) >= 2, "a second attempt")

    assert seen[:2] == [1, 2]
    assert attempt.get() == 1


@asynchronous
async def test_a_token_function_can_give_up_and_close_its_room(site, caplog):
    joined, closed = asyncio.Event(), asyncio.Event()

    async def give_up():
        await joined.wait()
        await room.close()
        closed.set()
        raise TimeoutError("gave up")

    room = await join(site.url, "chat", create_secret(), token=give_up, start_offline=True)
    joined.set()

    await eventually_async(closed.is_set, "the end of close()")
    await eventually_async(lambda: list_failures(caplog), "the report")
    assert list_failures(caplog) == [("srpnode", "gave up")]


@asynchronous
async def test_a_token_function_that_fails_at_close_is_logged(site, caplog):
    called = asyncio.Event()

    async def fetch_token():
        called.set()
        try:
            await asyncio.Future()
        finally:
            raise OSError("no cleanup")

    async with join(site.url, "chat", create_secret(), token=fetch_token, start_offline=True):
        await called.wait()

    assert list_failures(caplog) == [("srpnode", "no cleanup")]


@asynchronous
async def test_a_token_function_can_cancel_and_await_the_other_tasks(site):
    joined, ended = asyncio.Event(), asyncio.Event()
    ours = asyncio.all_tasks()

    async def shut_down():
        await joined.wait()
        others = asyncio.all_tasks() - ours - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.wait(others)
        ended.set()

    async with join(site.url, "chat", create_secret(), token=shut_down, start_offline=True):
        joined.set()
        await eventually_async(ended.is_set, "the end of the shutdown")


@asynchronous
async def test_a_token_function_that_hangs_ends_at_its_timeout_and_at_close(site, monkeypatch):
    calls = []

    def hang():
        monkeypatch.setattr(access, "CALLBACK_S", DEADLINE_S if calls else 0.1)
        calls.append(asyncio.Future())
        return calls[-1]

    async with join(site.url, "chat", create_secret(), token=hang, start_offline=True):
        await eventually_async(lambda: len(calls) == 2, "a second call")
        assert [call.cancelled() for call in calls] == [True, False]

    assert calls[-1].cancelled()


@pytest.mark.parametrize("ending", [SystemExit, KeyboardInterrupt])
def test_a_program_with_its_own_loop_cleans_up_after_its_token_function_ends_it(site, ending):
    joined = asyncio.Event()

    async def end_program():
        await joined.wait()
        raise ending

    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        joining = join(site.url, "chat", create_secret(), token=end_program, start_offline=True)
        room = loop.run_until_complete(joining)
        joined.set()
        with pytest.raises(ending):
            loop.run_until_complete(asyncio.sleep(DEADLINE_S))

        try:
            loop.run_until_complete(room.close())
        except ending:
            pytest.fail("the exception was raised again, and interrupted close()")
