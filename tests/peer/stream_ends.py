"""Two members with a byte stream between them."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace

from srpnode import Encryption
from tests.support.base.waiting import eventually_async as eventually

KEY = Encryption.create_shared_key("streams")


@asynccontextmanager
async def two_members(new_world):
    """`room` is the server's; `peer` is the server as the client sees it."""
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        client, server = await world.peer(), await world.peer()
        own_room, room = await client.subcluster(KEY), await server.subcluster(KEY)
        await eventually(lambda: own_room.peers and room.peers, "both have joined")
        room.start_server("echo", echo)
        yield SimpleNamespace(
            world=world,
            client=client,
            server=server,
            own_room=own_room,
            room=room,
            peer=own_room.peers[server.peer_id],
        )


async def echo(reader, writer):
    writer.write(await reader.read())
    writer.close()


async def open_both_ends(pair):
    accepted = asyncio.Future()
    async with await pair.room.start_server("once", lambda *ends: accepted.set_result(ends)):
        return *await pair.peer.open_connection("once"), *await accepted
