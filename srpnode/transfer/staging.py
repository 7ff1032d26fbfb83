"""Keeps an unfinished download in a hidden folder, and gives it its names once it is complete.

Each attempt builds a new tree, and creates every name exclusively before any data arrives. Links
come last, so no write follows one. Files of earlier attempts wait beside the tree, named by the
hash of their path, so nothing else that an earlier sender listed can end up in the result.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import io
import os
import shutil
import stat
from hashlib import sha256
from pathlib import Path
from typing import BinaryIO, Self

from srpnode import disk
from srpnode.errors import OperatorError
from srpnode.terminal import amount, one_line
from srpnode.transfer.listing import Entry
from srpnode.transfer.protocol import explain

PREFIX = ".srpnode-partial-v1-"
TREE = "tree"
PRIVATE_FILE, PRIVATE_FOLDER = 0o600, 0o700
SINGLE_SYNCS_MAX = 32  # for more entries, syncing the whole file system is faster
UNSUPPORTED = (errno.EPERM, errno.EACCES, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL)


class Staging:
    """A context manager that locks the hidden folder. Raises OperatorError, OSError.

    left_out    paths that commit() omits, with the reason; it adds links that it cannot create
    stored      bytes from earlier attempts, by path
    """

    def __init__(self, target: Path, entries: list[Entry], left_out: dict[str, str]) -> None:
        self._target, self._left_out = target, left_out
        self._entries = [entry for entry in entries if entry.kind != "omitted"]
        self._roots = [entry for entry in entries if entry.is_root]
        self._folder = target / (PREFIX + _hash_path(entries[0].path)[:16])
        self._tree = f"{self._folder}/{TREE}/"
        self._default_mode = 0
        self.files = [entry for entry in entries if entry.is_file]
        self.stored: dict[str, int] = {}

    def __enter__(self) -> Self:
        for root in self._roots:
            _refuse_existing(self._target / root.path)
            if root.path.lower().startswith(PREFIX):
                raise OperatorError(f"the name {one_line(root.path)} is reserved: have it renamed")
        self._folder.mkdir(mode=PRIVATE_FOLDER, exist_ok=True)
        self._lock = os.open(self._folder, os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            if os.fstat(self._lock).st_uid not in (os.geteuid(), self._target.stat().st_uid):
                raise OperatorError(f"{self._folder} belongs to another user: use another --into")
            try:
                fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                final = self._target / self._roots[0].path
                text = f"another `srpnode receive` is writing {final}: wait for it or stop it"
                raise OperatorError(text) from None
        except BaseException:
            os.close(self._lock)
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with contextlib.suppress(OSError):  # it stays if there is something to resume
            files = (f"{at}/{name}" for at, _, names in os.walk(self._folder) for name in names)
            if not any(os.lstat(file).st_size for file in files):
                shutil.rmtree(self._folder)
        os.close(self._lock)

    def prepare(self) -> None:
        """Builds the tree, with what earlier attempts have stored, and checks the disk space."""
        if os.path.lexists(self._folder / TREE):
            self._recover_parts(TREE)
        parts = {part.name: part for part in os.scandir(self._folder)}
        os.mkdir(self._tree)
        self._default_mode = os.stat(self._tree).st_mode  # shows the umask or the default ACL
        for entry in self._entries:
            self._create(entry)
        for entry in self.files if parts else ():
            if (part := parts.get(_hash_path(entry.path))) and part.is_file(follow_symlinks=False):
                self.stored[entry.path] = part.stat().st_size
                _set_details(part.path, PRIVATE_FILE)
                os.replace(part, self._tree + entry.path)
        self._check_space()

    def open(self, entry: Entry) -> BinaryIO:
        """Opens a file of the tree at its end."""
        return open(self._tree + entry.path, "a+b", io.DEFAULT_BUFFER_SIZE)

    def finish(self, file: BinaryIO, entry: Entry) -> None:
        """Gives a verified file its permissions and its time."""
        file.flush()
        _set_details(file.fileno(), entry.mode & self._default_mode, entry.modified_ns)

    def commit(self) -> None:
        """Completes the tree, writes it to the disk, and moves it into place."""
        for entry in reversed(self._entries):
            path = self._tree + entry.path
            if entry.path in self._left_out:
                os.unlink(path)
            elif entry.kind == "link":
                self._create_link(entry)
            elif entry.kind == "folder":  # only a writable folder can be moved
                self._finish_folder(path, entry, PRIVATE_FOLDER * entry.is_root)
        self._sync_tree()
        with contextlib.ExitStack() as undo:
            for root in self._roots:
                _move(self._tree + root.path, self._target / root.path)
                undo.callback(os.rename, self._target / root.path, self._tree + root.path)
            undo.pop_all()
        for root in self._roots:
            if not root.is_file:
                self._finish_folder(f"{self._target}/{root.path}", root, 0)
        disk.sync(self._target)
        shutil.rmtree(self._folder)

    def _recover_parts(self, name: str) -> None:
        """Removes a path of an earlier tree without following links, and keeps its files."""
        path = f"{self._folder}/{name}"
        status = os.lstat(path)
        if stat.S_ISDIR(status.st_mode):
            _set_details(path, PRIVATE_FOLDER)
            for child in os.listdir(path):
                self._recover_parts(f"{name}/{child}")
            os.rmdir(path)
        # A file with a second link may have reached the user already.
        elif stat.S_ISREG(status.st_mode) and status.st_nlink == 1 and status.st_size:
            os.replace(path, self._folder / _hash_path(name.partition("/")[2]))
        else:
            os.unlink(path)

    def _create(self, entry: Entry) -> None:
        """An empty file reserves the name of a link."""
        try:
            if entry.kind == "folder":
                os.mkdir(self._tree + entry.path)
            else:
                os.close(os.open(self._tree + entry.path, os.O_CREAT | os.O_EXCL, PRIVATE_FILE))
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EIO):
                raise
            raise OperatorError(
                f"the file system of {self._target} cannot store the name {entry.path} "
                f"({explain(error)}): have it renamed, or use another --into"
            ) from None

    def _check_space(self) -> None:
        needed = sum(max(entry.size - self.stored.get(entry.path, 0), 0) for entry in self.files)
        usage = shutil.disk_usage(self._folder)
        if usage.total and needed > usage.total - usage.used:  # some file systems report no size
            raise OperatorError(
                f"not enough disk space: {needed:,} more bytes are needed and "
                f"{amount(usage.free, 'B')} are free. Free some, or use another --into"
            )

    def _create_link(self, entry: Entry) -> None:
        path = self._tree + entry.path
        os.unlink(path)
        try:
            os.symlink(entry.text, path)
        except OSError as error:
            if error.errno not in UNSUPPORTED:
                raise
            self._left_out[entry.path] = "this file system has no symbolic links"
        if entry.modified_ns is not None:
            with contextlib.suppress(OSError):
                os.utime(path, ns=(entry.modified_ns, entry.modified_ns), follow_symlinks=False)

    def _finish_folder(self, path: str, entry: Entry, added_mode: int) -> None:
        mode = (entry.mode | stat.S_ISGID) & self._default_mode  # a shared folder stays shared
        _set_details(path, mode | added_mode, entry.modified_ns)

    def _sync_tree(self) -> None:
        if len(self._entries) <= SINGLE_SYNCS_MAX:
            with contextlib.suppress(PermissionError):  # a mode may lock out the owner
                for entry in self._entries:
                    if entry.kind != "link" and entry.path not in self._left_out:
                        disk.sync(self._tree + entry.path)
                return
        import ctypes  # slow to load

        if ctypes.CDLL(None, use_errno=True).syncfs(self._lock):
            raise OSError(ctypes.get_errno(), "syncfs")


def _hash_path(path: str) -> str:
    return sha256(os.fsencode(path)).hexdigest()


def _set_details(file: int | str, mode: int, modified_ns: int | None = None) -> None:
    with contextlib.suppress(OSError):  # some file systems have no times, or not this one
        if modified_ns is not None:
            os.utime(file, ns=(modified_ns, modified_ns))
    try:
        os.chmod(file, mode)
    except OSError as error:
        if error.errno not in UNSUPPORTED:  # FAT has no modes
            raise


def _refuse_existing(path: Path) -> None:
    if os.path.lexists(path):
        raise OperatorError(one_line(f"{path} already exists: move it away, or use another --into"))


def _move(source: str, target: Path) -> None:
    """Unlike rename(), link() never replaces. Folders and some file systems cannot be linked."""
    try:
        os.link(source, target)
    except OSError:
        _refuse_existing(target)
        os.rename(source, target)
    else:
        os.unlink(source)
