"""Bare clients that read the cursors of a room through all faults, in a thread of their own."""

import asyncio
import itertools
import threading
from contextlib import suppress

import aiohttp

from srpnode import Encryption
from srpnode.core import logwire
from tests.support.wire.log_client import Client

RECONNECT_S = 10  # a bare client does not notice a dead connection
STALL_S = 4
FAULTS = OSError, TypeError, logwire.LogError, aiohttp.ClientError


class Followers:
    """Runs in a `with` statement. `cursors` has what each kind has read, with "gap" for a gap."""

    def __init__(self, urls, application, room):
        self._kinds = {"pushed": self._follow, "waiting": self._wait, "stalling": self._stall}
        self.cursors = {kind: [] for kind in self._kinds}
        self._urls = urls
        self._application = application
        self._key = Encryption.create_shared_key(room)
        self._is_done = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()))

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._is_done.set()
        self._thread.join()

    async def _run(self):
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._keep_reading(kind)) for kind in self._kinds]
            while not self._is_done.is_set():
                await asyncio.sleep(0.1)
            for task in tasks:
                task.cancel()

    async def _keep_reading(self, kind):
        for url in itertools.cycle(self._urls):
            with suppress(*FAULTS):
                async with aiohttp.ClientSession() as session, asyncio.timeout(RECONNECT_S):
                    client = await Client.connect(session, url, self._application)
                    await self._kinds[kind](await client.open(self._key), self.cursors[kind])
            await asyncio.sleep(0.5)

    async def _follow(self, room, cursors):
        """With so little credit, it often waits for its refill."""
        pages = await room.follow(after=_last(cursors), credit=4000)
        while True:
            before = pages.taken_bytes
            _note(await pages.take(), cursors)
            await room.client.send("refill", room=room.id.hex(), credit=pages.taken_bytes - before)

    async def _wait(self, room, cursors):
        """It follows anew for each page."""
        while True:
            _note(await room.ask("follow", after=_last(cursors), credit=1), cursors)

    async def _stall(self, room, cursors):
        """It has ample credit, but leaves its socket unread."""
        pages = await room.follow(after=_last(cursors))
        room.client.pause()
        await asyncio.sleep(STALL_S)
        room.client.resume()
        while True:
            _note(await pages.take(), cursors)


def _last(cursors):
    return cursors[-1] if cursors and cursors[-1] != "gap" else None


def _note(frame, cursors):
    if frame.header["gap"]:
        cursors.append("gap")
    cursors += [record.cursor for record in logwire.read_page(frame)]
