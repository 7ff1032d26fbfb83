"""A member that writes to two rooms and reads them until it is closed or killed.

It takes the requests of writers.py on standard input, and reports what it does. writer.mjs is the
same for Node.js and pages.

In a strict room, its callback fails now and then. The other room has callbacks that wait for a
batch in odd runs, and in even runs a loop that fails and starts again.
"""

import asyncio
import contextlib
import itertools
import json
import sys

from srpnode import ClosedError, Encryption, network

PAUSE_S = 0.5
WORK_S = 0.02
FAILS_EVERY = 50  # calls in a strict room
BATCH = 5
BATCH_S = 0.3
RESTART_S = 0.2


def say(event, *facts):
    print(json.dumps({"event": event, "client": "", "facts": facts}), flush=True)


def describe(room_name, message):
    return room_name, message.decode().strip(), message.cursor


def listen_and_fail(room, name):
    calls = itertools.count(1)

    @room.on("said")
    async def handle(message):
        if next(calls) % FAILS_EVERY == 0:
            raise ConnectionError("the database is down")
        say("started", *describe(name, message))
        await asyncio.sleep(WORK_S)
        say("handled", *describe(name, message))


def listen_in_batches(room, name):
    rows = []

    @room.on("said")
    async def handle(message):
        say("started", *describe(name, message))
        rows.append(written := asyncio.Event())
        if len(rows) < BATCH:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(written.wait(), BATCH_S)
        while rows and not written.is_set():
            rows.pop(0).set()
        say("handled", *describe(name, message))


class RestartingLoop:
    """Fails only while events wait for it. A loop that has caught up leaves no backlog."""

    def __init__(self, room, name):
        self.name, self.waiting, self.last = name, 0, None
        room.on("said", self.count)
        self.task = asyncio.create_task(self.restart(room))

    def count(self, _):
        self.waiting += 1

    async def restart(self, room):
        while True:
            try:
                return await self.consume(room)
            except ConnectionError:
                await asyncio.sleep(RESTART_S)

    async def consume(self, room):
        taken = 0
        async for message in room.events("said"):
            taken += 1
            self.last = describe(self.name, message)
            say("started", *self.last)
            await asyncio.sleep(WORK_S)
            say("handled", *self.last)
            self.waiting -= 1
            if taken > FAILS_EVERY / 5 and self.waiting:
                say("unfinished", *self.last)
                raise ConnectionError("the database is down")


class Writer:
    async def start(self, run, peers, state, strict):
        """`strict` says for each room whether it is read in log order."""
        cluster_id = Encryption.create_cluster_id("chat")
        self.net = await network(cluster_id=cluster_id, peers=peers, state=state)
        self.net.on("#undelivered", lambda lost: say("problem", repr(lost)))
        self.loop = None
        self.rooms = {name: await self.join(name, strict[name], run) for name in strict}
        self.is_writing = True
        self.writing = asyncio.create_task(self.write(run))

    async def join(self, name, is_strict, run):
        room = await self.net.subcluster(Encryption.create_shared_key(name), ordered=is_strict)
        if is_strict:
            listen_and_fail(room, name)
        elif int(run.split()[1]) % 2:
            listen_in_batches(room, name)
        else:
            self.loop = RestartingLoop(room, name)
        room.on(
            "#warning", lambda error: error.code == "no_listener" and say("problem", str(error))
        )
        room.on("#gap", lambda _: say("problem", f"a gap in {name}"))
        return room

    async def write(self, run):
        with contextlib.suppress(ClosedError):
            for batch in itertools.takewhile(lambda _: self.is_writing, itertools.count()):
                name = list(self.rooms)[batch % 2]
                sizes = 1, 70_000 if batch % 15 == 1 else 2000, 1
                texts = [f"{run} {batch} {i} {size}" for i, size in enumerate(sizes)]
                for text, size in zip(texts, sizes, strict=True):
                    await self.rooms[name].emit("said", text.ljust(size))
                await self.rooms[name].flush(None)
                say("confirmed", name, texts)
                await asyncio.sleep(PAUSE_S)

    async def finish(self):
        self.is_writing = False
        await self.writing
        await self.net.flush(None)
        assert self.net.counters()["tasks_restarted"] + self.net.unreadable == 0

    async def describe(self):
        counters = {name: count for name, count in self.net.counters().items() if count}
        rooms = [[room.synced, len(room.peers)] for room in self.rooms.values()]
        return {"counters": counters, "online": self.net.online, "rooms": rooms}

    async def close(self, timeout_s):
        self.writing.cancel()
        await self.net.close(timeout_s)
        if self.loop and self.loop.last:  # the timeout may have cut it off
            self.loop.task.cancel()
            say("unfinished", *self.loop.last)


async def serve():
    writer = Writer()
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        response = {"id": request.pop("id")}
        response["result"] = await getattr(writer, request.pop("op"))(**request)
        print(json.dumps(response), flush=True)


if __name__ == "__main__":
    asyncio.run(serve())
