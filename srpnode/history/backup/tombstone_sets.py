"""Applies the rules of tombstones.py to all tombstones of a room, for exports and imports.

A room can have any number. So the sets are in a temporary SQLite database, which moves to a file
without a name once it outgrows its cache. It stays in memory if that disk is nearly full, because
an export must work then too.
"""

import itertools
import os
import shutil
import sqlite3
from collections.abc import AsyncIterable, Iterator
from contextlib import closing, contextmanager

from srpnode.history import tombstones
from srpnode.history.backup import inventory
from srpnode.history.backup.inventory import Inventory
from srpnode.history.engine import UNLIMITED, EngineError, Record
from srpnode.history.tombstones import CHECK, CHECK_TIME_MASK, ERASE_NOTE_MS, NAME_BYTES, TOMBSTONE

CACHE_KIB = 24_000
FREE_BYTES_MIN = 500_000_000
FOLDER_VARIABLES = ("SQLITE_TMPDIR", "TMPDIR")  # SQLite tries these, and then FOLDERS
FOLDERS = ("/var/tmp", "/usr/tmp", "/tmp", ".")
STEP_ROWS = 16 * tombstones.CHUNK_BYTES // TOMBSTONE.size
SCHEMA = f"""
PRAGMA cache_size = -{CACHE_KIB}; PRAGMA journal_mode = OFF; PRAGMA secure_delete = OFF;
CREATE TABLE erased (owner, name, time_ms, PRIMARY KEY (owner, name)) WITHOUT ROWID;
CREATE TABLE purged (owner, rank, name, time_ms, PRIMARY KEY (owner, rank)) WITHOUT ROWID;
CREATE UNIQUE INDEX names ON purged (owner, name);
CREATE INDEX ages ON purged (owner, time_ms);
{inventory.SCHEMA}
BEGIN;
"""
KEEP_NEWER = (
    "ON CONFLICT (owner, name) DO UPDATE SET time_ms = excluded.time_ms"
    " WHERE excluded.time_ms > time_ms"
)
ADD_TOMBSTONE = f"INSERT INTO erased VALUES (?, ?, ?) {KEEP_NEWER}"
ADD_NOTE = f"INSERT INTO purged VALUES (?, ?, ?, ?) {KEEP_NEWER}"


class Tombstones:
    """Those of one room, and its purge notes."""

    def __init__(self, db: sqlite3.Connection, owner: int) -> None:
        self._db = db
        self._owner = owner
        self._has_tombstones = False
        self._rank = 0  # of the last purge note, in the order of the log
        self._oldest_note_ms = UNLIMITED  # no purge note is older

    def __bool__(self) -> bool:
        return self._has_tombstones or self._rank > 0

    def encode(self) -> Iterator[bytes]:
        """The tombstones and then the purge notes, in portions."""
        for query in (
            "SELECT name, time_ms FROM erased WHERE owner = ? ORDER BY name",
            "SELECT name, ~time_ms FROM purged WHERE owner = ? ORDER BY rank",
        ):
            found = self._db.execute(query, (self._owner,))
            while rows := found.fetchmany(STEP_ROWS):
                yield b"".join(itertools.starmap(TOMBSTONE.pack, rows))

    async def load(self, chunks: AsyncIterable[bytes]) -> None:
        async for chunk in chunks:
            self.add(chunk)

    def add(self, data: bytes) -> None:
        for _ in self.merge(data):
            pass

    def merge(self, data: bytes) -> Iterator[bytes]:
        """Adds as it is iterated, and yields each tombstone and note that is new."""
        for name, time_ms in tombstones.decode(data):
            if time_ms < 0:
                if self._add_purge_note(name, ~time_ms):
                    yield TOMBSTONE.pack(name, time_ms)
                continue
            if time_ms == ERASE_NOTE_MS:
                yield from self._erase_purged("rank", self._find_rank(name))
            if self._add_tombstone(name, time_ms):
                if self._oldest_note_ms < time_ms:
                    yield from self._erase_purged("time_ms", time_ms - 1)
                yield TOMBSTONE.pack(name, time_ms)

    def covers(self, record: Record) -> bool:
        """An event that its writer appended again after the removal is a new record."""
        return self._is_erased(record.id[:NAME_BYTES], record.time_ms)

    def spare(self, record: Record) -> None:
        """Takes back the tombstone of a record that is still there."""
        query = "DELETE FROM erased WHERE owner = ? AND name = ? AND time_ms >= ?"
        self._db.execute(query, (self._owner, record.id[:NAME_BYTES], record.time_ms))

    def _is_erased(self, name: bytes, time_ms: int) -> bool:
        if not self._has_tombstones:
            return False
        query = "SELECT 1 FROM erased WHERE owner = ? AND name = ? AND time_ms >= ?"
        return bool(self._db.execute(query, (self._owner, name, time_ms)).fetchall())

    def _add_tombstone(self, name: bytes, time_ms: int) -> bool:
        row = self._owner, name, time_ms
        if self._oldest_note_ms <= time_ms:
            self._db.execute(
                "DELETE FROM purged WHERE owner = ? AND name = ? AND time_ms <= ?", row
            )
        self._has_tombstones = True
        return self._db.execute(ADD_TOMBSTONE, row).rowcount > 0

    def _add_purge_note(self, name: bytes, time_ms: int) -> bool:
        if self._is_erased(name, time_ms):
            return False
        self._rank += 1
        self._oldest_note_ms = min(self._oldest_note_ms, time_ms)
        return self._db.execute(ADD_NOTE, (self._owner, self._rank, name, time_ms)).rowcount > 0

    def _find_rank(self, check: bytes) -> int:
        """That of the purge note which an erase note names, or 0."""
        id_start, time_ms = CHECK.unpack(check)
        names = id_start, id_start.ljust(NAME_BYTES, b"\xff")
        is_named = f"name BETWEEN ? AND ? AND time_ms & {CHECK_TIME_MASK} = ?"
        query = f"SELECT min(rank) FROM purged INDEXED BY names WHERE owner = ? AND {is_named}"
        return self._db.execute(query, (self._owner, *names, time_ms)).fetchone()[0] or 0

    def _erase_purged(self, column: str, last: int) -> Iterator[bytes]:
        """Turns the purge notes up to a rank or a time into tombstones."""
        is_due = f"owner = ? AND {column} <= ?"
        query = f"SELECT name, time_ms FROM purged WHERE {is_due} ORDER BY {column} LIMIT ?"
        while rows := self._db.execute(query, (self._owner, last, STEP_ROWS)).fetchall():
            for name, time_ms in rows:
                if self._add_tombstone(name, time_ms):
                    yield TOMBSTONE.pack(name, time_ms)
        query = "SELECT coalesce(min(time_ms), ?) FROM purged WHERE owner = ?"
        (self._oldest_note_ms,) = self._db.execute(query, (UNLIMITED, self._owner)).fetchone()


class TombstoneSets:
    """Makes sets and inventories that share one cache."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._owners = itertools.count()

    @contextmanager
    def new(self) -> Iterator[Tombstones]:
        owner = next(self._owners)
        yield Tombstones(self._db, owner)
        self._db.execute("DELETE FROM erased WHERE owner = ?", (owner,))
        self._db.execute("DELETE FROM purged WHERE owner = ?", (owner,))

    @contextmanager
    def new_inventory(self) -> Iterator[Inventory]:
        owner = next(self._owners)
        yield Inventory(self._db, owner)
        self._db.execute("DELETE FROM present WHERE owner = ?", (owner,))


@contextmanager
def open_sets() -> Iterator[TombstoneSets]:
    """Raises EngineError."""
    name = "" if _has_temporary_space() else ":memory:"
    try:
        with closing(sqlite3.connect(name, isolation_level=None)) as db:
            db.executescript(SCHEMA)
            yield TombstoneSets(db)
    except sqlite3.OperationalError as error:
        remedy = "make space in /var/tmp, or name another folder in TMPDIR"
        raise EngineError(f"cannot sort records in a temporary file: {error}; {remedy}") from None


def _has_temporary_space() -> bool:
    for folder in (*map(os.environ.get, FOLDER_VARIABLES), *FOLDERS):
        if folder and os.path.isdir(folder) and os.access(folder, os.W_OK | os.X_OK):
            # SQLite chooses as the real user, but a restore writes as the service's user.
            is_writable = os.access(folder, os.W_OK | os.X_OK, effective_ids=True)
            return is_writable and shutil.disk_usage(folder).free >= FREE_BYTES_MIN
    return False
