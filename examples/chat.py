"""A chat room. Its name is its key. Latecomers see the last six hours.

python examples/chat.py ROOM NAME HOST:PORT HOST:PORT

A line goes to the room; /name TEXT goes to one person alone; /history shows all lines in order.

This example uses the lower layer, network(). Most programs need only join(): see hello.py.
"""

import asyncio
import contextlib
import time

from terminal import lines, run, show

from srpnode import Encryption, Message, Peer, Subcluster, UnreachableError, network

BACKFILL_S = 1.0  # stored lines arrive in any order, so they are collected and sorted


class Room:
    """Everything that is said goes to `show`."""

    def __init__(self, room: Subcluster, name: str) -> None:
        self.room = room
        self.name = name
        self.people: dict[str, Peer] = {}
        self.known_names: set[str] = set()  # also of those who have left
        self.started_s = time.time()
        self.unshown: list[Message] = []
        room.on("#undelivered", lambda failure: self.show(f"* {failure}"))
        room.on("said", self.said)
        room.on("#join", self.joined)
        room.on("#leave", self.left)

    def show(self, text: str) -> None:
        show(text)

    async def said(self, message: Message) -> None:
        self.unshown.append(message)
        if len(self.unshown) == 1:
            await asyncio.sleep(BACKFILL_S if message.sent_s < self.started_s else 0)
            messages, self.unshown = self.unshown, []
            self.show_lines(messages)

    def show_lines(self, messages: list[Message]) -> None:
        for message in sorted(messages, key=lambda message: message.order):
            with contextlib.suppress(ValueError, KeyError, TypeError):  # not a chat line
                if message.verified:
                    said = message.json()
                    self.show(f"{said['name']}: {said['text']}")
                    self.known_names.add(str(said["name"]))

    async def joined(self, peer: Peer) -> None:
        peer.on("name", lambda message: self.named(peer, message))
        peer.on("whisper", lambda message: self.show(f"({self.who(peer)}): {message.decode()}"))
        await peer.emit("name", self.name)

    def named(self, peer: Peer, message: Message) -> None:
        name = message.decode()
        if name not in self.people:
            self.show(f"* {name} is here")
        self.people[name] = peer
        self.known_names.add(name)

    def left(self, peer: Peer) -> None:
        for name in [name for name, known in self.people.items() if known is peer]:
            del self.people[name]
            self.show(f"* {name} left")

    def who(self, peer: Peer) -> str:
        return next(
            (name for name, known in self.people.items() if known is peer), peer.peer_id[:8]
        )

    def find_name(self, line: str) -> str:
        """The name after the slash. "Ann Lee" comes before "Ann", even if she has left."""
        names = (name for name in self.known_names if f"{line} ".startswith(f"/{name} "))
        return max(names, key=len, default=line[1:].partition(" ")[0])

    async def say(self, line: str) -> None:
        if line == "/history":
            self.show_lines(self.room.history("said"))
            return
        if not line.startswith("/"):
            await self.room.emit("said", {"name": self.name, "text": line})
            return
        name = self.find_name(line)
        text = line[len(f"/{name} ") :]
        if name not in self.people:
            self.show(f"* nobody here is called {name}")
            return
        try:
            await self.people[name].emit("whisper", text)
        except UnreachableError as error:
            self.show(f"* {error}")


async def main(room_name: str, name: str, *peers: str) -> None:
    async with await network(
        cluster_id=Encryption.create_cluster_id("srpnode chat"), peers=peers
    ) as net:
        room = Room(await net.subcluster(Encryption.create_shared_key(room_name)), name)
        info = await net.ready()
        room.show(f"* at {info.address}:{info.port}")
        async for line in lines():
            await room.say(line)


if __name__ == "__main__":
    run(main, __doc__, 4)
