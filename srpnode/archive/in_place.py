"""Has btrfs overwrite the archive's files in place, as `chattr +C` does. Elsewhere it does nothing.

btrfs normally needs new space for each write. On a full disk the archive could then evict nothing,
and a write to the log's index, which SQLite maps into memory, would end the process with SIGBUS.

The flag also turns off btrfs's checksums, so the other files in state_dir do not get it. Only an
empty file takes it. The first write to a block after a snapshot still needs new space.
"""

import contextlib
import fcntl
import os
import struct
from collections.abc import Iterator
from pathlib import Path

from srpnode.archive import files

# From linux/fs.h
FLAGS = struct.Struct("l")
FS_IOC_GETFLAGS = 0x80006601 | FLAGS.size << 16
FS_IOC_SETFLAGS = 0x40006602 | FLAGS.size << 16
FS_NOCOW_FL = 0x00800000

INDEX_USERS_AT = 128  # each process that uses the log's index locks this byte of it


def create(path: Path) -> None:
    """Flags a file that is missing or empty."""
    with contextlib.suppress(OSError), _open(path) as descriptor:
        _set_flag(descriptor)


def prepare_log(database: Path) -> None:
    """While this process has no connection. The index is emptied, because SQLite rebuilds it."""
    create(files.log_of(database))
    with contextlib.suppress(OSError), _open(files.index_of(database)) as descriptor:
        if not _set_flag(descriptor):
            fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, INDEX_USERS_AT)
            os.ftruncate(descriptor, 0)
            _set_flag(descriptor)


@contextlib.contextmanager
def _open(path: Path) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _read_flags(descriptor: int) -> int:
    return int(FLAGS.unpack(fcntl.ioctl(descriptor, FS_IOC_GETFLAGS, bytes(FLAGS.size)))[0])


def _set_flag(descriptor: int) -> bool:
    """Returns whether the file has it now. Raises OSError if the file system knows no such flag."""
    flags = _read_flags(descriptor)
    if not flags & FS_NOCOW_FL:
        fcntl.ioctl(descriptor, FS_IOC_SETFLAGS, FLAGS.pack(flags | FS_NOCOW_FL))
    return bool(_read_flags(descriptor) & FS_NOCOW_FL)
