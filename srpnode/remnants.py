"""Overwrites what SQLite's `secure_delete` misses.

When SQLite moves rows to another page, their old bytes can stay in the unallocated space of the
first page, and so outlast the rows' deletion. Only VACUUM would remove them, which needs a second
copy of the database and stops all writes. But by https://www.sqlite.org/fileformat2.html that space
has no meaning. So we can fill it with zeros in the file itself, and a crash meanwhile does no harm.

Only a table's leaf begins with the byte 13. Page 1 begins with "S", a pointer map with 0 to 5, and
an overflow page or a trunk of the free list with a page number. A free leaf has no meaning at all.
"""

import os
import sqlite3
import struct
from pathlib import Path

STEP_BYTES = 2_097_152
FROM_END = 2**32  # as a page: where a pass begins
TABLE_LEAF = 13
PAGES_MAX = TABLE_LEAF << 24  # beyond it, a page that begins with a page number can look like one
HEADER = struct.Struct(">3xHHx")  # of a leaf: the number of cells, and where their content begins


class Scrubber:
    """Make it when SQLite has just opened the file. Raises OSError.

    Close it after the connections, because closing a file drops all our locks on it.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._status = path.stat()
        self._descriptor: int | None = None

    def step(self, writer: sqlite3.Connection, last_page: int) -> int:
        """Cleans some pages, from `last_page` down. Returns the next one, or 0 at the end.

        Call it between two transactions of the connection that writes. It goes down because
        auto_vacuum moves pages down. Raises sqlite3.Error and OSError.
        """
        version = writer.execute("PRAGMA data_version").fetchall()
        is_busy, frames, copied = writer.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
        if is_busy or copied < frames:
            return last_page
        # With the whole log in the file, this lock keeps everybody else from changing the file.
        writer.execute("BEGIN IMMEDIATE")
        try:
            if writer.execute("PRAGMA data_version").fetchall() != version:
                return last_page
            return self._clean_some(writer, last_page)
        finally:
            writer.rollback()
            writer.execute("PRAGMA shrink_memory")  # its cache would bring stale bytes back

    def _clean_some(self, writer: sqlite3.Connection, last_page: int) -> int:
        (page_bytes,) = writer.execute("PRAGMA page_size").fetchone()
        (pages,) = writer.execute("PRAGMA page_count").fetchone()
        if pages >= PAGES_MAX:
            return 0
        if self._descriptor is None:
            self._descriptor = os.open(self._path, os.O_RDWR | os.O_CLOEXEC)
        if not os.path.samestat(os.fstat(self._descriptor), self._status):
            self.close()  # SQLite's lock does not cover that file
            raise OSError("the file was replaced")
        end = min(last_page, pages) * page_bytes
        start = max(end - STEP_BYTES, 0)
        _clean(self._descriptor, start, end, page_bytes)
        return int(start // page_bytes)

    def close(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None


def _clean(descriptor: int, start: int, end: int, page_bytes: int) -> None:
    data = os.pread(descriptor, end - start, start)
    has_written = False
    for at in range(0, len(data) - page_bytes + 1, page_bytes):
        if data[at] == TABLE_LEAF and (gap := _find_stale_gap(data[at : at + page_bytes])):
            os.pwrite(descriptor, bytes(len(gap)), start + at + gap.start)
            has_written = True
    if has_written:
        os.fdatasync(descriptor)


def _find_stale_gap(page: bytes) -> range | None:
    """The unallocated space of a leaf, unless it is clean, or the page is damaged."""
    cells, content_at = HEADER.unpack_from(page)
    gap = range(HEADER.size + 2 * cells, content_at)
    if not gap or gap.stop > len(page) or page.count(0, gap.start, gap.stop) == len(gap):
        return None
    cells_at = struct.unpack_from(f">{cells}H", page, HEADER.size)
    return gap if min(cells_at, default=content_at) >= content_at else None
