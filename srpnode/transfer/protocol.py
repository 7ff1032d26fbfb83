"""What `srpnode send` and `srpnode receive` share: their protocol.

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
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple

if TYPE_CHECKING:
    from hashlib import _Hash

CHUNK_BYTES = 1 << 18
ENTRIES_MAX = 1_000_000
LISTING_BYTES_MAX = 200_000_000  # of all paths together
NAME_BYTES_MAX, DEPTH_MAX = 255, 200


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
