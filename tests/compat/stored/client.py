"""An application with stored state, for any release: client.py STEP ARGUMENTS-AS-JSON

client.mjs has the same steps.
"""

import asyncio
import contextlib
import json
import sys
import time

import srpnode

KEY = bytes([7] * 32)


@contextlib.asynccontextmanager
async def member(options):
    net = await srpnode.network(cluster_id=KEY, **options)
    try:
        yield net, await net.subcluster(KEY)
    finally:
        await net.close(0)


async def queue(sender, text):
    """Leaves an event in the outbox of a peer that is offline."""
    async with member(sender) as (_, room):
        await room.emit("news", text)
        return room.history()[-1].clock


async def deliver(sender, reader, count):
    """Runs until the reader's history has `count` events."""
    delivered = []
    async with member(reader) as (reading, room):
        room.on("news", lambda message: delivered.append(message.decode()))
        await reading.ready(60)
        async with member(sender) as (sending, _):
            while len(room.history()) < count or not room.peers:
                await asyncio.sleep(0.05)
            await sending.flush(60)
            await reading.close(0)  # while it still knows the sender
            return {
                "identities": [[net.peer_id, net.public_key.hex()] for net in (sending, reading)],
                "history": [[m.decode(), m.clock, m.author.hex()] for m in room.history()],
                "delivered": delivered,
            }


async def write(sender, texts):
    async with member(sender) as (_, room):
        for text in texts:
            await room.emit("news", text)
        await room.flush(60)


async def read(reader):
    """Commits the outbox. Returns the events and gaps up to the end of the room's history."""
    delivered = []
    async with member(reader) as (_, room):
        room.on("news", lambda message: delivered.append(message.decode()))
        room.on("#gap", lambda _: delivered.append("#gap"))
        while not room.synced:
            await asyncio.sleep(0.05)
        await room.flush(60)
    return delivered


async def idle(reader):
    async with member(reader):
        await asyncio.sleep(90)


def main(step, time_s, **arguments):
    real_ns, shift_ns = time.time_ns, time_s * 10**9 - time.time_ns()
    time.time_ns = lambda: real_ns() + shift_ns
    time.time = lambda: time.time_ns() / 1e9
    print(json.dumps(asyncio.run(globals()[step](**arguments))))


if __name__ == "__main__":
    main(sys.argv[1], **json.loads(sys.argv[2]))
