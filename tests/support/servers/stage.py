"""Log services inside the test's event loop, all on one engine."""

import asyncio
import contextlib
import functools
import io
import json
import os
import time

import aiohttp
import pytest
from aiohttp import web

from srpnode.cli.main import main
from srpnode.config.load import load
from srpnode.core.logwire import LogError
from srpnode.history.engines import create_engine
from srpnode.history.serving.service import History
from srpnode.service.websocket import DirectWebSocket
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as until
from tests.support.wire.log_client import Client


class Stage(contextlib.AsyncExitStack):
    """`history` has the keys of [history]. Everything ends with the `async with` statement."""

    def __init__(self, directory, name="chat", **history):
        super().__init__()
        directory.mkdir(exist_ok=True)
        self.directory, self.name, self.history = directory, name, history
        self.file = directory / "srpnode.toml"
        self.node_directory = directory.with_name(f"node-of-{directory.name}")
        self.node_directory.mkdir(0o700, exist_ok=True)
        self.room_name = os.urandom(8).hex()
        self.configure()

    def configure(self, **application):
        self.application = application
        tables = {
            "[http]": {"state_dir": str(self.directory)},
            "[history]": self.history,
            "[[application]]": {"name": self.name, "history": "7d", **application},
        }
        lines = [f'state_dir = "{self.node_directory}"']
        for header, keys in tables.items():
            lines += [header, *(f"{key} = {json.dumps(value)}" for key, value in keys.items())]
        self.file.write_text("\n".join(lines))
        self.config = load(str(self.file)).config
        return self.config

    def make_keeper(self):
        """None: a service remembers nothing of an earlier one."""

    async def serve(self, ready=True):
        """Starts one more service. Returns its History, with `url`."""
        service = self.service = History(self.config, keeper=self.make_keeper())

        async def handle(request):
            socket = DirectWebSocket(request.transport, protocols=[History.PROTOCOL])
            await socket.prepare(request)
            await service.serve(socket, request.headers["X-Forwarded-For"])
            return socket

        await service.start()
        self.push_async_callback(service.close)
        application = web.Application()
        application.router.add_get("/srp/log", handle)
        runner = web.AppRunner(application)
        await runner.setup()
        self.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        service.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
        await until(lambda: not ready or service.status()["ready"], service.status)
        return service

    async def connect(self, address="192.0.2.1", **options):
        """A client of the newest service."""
        session = aiohttp.ClientSession(headers={"X-Forwarded-For": address})
        await self.enter_async_context(session)
        return await Client.connect(session, self.service.url, self.name, **options)

    async def room(self):
        """The test's room, at a new service."""
        await self.serve()
        return await (await self.connect()).open(self.room_name)

    async def trim(self, room, before_ms):
        """Does what the service does when the retention has passed since that time."""
        async with contextlib.AsyncExitStack() as stack:
            engine = create_engine(self.config)
            stack.push_async_callback(engine.close)
            await engine.prepare([])
            await engine.trim(room.client.cluster, before_ms)

    async def command(self, *words):
        """The JSON that `srpnode history` prints, or its error message. Sets `warnings`."""
        output, errors = io.StringIO(), io.StringIO()
        arguments = ["history", *map(str, words), "--json", "-c", str(self.file)]
        with contextlib.redirect_stdout(output), contextlib.redirect_stderr(errors):
            status = await asyncio.to_thread(main, arguments)
        self.warnings = errors.getvalue()
        return output.getvalue() + self.warnings if status else json.loads(output.getvalue())


def staged(test):
    """Runs a coroutine as a test, inside the stages among its arguments."""

    async def run(arguments):
        async with contextlib.AsyncExitStack() as stack, asyncio.timeout(2 * DEADLINE_S):
            for value in arguments.values():
                if isinstance(value, Stage):
                    await stack.enter_async_context(value)
            await test(**arguments)

    return functools.wraps(test)(lambda **arguments: asyncio.run(run(arguments)))


async def refusal(request):
    """The error code with which a request fails."""
    with pytest.raises(LogError) as caught:
        await request
    return caught.value.code


async def next_ms():
    """A time after all records so far, and before all later ones."""
    await asyncio.sleep(0.002)
    return time.time_ns() // 1_000_000
