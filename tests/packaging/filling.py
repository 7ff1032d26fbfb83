"""Gives a stopped server a large history. It writes SQLite's rows, because appends take longer."""

import os
import sqlite3
import time
from contextlib import closing

from srpnode.core import codec, logwire
from srpnode.history.engine import START, Record

ROOMS = 5
EVENT = bytes(32)


def fill(database, count):
    """Adds `count` records that take 2.1 kB of the file each to its only application."""
    with closing(sqlite3.connect(database)) as db:
        db.executescript("PRAGMA journal_mode = OFF; PRAGMA cache_size = -300000")
        ((key, cluster),) = db.execute("SELECT key, id FROM clusters")
        for _ in range(ROOMS):
            _add_room(db, key, cluster, count // ROOMS)
        db.commit()
        db.execute("PRAGMA journal_mode = WAL")


def _add_room(db, key, cluster, count):
    room = os.urandom(32)
    time_ms = int(1000 * time.time())
    fields = {"cluster_id": cluster, "subcluster_id": room, "usr1": EVENT}

    def encode(packet_id):
        return codec.encode(codec.PUBLISH, packet_id=packet_id, message=bytes(600), **fields)

    filler = encode(b"x" * 32)

    def make(position):
        data = logwire.join_record([encode(position.to_bytes(32)), filler])
        record_id, _ = logwire.check_record(data, cluster, room)
        return Record(position, record_id, time_ms, len(data), b"", data)

    last = make(count)
    row = key, room, START, last.cursor, count * last.size, time_ms
    room_key = db.execute("INSERT INTO rooms VALUES (NULL, ?, ?, ?, ?, ?, ?)", row).lastrowid
    rows = ((key, room_key, *make(position)) for position in range(1, count + 1))
    db.executemany("INSERT INTO records VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?)", rows)
    db.execute("UPDATE clusters SET size = size + ? WHERE key = ?", (count * last.size, key))
