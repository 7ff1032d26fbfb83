"""A client of join() that sends, queues and consumes until it is closed or killed.

It takes the requests of writers.py on standard input. joiner.mjs is the same for Node.js.
"""

import asyncio
import contextlib
import itertools
import json
import sys

from srpnode import ClosedError, NotAcceptedError, StillQueuedError, join

PAUSE_S = 0.3
WORK_S = 0.005
SEND_TIMEOUT_S = 1  # shorter than most faults
FAILS_EVERY = 13


def say(event, *facts):
    print(json.dumps({"event": event, "client": "", "facts": ["one", *facts]}), flush=True)


class Joiner:
    async def start(self, run, peers, state, strict):
        self.room = await join(peers, "chat", "one", public=True, state=state)
        self.calls = itertools.count(1)
        self.is_writing = True
        self.writing = asyncio.create_task(self.report_problem(self.write(run)))
        self.reading = asyncio.create_task(self.report_problem(self.read()))

    async def report_problem(self, work):
        try:
            with contextlib.suppress(ClosedError):
                await work
        except Exception as error:
            say("problem", repr(error))

    async def read(self):
        while True:
            with contextlib.suppress(ConnectionError):
                return await self.room.consume("said", self.handle, on_gap="skip")

    async def handle(self, event):
        await asyncio.sleep(WORK_S)
        if next(self.calls) % FAILS_EVERY == 0:
            raise ConnectionError("the database is down")
        say("handled", event.data.strip(), event.cursor)

    async def write(self, run):
        for batch in itertools.takewhile(lambda _: self.is_writing, itertools.count()):
            queued, sent = f"{run} {batch} 0", f"{run} {batch} 1"
            await self.room.queue("said", queued.ljust(70_000 if batch % 15 == 1 else 1))
            say("queued", queued)
            try:
                await self.room.send("said", sent, timeout_s=SEND_TIMEOUT_S)
                say("confirmed", sent)
            except StillQueuedError:
                say("queued", sent)
            except NotAcceptedError:
                say("refused", sent)
            await asyncio.sleep(PAUSE_S)

    async def finish(self):
        self.is_writing = False
        await self.writing
        await self.room.flush(None)

    async def describe(self):
        return str(self.room.status)

    async def close(self, timeout_s):
        await self.room.close(timeout_s)


async def serve():
    joiner = Joiner()
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        number = request.pop("id")
        result = await getattr(joiner, request.pop("op"))(**request)
        print(json.dumps({"id": number, "result": result}), flush=True)


if __name__ == "__main__":
    asyncio.run(serve())
