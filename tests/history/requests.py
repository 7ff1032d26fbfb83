"""Requests to a room's log."""

import asyncio

from srpnode.core import logwire
from srpnode.core.logwire import PART_BYTES, LogError


async def retry(request, *arguments, **keys):
    while True:
        try:
            return await request(*arguments, **keys)
        except LogError as error:
            if error.code not in logwire.RETRYABLE:
                raise
            await asyncio.sleep(0.1)


async def send(room, record, follows=None):
    """Sends an append. Returns its request ID, and a task with its cursor or error code."""

    async def ask(offset):
        keys = {"size": len(record), "offset": offset, "follows": follows}
        try:
            return (await room.ask("append", record[offset:][:PART_BYTES], **keys)).header
        except LogError as error:
            return error.code

    for offset in range(0, len(record), PART_BYTES):
        task = asyncio.create_task(ask(offset))
        await asyncio.sleep(0)
    return room.client.last_id, task
