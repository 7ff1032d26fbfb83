"""For bench/calls.py: peer.py callee|caller HOST. peer.js is its twin."""

import asyncio
import statistics
import sys
import time

from srpnode import Member, Room, join

DATA = {"text": "x" * 89}  # 100 bytes of JSON


async def work(room: Room, callee: Member, count: int) -> list[float]:
    times_ms = []
    for _ in range(count):
        start_s = time.perf_counter()
        if await room.call(callee, "echo", DATA) != DATA:
            raise RuntimeError("a wrong result")
        times_ms.append(1000 * (time.perf_counter() - start_s))
    return times_ms


async def main(role: str, host: str) -> None:
    async with await join(host, "bench", "the secret of the benchmark") as room:
        members: list[Member] = []
        room.on_members(members.extend)
        room.handle("echo", lambda call: call.data)
        while role == "caller" and not members:
            await asyncio.sleep(0.1)
        print("ready", flush=True)
        while line := await asyncio.to_thread(sys.stdin.readline):
            count, width = map(int, line.split())
            workers = (work(room, members[0], count // width) for _ in range(width))
            times_ms = [each for times in await asyncio.gather(*workers) for each in times]
            print("done", statistics.median(times_ms), sep="\n", flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
