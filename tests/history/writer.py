"""A member that writes and reads until it is killed: writer.py FOLDER RUN PEER...

It prints a JSON line for each confirmed and each received event. writer.mjs does the same.
When the file FOLDER/../stop exists, it only reads.
"""

import asyncio
import itertools
import json
import sys
from pathlib import Path

from srpnode import Encryption, network


def say(*facts):
    print(json.dumps(facts), flush=True)


async def main(folder, run, *peers):
    cluster_id = Encryption.create_cluster_id("chat")
    net = await network(cluster_id=cluster_id, peers=list(peers), state=folder)
    room = await net.subcluster(Encryption.create_shared_key("faults"))
    room.on("said", lambda message: say("received", message.decode().strip(), message.cursor))
    room.on("#gap", lambda _: say("gap"))
    for batch in itertools.takewhile(
        lambda _: not Path(folder, "../stop").exists(), itertools.count()
    ):
        texts = [f"{run}-{batch}-{size}" for size in (1, 2, 70_000 if batch % 16 == 1 else 2000)]
        for text in texts:
            await room.emit("said", text.ljust(int(text.rpartition("-")[2])))
        await room.flush(None)
        say("confirmed", *texts)
        await asyncio.sleep(0.3)
    await room.flush(None)
    say("done", net.counters()["tasks_restarted"] + net.unreadable)
    await asyncio.Future()


if __name__ == "__main__":
    asyncio.run(asyncio.wait_for(main(*sys.argv[1:]), 3600))
