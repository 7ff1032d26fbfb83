"""An application that sends every member 20 messages a second, and reports what it sees.

python -m tests.support.lab.talker OPTIONS_AS_JSON
"""

import asyncio
import json
import sys
import time

from srpnode import Encryption, NetworkError, network


def tell(event, value=None):
    print(json.dumps({"id": 1, "event": event, "value": value, "at": time.monotonic()}), flush=True)


async def talk(room):
    while True:
        await room.stream("tick", b"x", reliable=False)
        await asyncio.sleep(0.05)


async def main():
    tell("start")
    net = await network(cluster_id=Encryption.create_cluster_id("lab"), **json.loads(sys.argv[1]))
    room = await net.subcluster(Encryption.create_shared_key("lab"))
    net.on("#ready", lambda _: tell("ready"))
    net.on("#offline", lambda _: tell("offline"))
    room.on("#join", lambda peer: tell("path", peer.path))
    room.on("#path", lambda peer: tell("path", peer.path))
    room.on("#leave", lambda _: tell("leave"))
    room.on("tick", lambda _: tell("tick"))
    room.on("event", lambda message: tell("event", len(message)))
    talking = asyncio.create_task(talk(room))
    while line := await asyncio.to_thread(sys.stdin.readline):  # Windows cannot select on a pipe
        ((action, size),) = json.loads(line).items()
        try:
            await getattr(room, action)("event", bytes(size))
        except NetworkError as error:
            tell("refused", type(error).__name__)
    talking.cancel()


asyncio.run(main())
