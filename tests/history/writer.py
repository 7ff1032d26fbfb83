"""A member that writes to two rooms and reads them until it is closed or killed.

It takes the requests of writers.py on standard input, and reports what it does. writer.mjs is the
same for Node.js and pages.
"""

import asyncio
import contextlib
import itertools
import json
import sys

from srpnode import ClosedError, Encryption, network

PAUSE_S = 0.5
WORK_S = 0.02


def say(event, *facts):
    print(json.dumps({"event": event, "client": "", "facts": facts}), flush=True)


class Writer:
    async def start(self, run, peers, state, strict):
        """`strict` says for each room whether it is read in log order."""
        cluster_id = Encryption.create_cluster_id("chat")
        self.net = await network(cluster_id=cluster_id, peers=peers, state=state)
        self.net.on("#undelivered", lambda lost: say("problem", repr(lost)))
        self.rooms = {name: await self.join(name, strict[name]) for name in strict}
        self.is_writing = True
        self.writing = asyncio.create_task(self.write(run))

    async def join(self, name, is_strict):
        async def handle(message):
            text = message.decode().strip()
            say("started", name, text, message.cursor)
            await asyncio.sleep(WORK_S)
            say("handled", name, text, message.cursor)

        room = await self.net.subcluster(Encryption.create_shared_key(name), ordered=is_strict)
        room.on("said", handle)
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


async def serve():
    writer = Writer()
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        response = {"id": request.pop("id")}
        response["result"] = await getattr(writer, request.pop("op"))(**request)
        print(json.dumps(response), flush=True)


if __name__ == "__main__":
    asyncio.run(serve())
