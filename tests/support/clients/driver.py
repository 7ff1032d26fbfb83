"""Hosts Python peers. Requests, answers and events are those of tests/reference/driver.mjs.

python -m tests.support.clients.driver

tests/compat also runs this file with the previous release.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import sys
from base64 import b64decode
from typing import Any

from srpnode import Encryption, Message, Network, Subcluster, network

ROOM_OPTIONS = {"socketPeers": "socket_peers", "clearSignatures": "clear_signatures"}


def say(**message: Any) -> None:
    print(json.dumps(message), flush=True)


class Host:
    """Peers by name, and their subclusters."""

    def __init__(self) -> None:
        self.peers: dict[str, Network] = {}
        self.room_options: dict[str, dict[str, Any]] = {}
        self.subclusters: dict[tuple[str, str], Subcluster] = {}
        self.series: dict[str, list[Message]] = {}

    async def create(self, client: str, cluster: str, **more: Any) -> dict[str, int]:
        net = await network(
            cluster_id=Encryption.create_cluster_id(cluster),
            peer_id=more["peerId"],
            peers=more["nodes"],
            address=more["address"] if more["address"].startswith("127.") else "0.0.0.0",
        )
        self.peers[client] = net
        self.room_options[client] = {
            ROOM_OPTIONS[name]: value for name, value in more.get("roomOptions", {}).items()
        }
        net.on("#undelivered", lambda _: None)  # tests judge by what arrives
        net.on("#ready", lambda _: say(event="ready", client=client))
        return {"port": 0, "probePort": 0}

    async def info(self, client: str) -> dict[str, Any]:
        net = self.peers[client]
        peers = [peer for room in net.subclusters.values() for peer in room.peers.values()]
        paths = [{"peerId": peer.peer_id, "path": peer.path} for peer in peers]
        return {"transport": net.transport, "peers": paths}

    async def join(self, client: str, subcluster: str) -> dict[str, str]:
        key = Encryption.create_shared_key(subcluster)
        joined = await self.peers[client].subcluster(key, **self.room_options[client])
        self.subclusters[client, subcluster] = joined
        joined.on("#join", lambda peer: say(event="join", client=client, peerId=peer.peer_id))
        joined.on("#leave", lambda peer: say(event="leave", client=client, peerId=peer.peer_id))
        joined.on("series", self.series.setdefault(client, []).append)
        return {"subclusterId": joined.subcluster_id.hex()}

    async def listen(self, client: str, subcluster: str, event: str) -> None:
        def tell(message: Message) -> None:
            say(
                event="message",
                client=client,
                opened=True,
                verified=message.signed,
                isTagged=message.verified,
                size=len(message),
                sha256=hashlib.sha256(message).hexdigest(),
            )

        if (client, subcluster) not in self.subclusters:
            await self.join(client, subcluster)
        self.subclusters[client, subcluster].on(event, tell)

    async def emit(self, client: str, subcluster: str, event: str, data: str) -> dict[str, Any]:
        ids = await self.subclusters[client, subcluster].emit(event, b64decode(data))
        return {"packetIds": [packet_id.hex() for packet_id in ids]}

    async def stream(self, client: str, subcluster: str, event: str, data: str, to: str) -> None:
        await self.subclusters[client, subcluster].peers[to].emit(event, b64decode(data))

    async def send(self, client, subcluster, sizes, to):
        """Sends random direct messages, and returns their digests."""
        peer = self.subclusters[client, subcluster].peers[to]
        payloads = [os.urandom(size) for size in sizes]
        for payload in payloads:
            await peer.emit("series", payload)
        return [hashlib.sha256(payload).hexdigest()[:8] for payload in payloads]

    async def received(self, client, sender):
        messages = [each for each in self.series[client] if each.peer_id == sender]
        return [hashlib.sha256(message).hexdigest()[:8] for message in messages]

    async def streaming(self, client, subcluster, action, to=None, **options):
        from tests.support.clients import streaming  # not on the path of a release

        room = self.subclusters[client, subcluster]
        return await getattr(streaming, action)(room.peers[to] if to else room, **options)

    async def flush(self, client):
        await self.peers[client].flush()

    async def members(self, client, subcluster):
        return {
            peer_id: {"reliable": peer.reliable, "key": peer.public_key and peer.public_key.hex()}
            for peer_id, peer in self.subclusters[client, subcluster].peers.items()
        }

    async def reply(self, client, subcluster, text):
        room = self.subclusters[client, subcluster]
        await room.emit("thread", text, parent=[None, *room.history("thread")][-1])

    async def thread(self, client, subcluster):
        return [
            {
                "text": message.decode(),
                "clock": message.clock,
                "id": message.packet_id.hex(),
                "parent": message.parent and message.parent.hex(),
                "author": message.author and message.author.hex(),
            }
            for message in self.subclusters[client, subcluster].history("thread")
        ]

    async def close(self, client: str) -> None:
        await self.peers[client].close()

    async def errors(self) -> list[str]:
        return [f"{name}: unreadable packets" for name, net in self.peers.items() if net.unreadable]


async def main() -> None:
    """Serves requests, lines of JSON, until standard input ends."""
    host = Host()
    lines = asyncio.StreamReader(limit=1 << 24)
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(lines), sys.stdin
    )
    async for line in lines:
        request = json.loads(line)
        number, operation = request.pop("id"), getattr(host, request.pop("op"))
        try:
            say(id=number, result=await operation(**request))
        except Exception as error:
            say(id=number, error=repr(error))
    for net in host.peers.values():
        await net.close()


if __name__ == "__main__":
    asyncio.run(main())
