"""The SQLite file: its format, its checks, and a thread that commits many writes with one fsync.

An open file stays writable after it was moved or deleted. So a write succeeds only if the path
still names the open file after the commit:

    closed  --open()-->  open  --the path names another file, or none-->  moved
    moved   --the file is back-->  open
    moved   --open(), once nothing has changed at the path for SETTLE_S-->  closed

While it is moved, every write fails. A damaged file refuses everything until the process ends.
"""

import asyncio
import fcntl
import math
import os
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any, TypeVar

from srpnode import disk
from srpnode.history.engine import EngineError
from srpnode.remnants import Scrubber

APPLICATION_ID = 0x5352504C
VERSION = 1
READER, WRITER, SEARCHER = range(3)  # the connections
CHECK_S = 2.0  # in a file too large to check in this time, damage shows when it is read
SETTLE_S = 5.0  # `mv` or `cp` may still be at work
BUSY_S = 5.0  # the longest wait for another process's commit
LOCK_PAUSE_S = 0.002
READERS_MS = 100  # how long a checkpoint waits for readers, and holds up commits
WRITES_PER_COMMIT = 512
# A commit costs as much as several events, so a busy service pauses to collect more for the next.
BUSY_WRITES = 4  # in the last commit
LINGER_S = 0.0002  # for each of them
LINGER_MAX_S = 0.01
# Each append changes two index pages of its room. They should fit into the cache until the commit,
# and change several times before a checkpoint copies them.
CACHE_PAGES = 2_000
CHECKPOINT_PAGES = 3_000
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
# A store of 0.4.0 or earlier lacks these tables. Tombstones name their room in full, so that a
# rescue needs no other table for them.
ADDITIONS = (
    "CREATE TABLE IF NOT EXISTS identities (key INTEGER PRIMARY KEY, id TEXT)",
    "CREATE TABLE IF NOT EXISTS tombstones"
    " (key INTEGER PRIMARY KEY, cluster BLOB, room BLOB, time_ms INTEGER, data BLOB)",
    "CREATE INDEX IF NOT EXISTS tombstone_rooms ON tombstones (cluster, room)",
    "CREATE INDEX IF NOT EXISTS tombstone_ages ON tombstones (cluster, time_ms)",
    "CREATE TABLE IF NOT EXISTS stamps (key INTEGER PRIMARY KEY, run TEXT, time_ms INTEGER)",
)

Result = TypeVar("Result")
Item = TypeVar("Item")
Change = Callable[[sqlite3.Connection, list[Item]], Sequence[Result]]  # a result for each item
Write = tuple[Change[Any, Any], Any, asyncio.Future[Any]]


class DamageError(EngineError):
    """SQLite cannot read the file, but rescue.py may."""


class Database:
    """Reads in the caller's thread, which a commit never blocks. Raises EngineError."""

    def __init__(self, path: Path, on_leave: Callable[[], None]) -> None:
        """`on_leave` is called when a moved file is given up."""
        self.path = path
        self._on_leave = on_leave
        self._connections: list[sqlite3.Connection] = []  # empty unless the file is open
        self._real_path = path  # without links, as of the last open()
        self._inodes: object = None  # of the open file and its write-ahead log
        self._found: object = None  # what was last seen at the path of a moved file
        self._found_s = math.inf  # and since when
        self._thread = ThreadPoolExecutor(1, "history")
        self._search_thread = ThreadPoolExecutor(1, "history search")
        self._queue: list[Write] = []
        self._flusher: asyncio.Task[None] | None = None
        self._scrubber: Scrubber | None = None  # of the open file
        self._damage = ""
        self._failures = 0  # of commits

    def has_table(self, name: str) -> bool:
        """An older file lacks ADDITIONS while its disk is full. It can still be read and purged."""
        return bool([*self.select("SELECT 1 FROM sqlite_master WHERE name = ?", name)])

    async def open(self) -> None:
        """Opens the file that the path names now. It may be called again."""
        if self._damage:
            raise DamageError(self._damage)
        if self._connections and self._is_moved():
            await self._leave()
        self._found_s = math.inf
        if not self._connections:
            await self._run(self._open)
        if not all(map(self.has_table, ("tombstones", "stamps"))):
            with suppress(EngineError):
                await self.write(_add_tables)

    async def close(self) -> None:
        if self._flusher:
            await self._flusher
        self._thread.shutdown()
        if self._connections:
            self._connections[SEARCHER].interrupt()  # its caller was cancelled
        self._search_thread.shutdown()
        while self._connections:
            self._connections.pop().close()
        if self._scrubber:
            self._scrubber.close()

    def select(self, query: str, *values: object) -> Iterator[Any]:
        self._check_usable()
        try:
            yield from self._connections[READER].execute(query, values)
        except sqlite3.Error as error:
            raise self._explain(error) from None

    async def search(self, query: str, *values: object) -> list[Any]:
        """For a query that grows with the history. It holds up neither the caller nor commits."""
        self._check_usable()
        db = self._connections[SEARCHER]
        return await self._run(lambda: db.execute(query, values).fetchall(), self._search_thread)

    async def write(self, change: Callable[[sqlite3.Connection], Result]) -> Result:
        """Runs `change` in a transaction, and returns when that is on disk."""
        return await self.write_together(_run_each, change)

    def write_together(self, change: Change[Item, Result], item: Item) -> asyncio.Future[Result]:
        """Like write(), but consecutive items for the same `change` share one call of it."""
        self._flusher = self._flusher or asyncio.create_task(self._flush())
        done = self._flusher.get_loop().create_future()
        self._queue.append((change, item, done))
        return done

    async def read_version(self) -> tuple[int, int]:
        """It changes when another process commits, or when our commit has an unknown outcome."""
        self._check_usable()
        writer = self._connections[WRITER]
        ((version,),) = await self._run(lambda: writer.execute("PRAGMA data_version").fetchall())
        return version, self._failures

    async def truncate_wal(self) -> bool:
        """Empties the write-ahead log, which keeps deleted rows. False if a reader prevents it."""
        self._check_usable()
        writer = self._connections[WRITER]
        return await self._run(lambda: self._truncate_wal(writer))

    async def clean_pages(self, last_page: int) -> int:
        """Overwrites stale copies of rows in some pages. Returns the next page, or 0 at the end."""
        self._check_usable()
        writer = self._connections[WRITER]

        def clean() -> int:
            self._check_place()
            with self._exclude_others():
                return self._scrubber.step(writer, last_page) if self._scrubber else 0

        return await self._run(clean)

    async def audit(self, is_consistent: Callable[[sqlite3.Connection], bool]) -> None:
        """Compares every index with its table, then asks `is_consistent`. Raises DamageError."""

        def is_sound() -> bool:
            with closing(self._connect("ro")) as reader:
                reader.execute("BEGIN")
                is_whole = reader.execute("PRAGMA integrity_check(1)").fetchone()[0] == "ok"
                return is_whole and _has_our_tables(reader) and is_consistent(reader)

        if not await self._run(is_sound):
            raise self._mark_damaged()

    async def _run(self, job: Callable[[], Result], thread: Executor | None = None) -> Result:
        try:
            return await asyncio.wrap_future((thread or self._thread).submit(job))
        except (sqlite3.Error, OSError, UnicodeError) as error:
            raise self._explain(error) from None

    async def _leave(self) -> None:
        """Closes a moved file. Raises EngineError until the path has settled."""
        found = None
        with suppress(OSError):
            status = self.path.stat()
            found = status.st_ino, status.st_size, status.st_mtime_ns
        if found != self._found or self._found_s == math.inf:
            self._found = found
            self._found_s = time.monotonic()
        if time.monotonic() - self._found_s < SETTLE_S:
            raise self._moved_error()
        reader, writer, searcher = self._connections
        self._connections = []
        self._on_leave()
        search_ended = self._search_thread.submit(searcher.close)

        def close() -> None:
            search_ended.result()  # a reader would prevent the truncation
            # The write-ahead log may have stayed behind. It belongs into the file that has left.
            with closing(reader), closing(writer), suppress(sqlite3.Error, EngineError):
                self._truncate_wal(writer)
            if self._scrubber:
                self._scrubber.close()

        await self._run(close)

    async def _flush(self) -> None:
        while group := self._queue[:WRITES_PER_COMMIT]:
            del self._queue[:WRITES_PER_COMMIT]
            try:
                commit = self._thread.submit(self._commit, group)
                results = await asyncio.wrap_future(commit)
                for (_, _, done), result in zip(group, results, strict=True):
                    if not done.done():
                        done.set_result(result)
            except Exception as error:
                self._failures += 1
                for _, _, done in group:
                    if not done.done():
                        done.set_exception(self._explain(error))
            if len(group) >= BUSY_WRITES and len(self._queue) < WRITES_PER_COMMIT:
                await asyncio.sleep(min(LINGER_S * len(group), LINGER_MAX_S))
        self._flusher = None

    def _commit(self, writes: list[Write]) -> list[Any]:
        self._check_usable()
        self._check_place()
        with self._exclude_others(), self._connections[WRITER] as writer:
            writer.execute("BEGIN IMMEDIATE")
            results: list[Any] = []
            for change, alike in groupby(writes, itemgetter(0)):
                results += change(writer, [item for _, item, _ in alike])
        self._check_place()
        return results

    def _truncate_wal(self, writer: sqlite3.Connection) -> bool:
        with self._exclude_others():
            writer.execute(f"PRAGMA busy_timeout = {READERS_MS}")
            try:
                is_busy = writer.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]
            finally:
                writer.execute(f"PRAGMA busy_timeout = {int(1000 * BUSY_S)}")
        return not is_busy

    @contextmanager
    def _exclude_others(self) -> Iterator[None]:
        """Lets one process at a time commit or checkpoint, which SQLite does within a commit.

        Up to SQLite 3.51.2, a checkpoint that races with a commit can lose it ("WAL-reset bug").
        The lock is on the directory, because closing the file would release SQLite's own locks.
        """
        deadline_s = time.monotonic() + BUSY_S
        with ExitStack() as stack:
            with suppress(OSError):  # the directory has moved, or its file system has no flock
                directory = os.open(self._real_path.parent, os.O_RDONLY | os.O_CLOEXEC)
                stack.callback(os.close, directory)
                while not _try_lock(directory):
                    if time.monotonic() > deadline_s:
                        raise EngineError(f"{self.path} is locked by another process")
                    time.sleep(LOCK_PAUSE_S)
            yield

    def _open(self) -> None:
        if not disk.exists(self.path):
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
            "PRAGMA journal_size_limit = 16000000; PRAGMA temp_store = MEMORY;"
            f"PRAGMA wal_autocheckpoint = {CHECKPOINT_PAGES}; PRAGMA cache_size = {CACHE_PAGES};"
            "PRAGMA secure_delete = ON; SELECT 1 FROM sqlite_master"  # which creates the log
        )
        self._real_path = self.path.resolve()
        self._inodes = self._find_inodes()
        self._scrubber = Scrubber(self.path)
        searcher = self._connect("rw")
        # The first read opens the write-ahead log by its name, so it must precede a move.
        searcher.executescript("PRAGMA temp_store = MEMORY; SELECT 1 FROM sqlite_master")
        self._connections = [self._connect("rw"), writer, searcher]

    def _connect(self, mode: str) -> sqlite3.Connection:
        uri = f"{self.path.absolute().as_uri()}?mode={mode}"
        return sqlite3.connect(
            uri, timeout=BUSY_S, uri=True, isolation_level=None, check_same_thread=False
        )

    def _check_file(self, reader: sqlite3.Connection) -> None:
        if reader.execute("PRAGMA application_id").fetchone()[0] != APPLICATION_ID:
            raise EngineError(f"{self.path} belongs to another program; move it away")
        if reader.execute("PRAGMA user_version").fetchone()[0] != VERSION:
            raise EngineError(f"{self.path} has a newer format; upgrade srpnode")
        # Before 3.41, SQLite calls no progress handler until it has read every page.
        timer = threading.Timer(CHECK_S, reader.interrupt)
        timer.start()
        try:
            if reader.execute("PRAGMA quick_check(1)").fetchone()[0] != "ok":
                raise self._mark_damaged()
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode != sqlite3.SQLITE_INTERRUPT:
                raise
        finally:
            timer.cancel()
            timer.join()

    def _check_usable(self) -> None:
        if self._damage:
            raise DamageError(self._damage)
        if not self._connections:
            raise EngineError(f"{self.path} is not open")

    def _find_inodes(self) -> list[tuple[int, int]]:
        files = os.stat(self.path), os.stat(f"{self._real_path}-wal")
        return [(each.st_dev, each.st_ino) for each in files]

    def _is_moved(self) -> bool:
        try:
            return self._find_inodes() != self._inodes
        except OSError:
            return True

    def _check_place(self) -> None:
        if self._is_moved():
            raise self._moved_error()

    def _moved_error(self) -> EngineError:
        remedy = "the service goes on with what is there in a few seconds"
        return EngineError(f"{self.path} was moved or replaced; {remedy}")

    def _mark_damaged(self) -> EngineError:
        remedy = "export what is readable, move the file away, import, and restart"
        self._damage = f"{self.path} is damaged; {remedy}"
        return DamageError(self._damage)

    def _explain(self, error: Exception) -> EngineError:
        code = getattr(error, "sqlite_errorname", "")
        has_bad_schema = isinstance(error, UnicodeError) or "no such column" in str(error)
        if code.startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB")) or has_bad_schema:
            return self._mark_damaged()
        if isinstance(error, EngineError):
            return error
        return EngineError(f"{self.path}: {getattr(error, 'strerror', error)}")


def _run_each(
    db: sqlite3.Connection, changes: list[Callable[[sqlite3.Connection], Result]]
) -> list[Result]:
    return [change(db) for change in changes]


def _add_tables(db: sqlite3.Connection) -> None:
    for statement in ADDITIONS:
        db.execute(statement)


def _has_our_tables(db: sqlite3.Connection) -> bool:
    """A flipped bit can leave a table's definition valid, but change what queries find."""
    query = "SELECT CAST(sql AS BLOB) FROM sqlite_master WHERE type = 'table'"
    with closing(sqlite3.connect(":memory:")) as model:
        model.executescript(SCHEMA)
        return {*model.execute(query)} <= {*db.execute(query)}


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
