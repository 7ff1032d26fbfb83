"""join() for code without asyncio: the same calls without `await`, from any thread.

    from srpnode.sync import join

    with join("https://node.example.org", "my-app", secret) as room:
        room.send("said", {"text": "hello"})

Import errors, Event and the other types from srpnode.
"""

from srpnode.rooms.blocking.client import Client, connect, join
from srpnode.rooms.blocking.room import Room
from srpnode.rooms.keys import create_secret

__all__ = ["Client", "Room", "connect", "create_secret", "join"]
