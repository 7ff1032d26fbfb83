"""A reader for aging.py: python aging_reader.py URL APPLICATION STATE STEP COUNT [EVENTS]"""

import asyncio
import json
import os
import sys
import time
from pathlib import Path

from srpnode import Encryption, Network, network


async def read(net: Network, number: int, events: int) -> None:
    """Joins a room, keeps none of its events, and stays."""
    room, heard = await net.subcluster(Encryption.create_shared_key(f"room {number}")), 0

    @room.on("said")
    def count(_: bytes) -> None:
        nonlocal heard
        heard += 1

    await room.once("#synced", None)
    if heard != events:
        raise RuntimeError(f"room {number} has delivered {heard} events")


async def forget(net: Network, number: int) -> None:
    key = Encryption.create_shared_key(f"room of job {number}")
    room = await net.subcluster(key)
    for text in ("started", "done"):
        await room.emit("said", text)
    await room.flush()
    await net.forget(key)


async def main(url: str, application: str, state: str, step: str, *numbers: str) -> None:
    count, *events = map(int, numbers)
    cluster_id = Encryption.create_cluster_id(application)
    async with await network(cluster_id=cluster_id, peers=url, state=state) as net:
        await net.ready()
        for number in range(count):
            await (read(net, number, *events) if step == "read" else forget(net, number))
        pages = int(Path("/proc/self/statm").read_text().split()[1])
        print(json.dumps({"cpu_s": time.process_time(), "rss": pages * os.sysconf("SC_PAGE_SIZE")}))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
