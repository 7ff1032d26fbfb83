"""Keeps an unfinished download in a hidden folder, and gives it its name once it is complete.

Parts are named by the hash of their path. So nothing that an earlier sender listed can end up in
the result, and the sender's names reach the file system only in the last step.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import shutil
import stat
from hashlib import sha256
from pathlib import Path
from typing import Self

from srpnode.errors import OperatorError
from srpnode.terminal import amount
from srpnode.transfer.protocol import Entry

PREFIX = ".srpnode-partial-v1-"
TREE = "tree"
READ_BITS, READ_TO_EXECUTE = 0o444, 2  # shifting a mode's read bits gives its execute bits


class Staging:
    """A context manager that locks the hidden folder. Raises OperatorError, OSError."""

    def __init__(self, target: Path, entries: list[Entry]) -> None:
        self._entries = entries
        self.files = [entry for entry in entries if entry.size is not None]
        self.final = target / entries[0].path
        self._folder = target / (PREFIX + _hash_path(entries[0])[:16])

    def __enter__(self) -> Self:
        _refuse_existing(self.final)
        self._folder.mkdir(mode=0o700, exist_ok=True)
        self._lock = os.open(self._folder, os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            if os.fstat(self._lock).st_uid not in (os.geteuid(), self._folder.parent.stat().st_uid):
                raise OperatorError(f"{self._folder} belongs to another user: use another --into")
            try:
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                text = f"another `srpnode receive` is writing {self.final}: wait for it or stop it"
                raise OperatorError(text) from None
            self._recover_parts()
        except BaseException:
            os.close(self._lock)
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with contextlib.suppress(OSError):  # it stays if there is something to resume
            self._folder.rmdir()
        os.close(self._lock)

    def part_of(self, entry: Entry) -> Path:
        return self._folder / _hash_path(entry)

    def stored_bytes(self, entry: Entry) -> int:
        try:
            return min(self.part_of(entry).stat().st_size, entry.size or 0)
        except FileNotFoundError:
            return 0

    def check_space(self) -> None:
        needed = sum((entry.size or 0) - self.stored_bytes(entry) for entry in self.files)
        disk = shutil.disk_usage(self._folder)
        if disk.total and needed > disk.total - disk.used:  # some file systems report no size
            raise OperatorError(
                f"not enough disk space: {needed:,} more bytes are needed and "
                f"{amount(disk.free, 'B')} are free. Free some, or use another --into"
            )

    def commit(self) -> None:
        """Builds the tree from the verified parts, and moves it into place in one step."""
        tree = self._folder / TREE
        tree.mkdir()
        for entry in self.files:
            _sync(self.part_of(entry))
        for entry in self._entries:
            path = tree / entry.path
            if entry.size is None:
                path.mkdir()
                continue
            _move(self.part_of(entry), path)
            if entry.is_executable:
                mode = path.stat().st_mode
                with contextlib.suppress(PermissionError):  # FAT has no modes
                    path.chmod(mode | (mode & READ_BITS) >> READ_TO_EXECUTE)
        for entry in self._entries:
            if entry.size is None:
                _sync(tree / entry.path)
        _move(tree / self.final.name, self.final)
        _sync(self.final.parent)
        shutil.rmtree(self._folder)

    def _recover_parts(self) -> None:
        """Takes back the parts that an unfinished commit() has moved into its tree."""
        tree = self._folder / TREE
        for entry in self.files if tree.exists() else ():
            with contextlib.suppress(OSError):
                status = (tree / entry.path).lstat()
                has_stale_mode = status.st_mode & stat.S_IXUSR and not entry.is_executable
                # A file with a second link may have reached the user already.
                if stat.S_ISREG(status.st_mode) and status.st_nlink == 1 and not has_stale_mode:
                    (tree / entry.path).rename(self.part_of(entry))
        shutil.rmtree(tree, ignore_errors=True)


def _hash_path(entry: Entry) -> str:
    return sha256(os.fsencode(entry.path)).hexdigest()


def _refuse_existing(path: Path) -> None:
    if os.path.lexists(path):
        raise OperatorError(f"{path} already exists: move it away, or use another --into")


def _move(source: Path, target: Path) -> None:
    """Unlike rename(), link() never replaces. Folders and some file systems cannot be linked."""
    try:
        os.link(source, target)
    except OSError:
        _refuse_existing(target)
        source.rename(target)
    else:
        source.unlink()


def _sync(path: Path) -> None:
    fd = os.open(path, os.O_RDONLY)
    try:
        os.fsync(fd)
    except OSError as error:
        if error.errno != errno.EINVAL:  # some file systems cannot sync a folder
            raise
    finally:
        os.close(fd)
