"""Gives the caches the current packets after a start, for plain peers. The loops already serve."""

from collections.abc import Iterator

from srpnode.archive import packets, purges
from srpnode.archive.cores import Arrival, Core
from srpnode.archive.packets import SECOND
from srpnode.archive.schema import IS_CUT
from srpnode.archive.store import Store

PACKET_BYTES = 640  # of a cache; a smaller packet is rare
STEP_SERIALS = 4096
REFUSED_PART = 4  # of a cache's packets


def warm(store: Store, cores: list[Core], cache_bytes: int) -> Iterator[None]:
    """Yields between its steps, and raises sqlite3.Error."""
    most = cache_bytes // PACKET_BYTES
    refused = purges.list_refused(store, most // REFUSED_PART)
    for core in cores:
        core.refuse(refused)
    last = store.meta.serial
    for after in range(_find_start(store, last, most), last, STEP_SERIALS):
        arrivals = _read_current(store, after, min(after + STEP_SERIALS, last))
        for core in cores:
            core.restore(arrivals, is_news=False)
        if after + STEP_SERIALS < last:
            yield


def find_omitted_until_s(store: Store, cache_bytes: int) -> int:
    """Until when peers may offer the packets that warm() leaves out for lack of space."""
    row = store.db.execute(
        "SELECT place FROM packets WHERE serial <= ? ORDER BY serial DESC LIMIT 1",
        (store.meta.serial - cache_bytes // PACKET_BYTES,),
    ).fetchone()
    return int(row[0]) // SECOND + packets.TTL_S if row else 0


def _find_start(store: Store, last: int, most: int) -> int:
    """Goes back in strides until it meets a packet that had expired when it came."""
    current = (store.clock.now_s() - store.settings.current_s) * SECOND
    sql = "SELECT place, is_fetched FROM packets WHERE serial <= ? ORDER BY serial DESC LIMIT 1"
    lowest = max(last - most, 0)
    for serial in range(last - STEP_SERIALS, lowest, -STEP_SERIALS):
        place, is_fetched = store.db.execute(sql, (serial,)).fetchone() or (0, False)
        if place < current and not is_fetched:
            return serial
    return lowest


def _read_current(store: Store, after: int, last: int) -> list[Arrival]:
    now_s = store.clock.now_s()
    rows = store.db.execute(
        "SELECT place, payer, checksum, data FROM packets WHERE serial > ? AND serial <= ?"
        f" AND place >= ? AND deadline NOT BETWEEN 1 AND ? AND NOT {IS_CUT} ORDER BY serial",
        (after, last, (now_s - store.settings.current_s) * SECOND, now_s),
    )
    return [
        Arrival(max(now_s - place // SECOND, 0), payer, data)
        for place, payer, checksum, data in rows
        if packets.is_sound(data, place, checksum)
    ]
