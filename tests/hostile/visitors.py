"""Real clients for the soak, over UDP, TCP and WebSocket: python -m tests.hostile.visitors URL

Each visitor joins a room, catches up, writes to its history, and leaves. Each room also has a
reader that stays. When standard input ends, the totals are printed as JSON.
"""

import asyncio
import itertools
import json
import sys
from collections import Counter

from srpnode import Encryption, network
from tests.support.base.waiting import DEADLINE_S

APPLICATION = "soak"
# The firewall of the soak leaves each /16 only this transport.
NETWORKS = {"udp": "127.200", "tcp": "127.201", "websocket": "127.202"}
ROOMS = 3
EVENTS = 20  # of a visit
PAUSE_S = 0.25
LARGE_BYTES = 70_000


class Visitors:
    def __init__(self, url):
        self.url = url
        self.totals = Counter()
        self.confirmed = set()
        self.received = Counter()
        self.is_ending = False

    async def connect(self, address):
        cluster_id = Encryption.create_cluster_id(APPLICATION)
        return await network(cluster_id=cluster_id, peers=self.url, address=address)

    async def read(self, net, number):
        room = await net.subcluster(Encryption.create_shared_key(f"room {number}"))
        room.on("said", lambda message: self.received.update([message.decode().strip()]))
        room.on("#gap", lambda _: self.totals.update(["gaps"]))

    async def visit(self, prefix, number):
        address = f"{prefix}.{number % 250}.{1 + number // 250 % 250}"
        async with await self.connect(address) as net:
            await net.ready()
            room = await net.subcluster(Encryption.create_shared_key(f"room {number % ROOMS}"))
            texts = [f"{prefix}-{number}-{each}" for each in range(EVENTS)]
            for text in texts:
                await room.emit("said", text.ljust(LARGE_BYTES if text is texts[0] else 200))
                await asyncio.sleep(PAUSE_S)
            await room.flush()
            self.confirmed.update(texts)
            self.totals[f"visits_{net.transport}"] += 1

    async def keep_visiting(self, prefix):
        for number in itertools.takewhile(lambda _: not self.is_ending, itertools.count()):
            try:
                await asyncio.wait_for(self.visit(prefix, number), DEADLINE_S)
            except Exception as error:
                self.totals["failed_visits"] += 1
                print(f"visit {number} from {prefix}: {error!r}", file=sys.stderr, flush=True)
                await asyncio.sleep(1)

    async def run(self):
        async with await self.connect(f"{NETWORKS['udp']}.255.1") as net:
            for number in range(ROOMS):
                await self.read(net, number)
            visits = asyncio.gather(*map(self.keep_visiting, NETWORKS.values()))
            await asyncio.to_thread(sys.stdin.read)
            self.is_ending = True
            await visits
            for _ in range(int(DEADLINE_S)):
                if self.confirmed <= self.received.keys():
                    break
                await asyncio.sleep(1)
        return {
            **self.totals,
            "confirmed": len(self.confirmed),
            "lost": len(self.confirmed - self.received.keys()),
            "doubled": sum(count > 1 for count in self.received.values()),
        }


if __name__ == "__main__":
    print(json.dumps(asyncio.run(Visitors(sys.argv[1]).run())))
