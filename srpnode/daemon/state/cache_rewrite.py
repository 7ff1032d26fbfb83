"""Fills a new file from a cache that is in use, in steps.

It writes the IDs, two passes of packets, the IDs that were added meanwhile, and the reach.
The first pass has the whole cache, and the second has what has arrived during the first.

The old file must get no packets during the second pass. The new file then has all that the old one
has confirmed, and no flood can keep the rewrite from ending: a pass has at most a full cache.
"""

import contextlib
import errno
import os
from collections.abc import Iterator
from itertools import islice

from srpnode.daemon.state import cache_export, chunk_file
from srpnode.daemon.state.cache_export import COMMAND_BYTES, Ask, Cursor, IdCursor
from srpnode.daemon.state.chunk_file import Chunk, ChunkFile, Clocks

SUFFIX = ".new"
STEP_BYTES = 8_000_000


class Rewrite:
    """Its methods raise OSError and OperatorError. After either, call abandon()."""

    def __init__(self, path: str, ask: Ask, began: Clocks, most_bytes: int) -> None:
        """`path` is that of the file to replace."""
        self.file = ChunkFile.create(path + SUFFIX)
        self.packets = Cursor(ask)
        self.began = began
        self.is_in_last_pass = False
        self._is_read = False
        self._path = path
        self._most_bytes = most_bytes
        self._records = self._read_all(ask)

    def _read_all(self, ask: Ask) -> Iterator[bytes]:
        ids = IdCursor(ask)
        yield from ids.read_pass()
        yield from self.packets.read_pass()
        self.is_in_last_pass = True
        yield from self.packets.read_pass()
        yield from ids.read_pass()
        self._is_read = True
        yield cache_export.read_reach(ask)

    def step(self, now: Clocks) -> bool:
        """Writes the next part. Returns whether it was the last."""
        part = islice(self._records, STEP_BYTES // COMMAND_BYTES)
        self.file.append(Chunk(chunk_file.RECORDS, now, records) for records in part)
        if self.file.size > self._most_bytes:
            raise OSError(errno.EFBIG, "the cache changes too fast to be copied")
        return self._is_read

    def replace_old_file(self, *, is_incomplete: bool) -> None:
        self.file.seal(is_incomplete=is_incomplete)
        self.file.rename(self._path + SUFFIX, self._path)

    def abandon(self) -> None:
        self.file.close()
        with contextlib.suppress(OSError):  # the next rewrite or start deletes it
            os.unlink(self._path + SUFFIX)
