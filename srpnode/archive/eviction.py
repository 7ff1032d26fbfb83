"""Chooses what a full archive gives up.

A room is charged to the address that has sent its first packet, its *payer*. A room without a known
address pays for itself, unless it is UNCLAIMED (ordering.py). The payer that uses most loses:

1. its oldest large event that is an hour old, so that text outlasts photos;
2. otherwise the oldest events of its largest rooms.

If every payer uses little, the same two rules apply to all rooms together, by age alone. Otherwise
thousands of old rooms would leave a new one only a few packets.

A payer's newest event of several packets does not count in its first hour, as long as the others
have events that are an hour old. So a single photo does not evict itself.

An application with a reservation is a pool of its own, in which the same rules apply.
"""

from dataclasses import dataclass
from typing import NamedTuple

from srpnode.archive.packets import SECOND, SMALL_PARTS
from srpnode.archive.removal import ANY_TIME_S, NO_EVENT, Removal
from srpnode.archive.store import Store

FRESH_S = 3600
SMALL_PART = 128  # of a pool: a payer with no more than that uses little
STEP_PART = 512  # of a pool is evicted at once, because each choice looks at all rooms
AGE_PART = 64  # of the oldest age: events within that time count as equally old
SHARE_PART = 4  # a payer or a room loses at most this part before we choose again
PHOTO_PACKETS_MAX = 8448  # of the largest event that our clients send
PHOTO_ROOMS = 16  # of a payer, in which we look for its photo
FRAGMENT_WEIGHT = 1490
ROOMS_MAX = 1_000_000
ROOM_WEIGHT_MIN = 256
PAYER = "iif(rooms.payer, rooms.payer, -rooms.room)"
LARGE = f"part = {SMALL_PARTS + 1}"  # selects one packet of each large event


@dataclass(frozen=True)
class Pool:
    where: str  # selects its rooms
    max_bytes: int

    @property
    def weight(self) -> str:
        """What a room takes, with its rows and indexes. Many tiny rooms weigh as much as few."""
        floor = max(self.max_bytes // ROOMS_MAX, ROOM_WEIGHT_MIN)
        return f"max(rooms.bytes + 128 * rooms.packets, {floor})"


class Payer(NamedTuple):
    key: int
    weight: int


class Photo(NamedTuple):
    """A payer's newest event of several packets, while it is fresh."""

    room: int = 0
    event: int = NO_EVENT
    weight: int = 0


class Evictor:
    """Its methods evict no more than a Removal allows."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._reserved_bytes: dict[bytes, int] = {}  # at most, by cluster

    def forget_totals(self) -> None:
        """After a rollback, or a change of the settings."""
        self._reserved_bytes.clear()

    def apply_reservations(self, removal: Removal) -> None:
        for cluster, max_bytes in self._store.settings.own_bytes.items():
            added_bytes = self._store.added_bytes.pop(cluster, 0)
            used_bytes = self._reserved_bytes.get(cluster, max_bytes + 1) + added_bytes
            pool = Pool(f"cluster = x'{cluster.hex()}'", max_bytes)
            if used_bytes > max_bytes:
                used_bytes = self._add_up(pool)
            while used_bytes > max_bytes and (
                freed := _evict(removal, pool, used_bytes - max_bytes)
            ):
                used_bytes -= freed
            self._reserved_bytes[cluster] = used_bytes

    def apply_limit(self, removal: Removal, max_bytes: int) -> None:
        """Reserved packets go only if nothing else is left, as on a full disk."""
        while (excess := self._store.measure()[1] - max_bytes) > 0:
            pools = self._make_shared_pool(max_bytes), Pool("TRUE", max_bytes)
            # A datagram frees more than its size.
            if not any(_evict(removal, pool, excess // 2 + 1) for pool in pools):
                break
            self._store.forget_empty_rooms(removal.packets)

    def limit_rooms(self, removal: Removal, max_bytes: int) -> None:
        """Each choice takes time and memory for every room."""
        (count,) = self._store.db.execute("SELECT count(*) FROM rooms WHERE oldest > 0").fetchone()
        if count > ROOMS_MAX:
            _evict(removal, Pool("TRUE", max_bytes), (count - ROOMS_MAX) * ROOM_WEIGHT_MIN)

    def _make_shared_pool(self, max_bytes: int) -> Pool:
        reserved = ", ".join(f"x'{cluster.hex()}'" for cluster in self._store.settings.own_bytes)
        return Pool(f"cluster NOT IN ({reserved})", max_bytes)

    def _add_up(self, pool: Pool) -> int:
        sql = f"SELECT total(bytes) FROM rooms WHERE {pool.where}"
        return int(self._store.db.execute(sql).fetchone()[0])


def _evict(removal: Removal, pool: Pool, size: int) -> int:
    """Makes one choice. Returns how many bytes of datagrams that has freed."""
    if not removal.packets_left:
        return 0
    bytes_before = removal.bytes
    size = max(size, pool.max_bytes // STEP_PART)
    store = removal.store
    fresh_s = store.clock.now_s() - FRESH_S
    payers = _rank_payers(store, pool)
    if not payers:
        _take_by_age(removal, pool, size, ANY_TIME_S)
        return removal.bytes - bytes_before
    top = payers[0]
    photo = _find_photo(store, pool, top, fresh_s)
    runner_up = payers[1].weight if len(payers) > 1 else pool.max_bytes // SMALL_PART
    if photo.weight and top.weight - photo.weight <= runner_up:
        _take_from_others(removal, pool, payers[1:], size, fresh_s)
    if removal.bytes == bytes_before:
        _take_from_payer(removal, pool, top, size, ANY_TIME_S, photo)
    if removal.bytes == bytes_before and photo.weight:
        _take_from_others(removal, pool, payers[1:], size, fresh_s)
    if removal.bytes == bytes_before and photo.weight:
        removal.take_event(photo.room, photo.event)
    return removal.bytes - bytes_before


def _rank_payers(store: Store, pool: Pool) -> list[Payer]:
    """Those that use more than a little, from the largest down."""
    rows = store.db.execute(
        f"SELECT {PAYER}, sum({pool.weight}) AS weight FROM rooms WHERE {pool.where} AND packets"
        f" GROUP BY 1 HAVING weight > ? ORDER BY weight DESC, min(oldest) LIMIT {SMALL_PART}",
        (pool.max_bytes // SMALL_PART,),
    )
    return [Payer(*row) for row in rows]


def _find_photo(store: Store, pool: Pool, payer: Payer, fresh_s: int) -> Photo:
    """Any event of several packets counts, because its upload may only have begun."""
    rooms = store.db.execute(
        f"SELECT room FROM rooms WHERE {pool.where} AND {PAYER} = ? AND last >= ?"
        f" ORDER BY last DESC LIMIT {PHOTO_ROOMS}",
        (payer.key, fresh_s * SECOND),
    ).fetchall()
    sql = (
        "SELECT place, room, event FROM packets INDEXED BY pages"
        " WHERE room = ? AND place >= ? AND part >= 0 ORDER BY place DESC LIMIT 1"
    )
    newest = [row for (room,) in rooms for row in store.db.execute(sql, (room, fresh_s * SECOND))]
    if not newest:
        return Photo()
    _, room, event = max(newest)
    sql = "SELECT count(*) FROM packets WHERE room = ? AND event = ? AND part >= 0"
    (count,) = store.db.execute(sql, (room, event)).fetchone()
    return Photo(room, event, count * FRAGMENT_WEIGHT) if count <= PHOTO_PACKETS_MAX else Photo()


def _take_from_others(
    removal: Removal, pool: Pool, payers: list[Payer], size: int, fresh_s: int
) -> None:
    """Makes room for a photo, only with events that are an hour old."""
    bytes_before = removal.bytes
    for payer in payers:
        _take_from_payer(removal, pool, payer, size, fresh_s, Photo())
        if removal.bytes != bytes_before:
            return
    _take_by_age(removal, pool, size, fresh_s)


def _take_from_payer(
    removal: Removal, pool: Pool, payer: Payer, size: int, before_s: int, photo: Photo
) -> None:
    where = f"{pool.where} AND {PAYER} = {payer.key}"
    size = min(size, payer.weight // SHARE_PART + 1)
    if _take_large(removal, where, size):
        return
    rooms = removal.store.db.execute(
        f"SELECT room, {pool.weight} - iif(room = ?, ?, 0) AS weight FROM rooms"
        f" WHERE {where} AND oldest BETWEEN 1 AND ? ORDER BY weight DESC, oldest LIMIT ?",
        (photo.room, photo.weight, before_s - 1, removal.packets_left),
    ).fetchall()
    bytes_before = removal.bytes
    for room, weight in rooms:
        freed = removal.bytes - bytes_before
        is_much_smaller = weight < rooms[0][1] // 2
        if freed >= size or (freed and is_much_smaller):
            return
        most = max(weight // SHARE_PART, 1)
        removal.take_oldest(room, before_s, min(size - freed, most), photo.event)


def _take_by_age(removal: Removal, pool: Pool, size: int, before_s: int) -> None:
    if _take_large(removal, pool.where, size):
        return
    rooms = removal.store.db.execute(
        f"SELECT room, oldest FROM rooms WHERE {pool.where} AND oldest BETWEEN 1 AND ?"
        " ORDER BY oldest LIMIT ?",
        (before_s - 1, removal.packets_left),
    ).fetchall()
    if not rooms:
        return
    oldest_s = rooms[0][1]
    age_s = max(removal.store.clock.now_s() - oldest_s, 0)
    before_s = min(before_s, oldest_s + age_s // AGE_PART + 1)
    wanted_bytes = removal.bytes + size
    for room, oldest_s in rooms:
        if oldest_s >= before_s or removal.bytes >= wanted_bytes:
            return
        removal.take_oldest(room, before_s, wanted_bytes - removal.bytes)


def _take_large(removal: Removal, where: str, size: int) -> bool:
    """Takes the oldest large events that are an hour old. Returns whether there are any."""
    events = removal.store.db.execute(
        "SELECT room, event FROM packets INDEXED BY large_events CROSS JOIN rooms USING (room)"
        f" WHERE {LARGE} AND place < ? AND {where} ORDER BY place LIMIT ?",
        ((removal.store.clock.now_s() - FRESH_S) * SECOND, removal.packets_left),
    ).fetchall()
    wanted_bytes = removal.bytes + size
    for room, event in events:
        if removal.bytes >= wanted_bytes or not removal.packets_left:
            break
        removal.take_event(room, event)
    return bool(events)
