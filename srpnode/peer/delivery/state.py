"""The folder in which a peer keeps its identity, known peers, outbox and reading positions."""

from __future__ import annotations

import json
import logging
import os
import sqlite3
import time
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from typing import Any

from srpnode.peer.crypto import Encryption, KeyPair
from srpnode.peer.delivery.log import ledger
from srpnode.peer.delivery.outbox import Entry
from srpnode.peer.errors import StateError
from srpnode.peer.message import Message
from srpnode.peer.wire.history import Trace

FILE_NAME = "state.sqlite"
VERSION = 1
DELIVERED_MAX = 262_144  # two keys for each event
SCHEMA = f"""
BEGIN;
CREATE TABLE settings (name TEXT PRIMARY KEY, value BLOB NOT NULL);
CREATE TABLE outbox (packet_id BLOB UNIQUE, value BLOB NOT NULL);
CREATE TABLE delivered (key BLOB UNIQUE);
PRAGMA user_version = {VERSION};
COMMIT;
"""
# 0.2.0 ignores these tables, so they need no new version. `number` counts the rows of one room.
LEDGER_SCHEMA = """
CREATE TABLE IF NOT EXISTS logged (
    room BLOB, number INTEGER, key BLOB, author BLOB, sent_ms REAL, clock INTEGER,
    PRIMARY KEY (room, number)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS floors (
    room BLOB, number INTEGER, key BLOB, author BLOB, sent_ms REAL, clock INTEGER,
    PRIMARY KEY (room, number), UNIQUE (room, author)) WITHOUT ROWID;
"""
DAMAGED = "is damaged: restore it from a backup, or move it away to start with a new identity"
UNWRITABLE = "cannot be written: check the free disk space and the permissions"
PROBLEMS = {
    sqlite3.SQLITE_BUSY: "is in use by another peer: give each peer a folder of its own",
    sqlite3.SQLITE_FULL: "is on a full disk: free some space",
    sqlite3.SQLITE_IOERR: UNWRITABLE,
    sqlite3.SQLITE_CANTOPEN: UNWRITABLE,
    sqlite3.SQLITE_READONLY: UNWRITABLE,
}


class State:
    """An open state folder. Methods raise StateError and then have changed nothing.

    The `note_` methods run in the background. They keep their error in `failure`, for flush().
    """

    def __init__(self, folder: str | os.PathLike[str]) -> None:
        self.failure: StateError | None = None
        self.is_closed = False
        self._path = Path(folder).expanduser() / FILE_NAME
        with self._explained():
            self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            if not self._path.exists():  # closing any descriptor would release SQLite's lock
                self._path.touch(mode=0o600)
            self._db = sqlite3.connect(self._path, timeout=0, check_same_thread=False)
            try:
                self._prepare()
            except BaseException:
                self.close()
                raise

    def _prepare(self) -> None:
        self._db.execute("PRAGMA locking_mode = EXCLUSIVE")
        (version,) = self._db.execute("PRAGMA user_version").fetchone()
        if version > VERSION:
            raise StateError(f"{self._path} has the newer format {version}: upgrade srpnode")
        if self._db.execute("PRAGMA quick_check").fetchall() != [("ok",)]:
            raise ValueError("integrity check failed")
        self._db.executescript(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA secure_delete = ON;"
        )
        if version == 0:
            self._db.executescript(SCHEMA)
        self._db.executescript(LEDGER_SCHEMA)

    def close(self) -> None:
        self.is_closed = True
        self._db.close()

    def identity(
        self, cluster_id: bytes, peer_id: str | None, keys: KeyPair | None
    ) -> tuple[str, KeyPair]:
        """The stored peer ID and signing keys. Given ones are stored, or must match."""
        stored = self.get("identity", {})
        private_key = keys.private_key.hex() if keys else stored.get("signing_keys")
        wanted = {
            "cluster_id": cluster_id.hex(),
            "peer_id": peer_id or stored.get("peer_id") or Encryption.create_id(),
            "signing_keys": private_key or Encryption.create_key_pair().private_key.hex(),
        }
        if others := [name for name in stored if stored[name] != wanted[name]]:
            raise StateError(f"{self._path} was made with different {others[0]}: use a new folder")
        if not stored:
            with self._explained(), self._db:
                self._put("identity", wanted)
        with self._explained():  # a commit alone is neither synced nor in the main file
            self._db.execute("PRAGMA wal_checkpoint(FULL)")
        seed = bytes.fromhex(wanted["signing_keys"])[:32]
        return wanted["peer_id"], Encryption.create_key_pair(seed)

    def get(self, name: str, default: Any) -> Any:
        with self._explained():
            row = self._db.execute("SELECT value FROM settings WHERE name = ?", [name]).fetchone()
            return _load(row[0]) if row else default

    def clock(self, subcluster_id: bytes) -> int:
        return int(self.get(f"clock {subcluster_id.hex()}", 0))

    def bookmark(self, subcluster_id: bytes) -> tuple[str | None, float]:
        cursor, horizon_s = self.get(f"cursor {subcluster_id.hex()}", (None, 0.0))
        return cursor, horizon_s

    def ledger(self, subcluster_id: bytes) -> tuple[list[Trace], list[Trace]]:
        """The newest events from a room's log, and the floors of their authors."""
        with self._explained():
            return self._traces("logged", subcluster_id), self._traces("floors", subcluster_id)

    def outbox(self) -> list[Entry]:
        with self._explained():
            rows = self._db.execute("SELECT value FROM outbox ORDER BY rowid")
            return [
                Entry(
                    event,
                    bytes.fromhex(shared_key),
                    [bytes.fromhex(datagram) for datagram in datagrams],
                    expires_s - time.time() + time.monotonic(),
                )
                for event, shared_key, datagrams, expires_s in (_load(row[0]) for row in rows)
            ]

    def add(self, entry: Entry, message: Message, clock: int) -> None:
        """Stores an event of our own. It counts as delivered, because the network returns it."""
        datagrams = [datagram.hex() for datagram in entry.datagrams]
        expires_s = entry.expires_s - time.monotonic() + time.time()
        value = _dump([entry.event, entry.shared_key.hex(), datagrams, expires_s])
        with self._explained(), self._db:
            self._db.execute("INSERT INTO outbox VALUES (?, ?)", [entry.ids[0], value])
            self._put_delivered(entry.subcluster_id, message, clock)

    def was_delivered(self, message: Message) -> bool:
        with self._in_background():
            key = _shorten(message.digests[-1])
            return bool(self._db.execute("SELECT 1 FROM delivered WHERE key = ?", [key]).fetchone())
        return False

    def note(self, name: str, value: Any) -> None:
        with self._in_background():
            self._put(name, value)

    def note_delivered(self, subcluster_id: bytes, message: Message, clock: int) -> None:
        with self._in_background():
            self._put_delivered(subcluster_id, message, clock)

    def note_done(self, entry: Entry) -> None:
        with self._in_background():
            self._db.execute("DELETE FROM outbox WHERE packet_id = ?", [entry.ids[0]])

    def note_bookmark(
        self,
        room: bytes,
        bookmark: tuple[str | None, float],
        recent: list[Trace],
        floors: list[Trace],
    ) -> None:
        with self._in_background():
            self._put(f"cursor {room.hex()}", bookmark)
            oldest = self._put_traces("logged", room, recent) - ledger.RECENT_MAX
            self._db.execute("DELETE FROM logged WHERE room = ? AND number <= ?", [room, oldest])
            if floors:
                self._put_traces("floors", room, floors)
                self._db.execute(
                    "DELETE FROM floors WHERE room = ? AND number <= (SELECT number FROM floors "
                    "WHERE room = ? ORDER BY number DESC LIMIT 1 OFFSET ?)",
                    [room, room, ledger.FLOORS_MAX],
                )

    def _traces(self, table: str, room: bytes) -> list[Trace]:
        query = f"SELECT key, author, sent_ms, clock FROM {table} WHERE room = ? ORDER BY number"
        rows = self._db.execute(query, [room])
        return [Trace(key, author, int(sent_ms), clock) for key, author, sent_ms, clock in rows]

    def _put_traces(self, table: str, room: bytes, traces: list[Trace]) -> int:
        """Returns the last number. An author may state a time too large for SQLite's integers."""
        query = f"SELECT max(number) FROM {table} WHERE room = ?"
        last: int = self._db.execute(query, [room]).fetchone()[0] or 0
        rows = [
            (room, number, trace.key, trace.author, float(trace.sent_ms), trace.clock)
            for number, trace in enumerate(traces, last + 1)
        ]
        self._db.executemany(f"REPLACE INTO {table} VALUES (?, ?, ?, ?, ?, ?)", rows)
        return last + len(rows)

    def _put(self, name: str, value: Any) -> None:
        self._db.execute("REPLACE INTO settings VALUES (?, ?)", [name, _dump(value)])

    def _put_delivered(self, subcluster_id: bytes, message: Message, clock: int) -> None:
        keys = [[_shorten(key)] for key in message.digests]
        self._db.executemany("INSERT OR IGNORE INTO delivered VALUES (?)", keys)
        self._db.execute(
            "DELETE FROM delivered WHERE rowid <= (SELECT max(rowid) FROM delivered) - ?",
            [DELIVERED_MAX],
        )
        self._put(f"clock {subcluster_id.hex()}", clock)

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise StateError(f"{self._path} {UNWRITABLE} ({error.strerror})") from error
        except (sqlite3.Error, zlib.error, ValueError, TypeError) as error:
            problem = PROBLEMS.get(getattr(error, "sqlite_errorcode", 0) & 0xFF, DAMAGED)
            raise StateError(f"{self._path} {problem} ({error})") from error

    @contextmanager
    def _in_background(self) -> Iterator[None]:
        try:
            with self._explained(), self._db:
                yield
        except StateError as error:
            if self.failure is None:
                logging.getLogger("srpnode").warning("%s. A restart may repeat events", error)
            self.failure = error


def _dump(value: Any) -> bytes:
    """zlib adds the checksum that SQLite lacks. Its default tables take long to set up."""
    compressor = zlib.compressobj(1, wbits=11, memLevel=4)
    return compressor.compress(json.dumps(value).encode()) + compressor.flush()


def _load(data: bytes) -> Any:
    return json.loads(zlib.decompress(data))


def _shorten(key: bytes) -> bytes:
    return sha256(key).digest()[:16]
