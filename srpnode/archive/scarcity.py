"""Finds the space to open the archive on a full disk that has no spare file.

The log's index needs new space after a power cut, and a damaged database needs a successor. The
unused end of a log costs nothing. If that is too little, the end of a damaged database goes too: on
a full disk new events displace old ones, and a salvage gives all readers the notice anyway.
"""

import contextlib
import errno
import os
import tempfile
from functools import partial
from pathlib import Path

from srpnode.archive import files
from srpnode.archive.raw import RawDatabase

ROOM_BYTES_MIN = 64_000  # less counts as none
INDEX_BYTES = 512_000  # at most, for the log's index
NEW_FILE_BYTES = 2_000_000  # at least, for a new database with its log


def measure_file(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0


def measure_room(folder: Path, most_bytes: int) -> int:
    """About how many bytes the disk takes, up to a limit. Its free space does not show a quota."""
    size = most_bytes
    while size >= ROOM_BYTES_MIN and _is_refused(folder, size):
        size = size * 3 // 4
    return size if size >= ROOM_BYTES_MIN else 0


def _is_refused(folder: Path, size: int) -> bool:
    try:
        with tempfile.TemporaryFile(dir=folder) as file:
            os.posix_fallocate(file.fileno(), 0, size)
    except OSError as error:
        return error.errno in (errno.ENOSPC, errno.EDQUOT)
    return False


def make_room_for_opening(folder: Path) -> None:
    """While no connection is open."""
    database, damaged = folder / files.DATABASE, files.list_damaged(folder)
    is_new = measure_file(database) == 0
    needed_bytes = NEW_FILE_BYTES if is_new else INDEX_BYTES
    steps = [partial(_trim_log, each) for each in (*damaged, database)]
    steps += [partial(_trim_database, each) for each in damaged if is_new]
    for trim in steps:
        if not _is_refused(folder, needed_bytes):
            return
        with contextlib.suppress(OSError):
            trim()


def _trim_log(database: Path) -> None:
    with RawDatabase(database) as raw:
        used_bytes = raw.measure_log()
    _free_end(files.log_of(database), used_bytes)


def _trim_database(database: Path) -> None:
    _free_end(database, max(measure_file(database) - NEW_FILE_BYTES, 0))


def _free_end(path: Path, kept_bytes: int) -> None:
    """The file keeps its size, which SQLite checks, and its date, which a salvage needs."""
    status = path.stat()
    if kept_bytes < status.st_size:
        os.truncate(path, kept_bytes)
        os.truncate(path, status.st_size)
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))
