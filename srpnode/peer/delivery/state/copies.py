"""Keeps the local copies of `local_first` within their space, as files beside the database.

The database is checked as a whole at each start, and damage to it is an error. A copy is only a
cache: it is read when a listener asks for it, no method raises, and a file that fails is deleted.
A copy without space on the disk waits in memory, because its value may never change again.
"""

import asyncio
import contextlib
import math
import os
import shutil
from functools import cached_property
from pathlib import Path

from srpnode.peer.delivery.state.syncer import Syncer

FOLDER_NAME = "state.copies"
BYTES_MAX = 32 << 20
BLOCK_BYTES = 4096  # sizes are rounded up, which also limits the number of files
RETRY_S = 10


class Copies:
    """A file's name starts with its room's ID, and its time of modification is its last use."""

    def __init__(self, state_folder: Path) -> None:
        self._folder = state_folder / FOLDER_NAME
        self._unwritten: dict[str, bytes] = {}  # which count in `_blocks` too
        self._retry: asyncio.TimerHandle | None = None
        self._syncer = Syncer([self._folder, state_folder])

    def read(self, name: str) -> bytes | None:
        if name in self._unwritten:
            return self._unwritten[name]
        try:
            return (self._folder / name).read_bytes()
        except OSError:
            return None

    def use(self, name: str) -> bytes | None:
        """Like read(), and makes the copy the last to be evicted."""
        content = self.read(name)
        with contextlib.suppress(OSError):
            os.utime(self._folder / name)
        if content and "_blocks" in vars(self):
            self._note_use(name, len(content))
        return content

    def write(self, name: str, content: bytes) -> None:
        """Until the file is synced, a power failure can leave the old content, or damage."""
        self._note_use(name, len(content))
        excess = sum(self._blocks.values()) - BYTES_MAX // BLOCK_BYTES
        while excess > 0:
            oldest = next(iter(self._blocks))
            excess -= self._blocks[oldest]
            self.remove(oldest)
        self._unwritten[name] = content
        self._write_file(name)
        if name in self._unwritten:  # the failure has freed the space of the old content
            self._write_file(name)
        self._plan_retry()

    def remove(self, name: str) -> None:
        self._blocks.pop(name, None)
        self._unwritten.pop(name, None)
        self._remove_file(name)

    def remove_room(self, room_id: bytes) -> None:
        for name in [each for each in self._blocks if each.startswith(room_id.hex())]:
            self.remove(name)

    def give_way(self) -> bool:
        """Moves all copies from the disk to memory. Returns whether there were any."""
        written = [name for name in self._blocks if name not in self._unwritten]
        for name in written:
            if content := self.read(name):
                self._unwritten[name] = content
        shutil.rmtree(self._folder, ignore_errors=True)
        self._plan_retry()
        return bool(written)

    def close(self) -> None:
        if self._retry:
            self._retry.cancel()
        for name in tuple(self._unwritten):
            self._write_file(name)
        self._syncer.close()

    def _plan_retry(self) -> None:
        if self._unwritten and not self._retry:
            self._retry = asyncio.get_running_loop().call_later(RETRY_S, self._write_again)

    def _write_again(self) -> None:
        self._retry = None
        for name in tuple(self._unwritten):
            self._write_file(name)
        self._plan_retry()

    def _write_file(self, name: str) -> None:
        temporary = self._folder / "new"
        try:
            self._folder.mkdir(mode=0o700, exist_ok=True)
            temporary.write_bytes(self._unwritten[name])
            temporary.replace(self._folder / name)
        except OSError:
            self._remove_file(temporary.name)
            self._remove_file(name)
        else:
            del self._unwritten[name]
            self._syncer.add(self._folder / name)

    def _remove_file(self, name: str) -> None:
        with contextlib.suppress(OSError):
            (self._folder / name).unlink()
            self._syncer.add(self._folder / name)

    @cached_property
    def _blocks(self) -> dict[str, int]:
        """The size of each file, the least recently used first. Reading a copy does not need it."""
        try:
            files = [(each.stat(), each.name) for each in os.scandir(self._folder)]
        except OSError:
            return {}
        files.sort(key=lambda file: file[0].st_mtime_ns)
        return {name: math.ceil(status.st_size / BLOCK_BYTES) for status, name in files}

    def _note_use(self, name: str, size: int) -> None:
        self._blocks.pop(name, None)
        self._blocks[name] = math.ceil(size / BLOCK_BYTES)
