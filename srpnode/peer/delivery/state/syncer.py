"""Syncs files to disk in a thread, so that no callback, call or exit waits for the disk."""

import contextlib
import os
import threading
from pathlib import Path

from srpnode import disk

PAUSE_S = 1.0  # after each round, which spares flash memory if a file changes often


class Syncer:
    """Its thread runs only while files are due. At an exit, the kernel writes the rest later."""

    def __init__(self, folders: list[Path]) -> None:
        """folders: those that hold the names of the files, the innermost first"""
        self._folders = folders
        self._due: set[Path] = set()
        self._is_running = False
        self._lock = threading.Lock()
        self._closed = threading.Event()

    def add(self, file: Path) -> None:
        """The file has been written or deleted."""
        if os.name == "nt":  # where a file that is being synced cannot be replaced
            return
        with self._lock, contextlib.suppress(RuntimeError):  # no thread can start
            self._due.add(file)
            if not self._is_running and not _is_exiting():
                threading.Thread(target=self._run, name="srp-sync", daemon=True).start()
                self._is_running = True

    def close(self) -> None:
        """The remaining syncs start at once."""
        self._closed.set()

    def _run(self) -> None:
        while files := self._take_due():
            for path in [*files, *self._folders]:
                with contextlib.suppress(OSError):  # it may have been deleted
                    disk.sync(path)
            self._closed.wait(PAUSE_S)

    def _take_due(self) -> set[Path]:
        with self._lock:
            files, self._due = self._due, set()
            self._is_running = bool(files)
        return files


def _is_exiting() -> bool:
    return not any(each.is_alive() and not each.daemon for each in threading.enumerate())
