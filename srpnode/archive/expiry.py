"""Removes what has ended. Readers need not wait for that, because they look at the times."""

from srpnode.archive import packets
from srpnode.archive.packets import SECOND
from srpnode.archive.removal import Removal
from srpnode.archive.store import USUAL_S, Store

GRACE_PART = 128  # of the retention; a room then loses many packets at once, which writes less
ALL_BYTES = 1 << 60
SHORTENED_AT_ONCE = 4096  # serials


def expire(removal: Removal) -> bool:
    """Removes as much as the Removal allows. Returns whether more is due."""
    store = removal.store
    now_s = store.clock.now_s()
    limit = removal.packets_left
    where = "deadline > 0 AND deadline <= ? LIMIT ?"
    removal.packets += store.remove(where, now_s, limit, is_loss=False).packets
    own = store.settings.own_retention_s
    for cluster in own:
        _end_retention(removal, f"cluster = x'{cluster.hex()}'", store.settings.keep_s(cluster))
    listed = ", ".join(f"x'{cluster.hex()}'" for cluster in own)
    _end_retention(removal, f"cluster NOT IN ({listed})", store.settings.keep_s(b""))
    store.counters["expired"] += removal.packets
    # An empty room stays for a moment, so that it does not use a place twice.
    empty_before = (now_s - 2 * USUAL_S) * SECOND
    rooms = _delete(store, "rooms", f"oldest = 0 AND last < {empty_before}", limit)
    purged = _delete(store, "purged", f"until < {now_s}", limit)
    return limit in (rooms, purged) or not removal.packets_left


def _end_retention(removal: Removal, where: str, keep_s: int) -> None:
    ended_s = removal.store.clock.now_s() - keep_s
    rooms = removal.store.db.execute(
        f"SELECT room FROM rooms WHERE oldest BETWEEN 1 AND ? AND {where} LIMIT ?",
        (ended_s - keep_s // GRACE_PART - 1, removal.packets_left),
    ).fetchall()
    for (room,) in rooms:
        removal.take_oldest(room, ended_s, ALL_BYTES)


def _delete(store: Store, table: str, where: str, limit: int) -> int:
    sql = f"DELETE FROM {table} WHERE rowid IN (SELECT rowid FROM {table} WHERE {where} LIMIT ?)"
    count = store.db.execute(sql, (limit,)).rowcount
    store.changed_packets += count  # such a row costs the disk about as much
    return count


def shorten_ttls(store: Store, by_s: int, last_serial: int) -> int:
    """Takes time off some packets with a ttl, from a serial down. Returns the next serial, or 0.

    It changes the datagram too, so that linked servers follow.
    """
    sql = "SELECT max(serial) FROM packets INDEXED BY deadlines WHERE deadline > 0 AND serial <= ?"
    (last_serial,) = store.db.execute(sql, (last_serial,)).fetchone()
    if not last_serial:
        return 0
    next_serial = max(last_serial - SHORTENED_AT_ONCE, 0)
    rows = store.db.execute(
        "SELECT serial, place, checksum, data FROM packets"
        " WHERE serial > ? AND serial <= ? AND +deadline > 0",
        (next_serial, last_serial),
    ).fetchall()
    for serial, place, checksum, data in rows:
        if packets.is_sound(data, place, checksum):  # else damage would look sound
            shortened = packets.shorten_ttl(data, by_s)
            store.db.execute(
                "UPDATE packets SET deadline = max(deadline - ?, 1), checksum = ?, data = ?"
                " WHERE serial = ?",
                (by_s, packets.find_checksum(shortened, place), shortened, serial),
            )
    return int(next_serial)
