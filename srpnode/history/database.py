"""The SQLite file: its format, its checks, and a thread that commits many writes with one fsync."""

import asyncio
import os
import sqlite3
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any, TypeVar

from srpnode.history.engine import EngineError

APPLICATION_ID = 0x5352504C
VERSION = 1
CHECK_S = 2.0  # in a file too large to check in this time, damage shows when it is read
WRITES_PER_COMMIT = 512
SCHEMA = f"""
BEGIN IMMEDIATE;
CREATE TABLE IF NOT EXISTS clusters (key INTEGER PRIMARY KEY, id BLOB UNIQUE, size INTEGER);
CREATE TABLE IF NOT EXISTS rooms (
    key INTEGER PRIMARY KEY AUTOINCREMENT, cluster INTEGER, id BLOB,
    floor TEXT, head TEXT, size INTEGER, time_ms INTEGER, UNIQUE (cluster, id));
CREATE TABLE IF NOT EXISTS records (
    key INTEGER PRIMARY KEY, cluster INTEGER, room INTEGER,
    position INTEGER, id BLOB, time_ms INTEGER, size INTEGER, mark BLOB, data BLOB,
    UNIQUE (room, position), UNIQUE (room, id));
CREATE TABLE IF NOT EXISTS parts (
    record INTEGER REFERENCES records ON DELETE CASCADE, offset INTEGER, data BLOB,
    UNIQUE (record, offset));
CREATE INDEX IF NOT EXISTS ages ON records (cluster, time_ms);
CREATE INDEX IF NOT EXISTS marks ON records (room, mark, position) WHERE mark != x'';
CREATE INDEX IF NOT EXISTS empty_rooms ON rooms (cluster, time_ms) WHERE size = 0;
PRAGMA application_id = {APPLICATION_ID};
PRAGMA user_version = {VERSION};
COMMIT;
"""

Result = TypeVar("Result")
Write = Callable[[sqlite3.Connection], Any]


class DamageError(EngineError):
    """SQLite cannot read the file, but rescue.py may."""


class Database:
    """Reads in the caller's thread, which a commit never blocks. Raises EngineError."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._connections: list[sqlite3.Connection] = []  # the reader and the writer
        self._thread = ThreadPoolExecutor(1, "history")
        self._queue: list[tuple[Write, asyncio.Future[Any]]] = []
        self._flusher: asyncio.Task[None] | None = None
        self._damage = ""

    async def open(self) -> None:
        if self._damage:
            raise DamageError(self._damage)
        if not self._connections:
            try:
                await asyncio.wrap_future(self._thread.submit(self._open))
            except (sqlite3.Error, OSError) as error:
                raise self._explain(error) from None

    async def close(self) -> None:
        if self._flusher:
            await self._flusher
        self._thread.shutdown()
        while self._connections:
            self._connections.pop().close()

    def select(self, query: str, *values: object) -> Iterator[Any]:
        self._check_usable()
        try:
            yield from self._connections[0].execute(query, values)
        except sqlite3.Error as error:
            raise self._explain(error) from None

    async def write(self, change: Callable[[sqlite3.Connection], Result]) -> Result:
        """Runs `change` in a transaction, and returns when that is on disk."""
        done: asyncio.Future[Result] = asyncio.Future()
        self._queue.append((change, done))
        self._flusher = self._flusher or asyncio.create_task(self._flush())
        return await done

    async def _flush(self) -> None:
        while group := self._queue[:WRITES_PER_COMMIT]:
            del self._queue[:WRITES_PER_COMMIT]
            try:
                commit = self._thread.submit(self._commit, [change for change, _ in group])
                results = await asyncio.wrap_future(commit)
                for (_, done), result in zip(group, results, strict=True):
                    if not done.done():
                        done.set_result(result)
            except Exception as error:
                for _, done in group:
                    if not done.done():
                        done.set_exception(self._explain(error))
        self._flusher = None

    def _commit(self, changes: list[Write]) -> list[Any]:
        self._check_usable()
        with self._connections[1] as writer:
            writer.execute("BEGIN IMMEDIATE")
            return [change(writer) for change in changes]

    def _open(self) -> None:
        if not self.path.exists():
            self.path.touch(0o600)
            if os.geteuid() == 0:  # `srpnode history import` creates it for the service
                owner = self.path.parent.stat()
                os.chown(self.path, owner.st_uid, owner.st_gid, follow_symlinks=False)
        with closing(self._connect("ro")) as reader:
            is_new = not reader.execute("SELECT 1 FROM sqlite_master").fetchall()
            if not is_new:
                self._check_file(reader)
        writer = self._connect("rw")
        if is_new:
            writer.executescript("PRAGMA auto_vacuum = FULL; PRAGMA journal_mode = WAL;" + SCHEMA)
        writer.executescript(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON;"
            "PRAGMA journal_size_limit = 16000000; PRAGMA temp_store = MEMORY"
        )
        self._connections = [self._connect("rw"), writer]

    def _connect(self, mode: str) -> sqlite3.Connection:
        uri = f"{self.path.absolute().as_uri()}?mode={mode}"
        return sqlite3.connect(uri, uri=True, isolation_level=None, check_same_thread=False)

    def _check_file(self, reader: sqlite3.Connection) -> None:
        if reader.execute("PRAGMA application_id").fetchone()[0] != APPLICATION_ID:
            raise EngineError(f"{self.path} belongs to another program; move it away")
        if reader.execute("PRAGMA user_version").fetchone()[0] != VERSION:
            raise EngineError(f"{self.path} has a newer format; upgrade srpnode")
        deadline_s = time.monotonic() + CHECK_S
        reader.set_progress_handler(lambda: time.monotonic() > deadline_s, 10_000)
        try:
            if reader.execute("PRAGMA quick_check(1)").fetchone()[0] != "ok":
                raise self._mark_damaged()
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode != sqlite3.SQLITE_INTERRUPT:
                raise

    def _check_usable(self) -> None:
        if self._damage:
            raise DamageError(self._damage)
        if not self._connections:
            raise EngineError(f"{self.path} is not open")

    def _mark_damaged(self) -> EngineError:
        remedy = "export what is readable, move the file away, import, and restart"
        self._damage = f"{self.path} is damaged; {remedy}"
        return DamageError(self._damage)

    def _explain(self, error: Exception) -> EngineError:
        if getattr(error, "sqlite_errorname", "").startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB")):
            return self._mark_damaged()
        if isinstance(error, EngineError):
            return error
        return EngineError(f"{self.path}: {getattr(error, 'strerror', error)}")
