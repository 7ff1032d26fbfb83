"""Remembers which rooms have lost packets, so that only their readers get `events_missed`.

An eviction, a purge, damage and the end of the retention are *losses*. The end of a ttl is none.

A loss is kept under a *key*: a hash of the room's name, above the bits of its slot. It outlasts the
room. A slot alone is a key too, of the losses that all its rooms share. Those come from links and
from earlier releases, which know only slots, and from rooms whose row had to leave the table.
Each slot has rows for a limited number of rooms, so an overflow causes needless notices, but never
silence.

The column `is_fetched` has 0 or 1 in a shared row. In a room's row it has that digit, a colon and
the hash. SQLite reads such a blob as the digit. So a statement that ignores the hashes, as those of
links and of 0.21.0 do, finds each loss in its slot, and no file needs a migration.

The functions raise sqlite3.Error.
"""

import sqlite3
import zlib
from collections.abc import Iterator
from typing import NamedTuple

from srpnode.archive import packets

SLOTS = 1 << packets.SLOT_BITS
ALL_ROOMS = -1  # as a key, only in memory
KEYS_MAX = 8192  # of rooms, in a table in memory
HASH_BYTES = 4
ROW_BYTES = 32
TABLE_PART = 8  # of the archive's size, at most
ROOMS_MIN, ROOMS_MAX = 2, 64  # in each slot
MISSED = "max(lasting, iif(deadline > :now, brief, 0))"  # the arrival that a row's readers miss


class Loss(NamedTuple):
    key: int
    is_fetched: bool
    lasting_s: int  # the newest arrival among packets without a ttl; 0: none
    brief_s: int  # and among those with one
    deadline_s: int  # the last of their deadlines


def make_key(slot: int, room_hash: bytes) -> int:
    return int.from_bytes(room_hash[:HASH_BYTES]) << packets.SLOT_BITS | slot % SLOTS


def split_key(key: int) -> tuple[int, bytes]:
    """The slot, and the hash. A shared key has none."""
    number, slot = divmod(key, SLOTS)
    return slot, number.to_bytes(HASH_BYTES) if number else b""


def find_key(name: bytes, slot: int | None = None) -> int:
    """The hash has no secret, so that a backup can carry it. slot: if it is known already"""
    number = zlib.crc32(b"".join(packets.split_name(name)))
    return number << packets.SLOT_BITS | (packets.find_slot(name) if slot is None else slot)


def fit_key(key: int, count: int) -> int:
    """The key for a table in memory that has `count` of them. A full one takes only slots."""
    return key % SLOTS if count >= KEYS_MAX and key != ALL_ROOMS else key


def find_newest_s(db: sqlite3.Connection, key: int, now_s: int) -> int:
    """The newest arrival among the lost packets that a room's readers may miss, or 0."""
    slot, room_hash = split_key(key)
    (lost_s,) = db.execute(
        f"SELECT max({MISSED}) FROM losses"
        " WHERE slot = :slot AND (+is_fetched <= 1 OR substr(is_fetched, 3) = :hash)",
        {"slot": slot, "hash": bytearray(room_hash), "now": now_s},
    ).fetchone()
    return lost_s or 0


def list_all(db: sqlite3.Connection) -> Iterator[Loss]:
    sql = "SELECT slot, is_fetched, is_fetched IS TRUE, lasting, brief, deadline FROM losses"
    for slot, mark, is_fetched, *times_s in db.execute(sql):
        room_hash = mark[2 : 2 + HASH_BYTES] if isinstance(mark, bytes) else b""
        yield Loss(make_key(slot, room_hash), bool(is_fetched), *times_s)


def save(db: sqlite3.Connection, loss: Loss, now_s: int, archive_bytes: int) -> bool:
    """Returns whether the table had not known of it."""
    slot, room_hash = split_key(loss.key)
    mark = b"%d:%b" % (loss.is_fetched, room_hash) if room_hash else int(loss.is_fetched)
    is_new = _raise_times(db, slot, mark, *loss[2:])
    if is_new and room_hash:
        rooms = archive_bytes // (TABLE_PART * SLOTS * ROW_BYTES)
        _share_oldest(db, slot, min(max(rooms, ROOMS_MIN), ROOMS_MAX), now_s)
    return is_new


def _raise_times(db: sqlite3.Connection, slot: int, mark: bytes | int, *times_s: int) -> bool:
    cursor = db.execute(
        "INSERT INTO losses VALUES (?, ?, ?, ?, ?) ON CONFLICT DO UPDATE SET"
        " lasting = max(lasting, excluded.lasting), brief = max(brief, excluded.brief),"
        " deadline = max(deadline, excluded.deadline) WHERE lasting < excluded.lasting"
        " OR brief < excluded.brief OR deadline < excluded.deadline",
        (slot, mark, *times_s),
    )
    return cursor.rowcount > 0


def _share_oldest(db: sqlite3.Connection, slot: int, kept: int, now_s: int) -> None:
    """The oldest losses concern the fewest readers."""
    rows = db.execute(
        "SELECT is_fetched, is_fetched IS TRUE, lasting, brief, deadline FROM losses"
        f" WHERE slot = :slot AND is_fetched > 1 ORDER BY {MISSED} DESC LIMIT -1 OFFSET :kept",
        {"slot": slot, "now": now_s, "kept": kept},
    ).fetchall()
    for mark, is_fetched, *times_s in rows:
        db.execute("DELETE FROM losses WHERE slot = ? AND is_fetched = ?", (slot, mark))
        _raise_times(db, slot, is_fetched, *times_s)
