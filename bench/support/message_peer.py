"""Direct messages for bench/transfers.py: message_peer.py sender|receiver HOST BYTES TOPIC SIZE."""

import asyncio
import sys

from srpnode import Message, network


async def main(role: str, host: str, total: str, topic: str, size: str) -> None:
    left = int(total)

    async def send(request: Message) -> None:
        peer, payload = room.peers[request.peer_id], bytes(int(size))
        for _ in range(left // len(payload)):
            await peer.emit("data", payload)

    def count(message: Message) -> None:
        nonlocal left
        left -= len(message)
        if left == 0:
            print("done", flush=True)

    async with await network(
        cluster_id=bytes.fromhex(topic), peers=[f"{host}:3511", f"{host}:3512"]
    ) as net:
        await net.ready()
        room = await net.subcluster(bytes.fromhex(topic))
        room.on("start", send)
        room.on("data", count)
        if role == "receiver":
            await room.once("#join")
        print("ready", flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        await room.stream("start", b"")
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
