"""Syncs files to disk in a thread, so that no callback or call waits for the disk."""

import asyncio
import contextlib
import os
import threading
from pathlib import Path

from srpnode import disk

PAUSE_S = 1.0  # between two rounds, which spares flash memory if a file changes often


class Syncer:
    """Each round has a thread of its own, which the interpreter awaits before it exits."""

    def __init__(self, folders: list[Path]) -> None:
        """folders: those that hold the names of the files, the innermost first"""
        self._folders = folders
        self._due: set[Path] = set()
        self._thread = threading.Thread()
        self._pause: asyncio.Handle | None = None

    def add(self, file: Path) -> None:
        """The file has been written or deleted."""
        if os.name == "nt":  # where a file that is being synced cannot be replaced
            return
        self._due.add(file)
        if not self._pause:
            with contextlib.suppress(RuntimeError):  # without a loop, close() follows
                self._pause = asyncio.get_running_loop().call_soon(self._end_pause)

    def close(self) -> None:
        if self._pause:
            self._pause.cancel()
        if self._due:
            self._start_round()

    def _end_pause(self) -> None:
        self._pause = None
        if self._due:
            self._pause = asyncio.get_running_loop().call_later(PAUSE_S, self._end_pause)
            if not self._thread.is_alive():
                self._start_round()

    def _start_round(self) -> None:
        paths = [*self._due, *self._folders]
        self._due.clear()
        self._thread = threading.Thread(target=_sync, args=[paths], name="srp-sync", daemon=False)
        try:
            self._thread.start()
        except RuntimeError:  # the interpreter is exiting
            _sync(paths)


def _sync(paths: list[Path]) -> None:
    for path in paths:
        with contextlib.suppress(OSError):  # it may have been deleted
            disk.sync(path)
