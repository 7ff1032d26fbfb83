"""A member of a room without history: bot.py OPTIONS. bot.mjs does the same in srpnode.js.

It prints each event and warning. Each line of its input is a list of events to emit and flush.
"""

import asyncio
import json
import sys

from srpnode import Encryption, network


def show(message):
    proof = "verified" if message.verified else "signed" if message.signed else "unproven"
    print(message.decode().rstrip(), proof, flush=True)


async def main(cluster, **options):
    async with await network(cluster_id=bytes.fromhex(cluster), **options) as net:
        room = await net.subcluster(Encryption.create_shared_key("lobby"), socket_peers=True)
        room.on("mew", lambda message: None if message.peer_id else show(message))
        room.on("#warning", lambda warning: print(warning.code, flush=True))
        while (line := await asyncio.to_thread(sys.stdin.readline)).strip():
            for text, ttl_s in json.loads(line):
                await room.emit("mew", text, ttl_s=ttl_s)
            await room.flush()
            print("confirmed", flush=True)
    print("closed", flush=True)


if __name__ == "__main__":
    asyncio.run(main(**json.loads(sys.argv[1])))
