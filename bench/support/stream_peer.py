"""srpnode's side of bench/transfers.py: stream_peer.py sender|receiver HOST BYTES TOPIC."""

import asyncio
import sys

from srpnode import network

CHUNK_BYTES = 1 << 18


async def main(role: str, host: str, size: str, topic: str) -> None:
    async def send(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        chunk = bytes(CHUNK_BYTES)
        await reader.readline()
        for left in range(int(size), 0, -CHUNK_BYTES):
            writer.write(chunk[:left])
            await writer.drain()
        writer.close()

    async with await network(
        cluster_id=bytes.fromhex(topic), peers=[f"{host}:3511", f"{host}:3512"]
    ) as net:
        await net.ready()
        room = await net.subcluster(bytes.fromhex(topic))
        if role == "sender":
            room.start_server("bench", send)
            print("ready", flush=True)
        else:
            peer = await room.once("#join")
            await receive(*await peer.open_connection("bench"), int(size))
        await asyncio.to_thread(sys.stdin.read)


async def receive(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, left: int) -> None:
    print("ready", flush=True)
    await asyncio.to_thread(sys.stdin.readline)
    writer.write(b"\n")
    while data := await reader.read(CHUNK_BYTES):
        left -= len(data)
    print("done" if left == 0 else f"{left} bytes are missing", flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
