"""Keeps the local copies of `local_first` within their space, as files beside the database.

The database is checked as a whole at each start, and damage to it is an error. A copy is only a
cache: it is read when a listener asks for it, no method raises, and a file that fails is deleted.
"""

import contextlib
import math
import os
import shutil
from functools import cached_property
from pathlib import Path

FOLDER_NAME = "state.copies"
BYTES_MAX = 32 << 20
BLOCK_BYTES = 4096  # sizes are rounded up, which also limits the number of files


class Copies:
    """A file's name starts with its room's ID, and its time of modification is its last use."""

    def __init__(self, state_folder: Path) -> None:
        self._folder = state_folder / FOLDER_NAME

    def read(self, name: str) -> bytes | None:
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
        """A power failure can leave the old content, or a damaged file."""
        temporary = self._folder / "new"
        self._note_use(name, len(content))
        excess = sum(self._blocks.values()) - BYTES_MAX // BLOCK_BYTES
        while excess > 0:
            oldest = next(iter(self._blocks))
            excess -= self._blocks[oldest]
            self.remove(oldest)
        try:
            self._folder.mkdir(mode=0o700, exist_ok=True)
            temporary.write_bytes(content)
            temporary.replace(self._folder / name)
        except OSError:
            self.remove(temporary.name)
            self.remove(name)

    def remove(self, name: str) -> None:
        self._blocks.pop(name, None)
        with contextlib.suppress(OSError):
            (self._folder / name).unlink()

    def remove_room(self, room_id: bytes) -> None:
        for name in [each for each in self._blocks if each.startswith(room_id.hex())]:
            self.remove(name)

    def remove_all(self) -> bool:
        """Returns whether there were any."""
        had_any = bool(self._blocks)
        self._blocks.clear()
        shutil.rmtree(self._folder, ignore_errors=True)
        return had_any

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
