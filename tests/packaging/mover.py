"""Queues numbered events until its input ends, and prints all that consume() and on() get.

mover.py URL STATE-FOLDER. mover.mjs is the same for Node.js.
"""

import asyncio
import itertools
import sys

from srpnode import join

PAUSE_S = 0.2


def say(*words):
    print(*words, flush=True)


async def write(room):
    end = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    for number in itertools.count():
        await room.queue("said", f"python-{number}")
        say("queued", f"python-{number}")
        await asyncio.wait([end], timeout=PAUSE_S)
        if end.done():
            say("ended", number)
            return


async def main(url, state):
    async with await join(url, "kept", "a room that moves", state=state) as room:
        room.on("said", lambda event: say("heard", event.data), after="start")
        await asyncio.gather(
            room.consume("said", lambda event: say("consumed", event.data)), write(room)
        )


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
