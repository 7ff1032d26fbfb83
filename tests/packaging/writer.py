"""Publishes numbers through a URL until its input ends, and prints each one that is confirmed."""

import asyncio
import itertools
import sys

from srpnode import Encryption, network

APPLICATION, ROOM, EVENT = "chat", "a-secret-of-enough-length", "number"
PAUSE_S = 0.5


async def main(url):
    end = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    cluster_id = Encryption.create_cluster_id(APPLICATION)
    async with await network(cluster_id=cluster_id, peers=url) as net:
        room = await net.subcluster(Encryption.create_shared_key(ROOM))
        for number in itertools.count():
            await room.emit(EVENT, str(number))
            await room.flush()
            print(number, flush=True)
            await asyncio.wait([end], timeout=PAUSE_S)
            if end.done():
                return


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
