"""A silent member of any release: idler.py OPTIONS_AS_JSON

For each line of input it prints its counters and its number of peers. "leave" also leaves the room.
"""

import asyncio
import json
import sys

from srpnode import network


async def main():
    async with await network(cluster_id=bytes(32), **json.loads(sys.argv[1])) as net:
        room = await net.subcluster(bytes(32))
        while line := await asyncio.to_thread(sys.stdin.readline):
            if line.strip() == "leave":
                room.leave()
            peers = sum(not row["indexed"] for row in net.peers())
            print(json.dumps({**net.counters(), "peers": peers, "members": len(room.peers)}))
            sys.stdout.flush()


asyncio.run(main())
