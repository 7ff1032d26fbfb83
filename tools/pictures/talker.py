"""Peers that publish now and then: python -m tools.pictures.talker CLUSTER PEERS HOST:PORT…"""

import asyncio
import random
import sys

from srpnode import Encryption, network


async def talk(cluster: str, peers: list[str]) -> None:
    """One peer, until the program is killed."""
    async with await network(cluster_id=Encryption.create_cluster_id(cluster), peers=peers) as net:
        room = await net.subcluster(Encryption.create_shared_key("room"))
        await net.ready(60)
        while True:
            await asyncio.sleep(random.expovariate(1))
            await room.emit("said", bytes(random.randrange(100, 900)))


async def main(cluster: str, count: str, *peers: str) -> None:
    await asyncio.gather(*(talk(cluster, list(peers)) for _ in range(int(count))))


asyncio.run(main(*sys.argv[1:]))
