"""Deletes the events that the operator or history has removed, and keeps them from returning."""

import sqlite3
from typing import NamedTuple

from srpnode import remnants
from srpnode.archive import packets, room_search
from srpnode.archive.clock import OVERLAP_S
from srpnode.archive.packets import SECOND
from srpnode.archive.store import Store

ALL_ROOMS = b""


class Purge(NamedTuple):
    """A row of `purges`."""

    cluster: bytes
    room: bytes
    before_s: int  # it covers the packets that have arrived earlier
    is_told: bool  # readers that were away get a notice

    def covers(self, name: bytes) -> bool:
        cluster, room = packets.split_name(name)
        return cluster == self.cluster and self.room in (ALL_ROOMS, room)


def delete_some(store: Store, purge: Purge, limit: int) -> int:
    """Returns the number of deleted packets. If that is the limit, more may be left."""
    until_s = purge.before_s + store.settings.keep_s(purge.cluster) + OVERLAP_S
    count = 0
    for room in _find_rooms(store, purge, limit):
        where = "room = ? AND place < ? ORDER BY place LIMIT ?"
        values = room, purge.before_s * SECOND, limit - count
        rows = store.db.execute(f"SELECT id, data FROM packets WHERE {where}", values).fetchall()
        refused = [(short_id, until_s, packets.read_packet_id(data)) for short_id, data in rows]
        count += store.remove(where, *values, is_loss=purge.is_told).packets
        store.db.executemany("REPLACE INTO purged VALUES (?, ?, ?)", refused)  # in their space
        if count == limit:
            break
    if count and purge.is_told:
        store.meta.scrub_page = remnants.FROM_END
    return count


def _find_rooms(store: Store, purge: Purge, limit: int) -> list[int]:
    """One room comes from the index, so its purge takes no longer in a large archive."""
    where, values = "cluster = ?", [purge.cluster]
    if purge.room != ALL_ROOMS:
        values = room_search.list_names(purge.cluster, purge.room)
        where = f"name IN ({', '.join('?' * len(values))})"
    sql = f"SELECT room FROM rooms WHERE {where} AND +oldest BETWEEN 1 AND ? LIMIT ?"
    return [room for (room,) in store.db.execute(sql, (*values, purge.before_s - 1, limit))]


def refuse(store: Store, packet_id: bytes, until_s: int) -> None:
    """Adopts a purged ID from another file. A member may have sent the packet again meanwhile."""
    short_id = packets.find_range(packet_id)[0]
    store.db.execute("REPLACE INTO purged VALUES (?, ?, ?)", (short_id, until_s, packet_id))
    if store.remove("id = ?", short_id, is_loss=False).packets:
        store.meta.scrub_page = remnants.FROM_END


def list_refused(store: Store, limit: int) -> list[bytes]:
    """The packet IDs of the latest purges."""
    sql = "SELECT packet_id FROM purged ORDER BY until DESC LIMIT ?"
    return [packet_id for (packet_id,) in store.db.execute(sql, (limit,)) if len(packet_id) == 32]


def save(store: Store, purge: Purge) -> None:
    """Lets an unfinished purge outlast a crash."""
    store.db.execute(
        "INSERT INTO purges VALUES (?, ?, ?, ?) ON CONFLICT DO UPDATE SET before = excluded.before,"
        " is_told = max(is_told, excluded.is_told) WHERE before < excluded.before",
        purge,
    )
    store.has_saved_purges = True


def list_saved(db: sqlite3.Connection) -> list[Purge]:
    return [Purge(*row) for row in db.execute("SELECT * FROM purges")]


def end(store: Store, purge: Purge) -> None:
    sql = "DELETE FROM purges WHERE cluster = ? AND room = ? AND before <= ?"
    store.db.execute(sql, (purge.cluster, purge.room, purge.before_s))
