"""What `srpnode send` and `srpnode receive` share: their protocol, and the progress display.

Messages are lines of JSON. Either end can send {"error": TEXT} in place of a message.

    sender      the number of entries, then each entry; a folder precedes its contents
    receiver    for each file, the size and SHA-256 of the part that it already has
    sender      for each file, the offset it starts at, the raw bytes, and the file's SHA-256
    receiver    "done", once everything is on disk under its final name
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple

from srpnode.cli.rendezvous import say

if TYPE_CHECKING:
    from hashlib import _Hash

    from srpnode.peer.subcluster import Peer

CHUNK_BYTES = 1 << 18
ENTRIES_MAX = 1_000_000
LISTING_BYTES_MAX = 200_000_000  # of all paths together
NAME_BYTES_MAX, DEPTH_MAX = 255, 200
REFRESH_S = 0.1
PUNCH_S = 2.0  # a transfer starts on the relay; by now it would have moved to a direct path
RELAYED = (
    "There is no direct path, so the transfer is relayed. The node's rate limit caps its speed."
)


class TransferError(Exception):
    """The other end reported a problem or broke the protocol."""


class Entry(NamedTuple):
    """A file, or with size None a folder. The path starts with the name of what is sent."""

    path: str
    size: int | None
    is_executable: bool = False


async def write_message(writer: asyncio.StreamWriter, value: Any) -> None:
    writer.write(json.dumps(value).encode() + b"\n")
    await writer.drain()


async def read_message(reader: asyncio.StreamReader) -> Any:
    """Raises TransferError, ConnectionError."""
    try:
        value = json.loads(await reader.readuntil())
    except asyncio.IncompleteReadError:
        raise ConnectionResetError("the other end stopped early") from None
    except (ValueError, RecursionError, asyncio.LimitOverrunError):
        raise TransferError("the other end sent an invalid message") from None
    if isinstance(value, dict):
        raise TransferError(f"the other end reports: {value.get('error')}")
    return value


async def read_listing(reader: asyncio.StreamReader) -> list[Entry]:
    """Reads the entries, and checks that they form one tree. Raises TransferError."""
    count = await read_message(reader)
    if not isinstance(count, int) or not 1 <= count <= ENTRIES_MAX:
        raise TransferError(f"a transfer must have 1 to {ENTRIES_MAX} files and folders")
    entries: dict[str, Entry] = {}
    room = LISTING_BYTES_MAX
    for _ in range(count):
        match await read_message(reader):
            case [str(path), None | int() as size, bool(is_executable)] if (size or 0) >= 0:
                if not _extends_tree(path, entries):
                    raise TransferError(f"the sender listed the unsafe path {path[:200]!a}")
                entries[path] = Entry(path, size, is_executable)
            case _:
                raise TransferError("the sender listed an invalid entry")
        if (room := room - len(path)) < 0:
            raise TransferError("the list of files is too long: send an archive")
    return list(entries.values())


def _extends_tree(path: str, entries: dict[str, Entry]) -> bool:
    """Whether the path is the root, or a new, plain name in a folder that is already listed."""
    parent, slash, name = path.rpartition("/")
    try:
        is_plain = 0 < len(os.fsencode(name)) <= NAME_BYTES_MAX and "\0" not in name
    except UnicodeError:
        return False
    if not is_plain or name in (".", "..") or path in entries or path.count("/") > DEPTH_MAX:
        return False
    return parent in entries and entries[parent].size is None if entries else not slash


async def hash_start(file: BinaryIO, size: int) -> _Hash:
    """Hashes the first bytes of a file, without blocking the event loop for long."""
    digest = hashlib.sha256()
    while data := file.read(min(CHUNK_BYTES, size - file.tell())):
        digest.update(data)
        await asyncio.sleep(0)
    return digest


class Meter:
    """Counts the bytes of a transfer, updates the progress bar, and says when it is relayed."""

    def __init__(self, peer: Peer, show: Callable[[int], None]) -> None:
        self._peer = peer
        self._show = show
        self._shown_s = self._direct_s = time.monotonic()
        self._has_warned = False
        self.resumed = self.moved = 0

    def add(self, size: int) -> None:
        self.moved += size
        now_s = time.monotonic()
        if self._peer.direct:
            self._direct_s = now_s
        elif not self._has_warned and now_s - self._direct_s > PUNCH_S:
            self._has_warned = True
            say(RELAYED)
        if now_s - self._shown_s >= REFRESH_S:
            self._shown_s = now_s
            self._show(self.resumed + self.moved)

    def summarize(self) -> str:
        resumed = f", {self.resumed:,} of them from an earlier attempt" if self.resumed else ""
        path = "direct" if self._peer.direct else "relayed"
        return f"{self.resumed + self.moved:,} bytes{resumed}, {path}, SHA-256 verified"
