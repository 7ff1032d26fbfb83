"""Shows who is here: a line for everybody who comes, changes state or goes.

python examples/presence.py TEAM NAME HOST:PORT HOST:PORT

Type a line to change your state: busy, at lunch, …

This example uses the lower layer, network(). Most programs need only join(): see hello.py.
"""

import asyncio
import contextlib

from terminal import lines, run, show

from srpnode import Encryption, Message, Peer, network

TTL_S = 60.0  # states are of no interest later
AGAIN_S = 20.0


class Presence:
    """The newest state of each person, by signing key."""

    def __init__(self) -> None:
        self.states: dict[bytes, tuple[str, str, float]] = {}
        self.authors: set[bytes] = set()  # they sign whole events, so anything less is forged

    def heard(self, message: Message) -> None:
        if message.author:
            self.authors.add(message.author)
        elif not message.verified or message.public_key in self.authors:
            return
        said = message.json()
        before = self.states.get(message.public_key)
        if before is not None and before[2] >= message.sent_s:
            return  # an older state that came later
        self.states[message.public_key] = (said["name"], said["state"], message.sent_s)
        if before is None or before[1] != said["state"]:
            show(f"{said['name']}: {said['state']}")

    def left(self, peer: Peer) -> None:
        before = self.states.get(peer.public_key or b"")
        if peer.public_key and before and before[1] != "gone":
            self.states[peer.public_key] = (before[0], "gone", before[2])
            show(f"{before[0]}: gone")


async def main(team: str, name: str, *peers: str) -> None:
    presence = Presence()
    state = "here"
    changed = asyncio.Event()

    async def typed() -> None:
        nonlocal state
        async for line in lines():
            state = line.strip() or "here"
            changed.set()

    async with await network(
        cluster_id=Encryption.create_cluster_id("srpnode presence"), peers=peers
    ) as net:
        room = await net.subcluster(Encryption.create_shared_key(team))
        room.on("state", presence.heard)
        room.on("#leave", presence.left)
        room.on("#undelivered", lambda _: None)  # in an outage states expire, and later ones follow

        @room.on("#join")
        def joined(peer: Peer) -> None:
            changed.set()  # tell the new one at once

        await net.ready()
        typing = asyncio.create_task(typed())
        typing.add_done_callback(lambda _: changed.set())
        try:
            while not typing.done():
                changed.clear()
                await room.emit("state", {"name": name, "state": state}, ttl_s=TTL_S)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(AGAIN_S):
                        await changed.wait()
            await room.emit("state", {"name": name, "state": "gone"}, ttl_s=TTL_S)
        finally:
            typing.cancel()


if __name__ == "__main__":
    run(main, __doc__, 4)
