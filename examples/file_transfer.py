"""Sends a file from peer to peer, in direct messages that the receiver asks for.

On one machine, then on another, which ends when the first has the file:

python examples/file_transfer.py get SECRET FILE HOST:PORT HOST:PORT
python examples/file_transfer.py put SECRET FILE HOST:PORT HOST:PORT
"""

import asyncio
import hashlib
import sys
from collections.abc import AsyncIterator
from pathlib import Path

from terminal import run

from srpnode import Encryption, Message, Network, Peer, Subcluster, UnreachableError, network

PART_BYTES = 50_000
AHEAD = 16  # parts requested in advance
AGAIN_S = 1.0  # a best-effort peer is asked again after this time
TRIES = 30


async def part_of(path: Path, number: int) -> bytes:
    def read() -> bytes:
        with path.open("rb") as file:
            file.seek(number * PART_BYTES)
            return file.read(PART_BYTES)

    return await asyncio.to_thread(read)


async def put(room: Subcluster, path: Path) -> None:
    """Sends the file to the first who asks for it."""
    asked = room.events("ask")
    size = path.stat().st_size
    parts = -(-size // PART_BYTES)
    digest = hashlib.sha256(path.read_bytes()).hexdigest()

    async def offer() -> None:
        while True:  # who comes late hears the next one
            details = {"size": size, "parts": parts, "sha256": digest}
            await room.stream("offer", details, reliable=False)
            await asyncio.sleep(AGAIN_S)

    offering = asyncio.create_task(offer())
    try:
        async for message in asked:
            if not message.verified:
                continue
            peer = room.peers.get(message.peer_id)
            number = message.json()["part"]
            if number == parts:
                return
            if peer is not None and 0 <= number < parts:
                data = number.to_bytes(4, "big") + await part_of(path, number)
                try:
                    await peer.emit("part", data)
                except UnreachableError:
                    continue  # it asks again, or is gone
                print(f"part {number + 1} of {parts} to {peer.peer_id[:8]}", file=sys.stderr)
    finally:
        offering.cancel()


async def get(room: Subcluster, path: Path) -> None:
    """Writes the file that somebody offers. Raises ValueError if another one arrives."""
    offer: Message = await room.once("offer", timeout_s=None)
    while not offer.verified:
        offer = await room.once("offer", timeout_s=None)
    wanted = offer.json()
    sender: Peer = room.peers[offer.peer_id]
    digest = hashlib.sha256()
    with path.open("wb") as file:
        async for data in _fetch(sender, wanted["parts"]):
            digest.update(data)
            await asyncio.to_thread(file.write, data)
    if digest.hexdigest() != wanted["sha256"]:
        raise ValueError("the file that arrived is not the one that was offered")
    for _ in range(1 if sender.reliable else 3):  # tells the sender that it may exit
        await sender.emit("ask", {"part": wanted["parts"]})
    print(f"{path}: {wanted['size']} bytes", file=sys.stderr)


async def _fetch(sender: Peer, parts: int) -> AsyncIterator[bytes]:
    """The parts in order. Raises UnreachableError if the sender leaves or stays silent."""
    arriving = sender.events("part")
    early: dict[int, bytes] = {}
    asked = 0
    for number in range(parts):
        while asked < min(parts, number + (AHEAD if sender.reliable else 1)):
            await sender.emit("ask", {"part": asked})
            asked += 1
        tries = 0
        while number not in early:
            try:
                message = await asyncio.wait_for(anext(arriving), AGAIN_S)
            except (TimeoutError, StopAsyncIteration):
                tries += 1
                if tries == TRIES:
                    raise UnreachableError(f"the sender stopped at part {number}") from None
                if not sender.reliable:
                    await sender.emit("ask", {"part": number})
                continue
            if number <= (index := int.from_bytes(message[:4], "big")) < asked:
                early[index] = message[4:]
        yield early.pop(number)


async def main(what: str, secret: str, file: str, *peers: str) -> None:
    if what not in ("put", "get"):
        raise ValueError(f"{what!r}: put or get")
    net: Network
    async with await network(
        cluster_id=Encryption.create_cluster_id("srpnode files"), peers=peers
    ) as net:
        room = await net.subcluster(Encryption.create_shared_key(secret))
        await net.ready()
        await (put if what == "put" else get)(room, Path(file))


if __name__ == "__main__":
    run(main, __doc__, 5)
