"""All that the responding side reads from the tables. Its methods raise sqlite3.Error."""

import sqlite3
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from srpnode.archive import losses, packets
from srpnode.archive.inbox import Inbox
from srpnode.archive.packets import SECOND
from srpnode.archive.progress import Progress
from srpnode.archive.purges import Purge
from srpnode.archive.schema import IS_CUT
from srpnode.archive.store import SIMILAR_MAX, Store

COLUMNS = "serial, place, deadline, payer, checksum, data"
# An event is large if it has a part beyond the small ones. We look a little past the page for that.
IS_BULK = f"""(
    part > {packets.SMALL_PARTS} OR part >= 0 AND event IN (
        SELECT event FROM (
            SELECT event, part FROM packets WHERE room = :room AND place > :after
            ORDER BY place LIMIT :looks + {4 * packets.SMALL_PARTS}
        ) WHERE part = {packets.SMALL_PARTS + 1}
    )
)"""
IS_GONE = f"(deadline BETWEEN 1 AND :now OR {IS_CUT})"  # for readers, although its row is here
PART_LOOKS = 256  # for the 64 fragments of one request, and their twins

Entry = tuple[int, int, int]  # in the index of pages: a packet's place, ID and serial


class Stored(NamedTuple):
    """A packet whose checksum is right."""

    serial: int
    place: int
    deadline_s: int  # 0: none
    payer: int
    data: bytes


class Room(NamedTuple):
    name: bytes
    cluster: bytes
    keep_s: int  # its retention
    first_s: int  # packets that have arrived earlier have ended or are purged, but may be here
    number: int = 0  # 0: the archive has no such room
    packets: int = 0
    oldest_s: int = 0  # the arrival of its oldest packet
    last: int = 0  # no reader has a later place in it
    slot: int | None = None  # in the table of losses


@dataclass(frozen=True, slots=True)
class View:
    """One transaction. The writer has published these facts before it began."""

    db: sqlite3.Connection
    store: Store  # only for its settings, meta row and clock
    inbox: Inbox
    progress: Progress
    now_s: int
    uptime_s: int
    skew_s: int  # turns our time into that of the wall clock
    linked_s: int  # we have all packets that have arrived at linked servers before
    is_provisional: bool  # older packets may come soon
    is_failing: bool  # newer packets are only in memory
    purges: Sequence[Purge]  # that are not finished, as on a read-only disk
    drops: Mapping[int, int]  # by key: the uptime at which the newest dropped packet has arrived

    def knows(self, run: bytes, serial: int) -> bool:
        """Whether a serial has meant the same packet in that run of the archive as it does now."""
        meta = self.store.meta
        firsts = meta.runs
        if run.hex() not in firsts:
            return False
        names = list(firsts)
        later = names[names.index(run.hex()) + 1 :]
        return serial < firsts[later[0]] if later else serial <= meta.serial

    def find_purged_s(self, name: bytes) -> int:
        """The packets of a room that have arrived before this time are being purged."""
        return max((each.before_s for each in self.purges if each.covers(name)), default=0)

    def find_room(self, name: bytes) -> Room:
        cluster, _ = packets.split_name(name)
        keep_s = self.store.settings.keep_s(cluster)
        first_s = max(self.now_s - keep_s, self.find_purged_s(name) if self.purges else 0)
        sql = "SELECT room, packets, oldest, last, slot FROM rooms WHERE name = ?"
        row = self.db.execute(sql, (name,)).fetchone()
        return Room(name, cluster, keep_s, first_s, *row or ())

    def find_serial(self) -> int:
        """That of the newest packet."""
        (serial,) = self.db.execute("SELECT max(serial) FROM packets").fetchone()
        return serial or 0

    def find_newest_serial(self, room: Room, before: int, looks: int) -> int:
        """The highest serial among a room's last packets before a place."""
        (serial,) = self.db.execute(
            "SELECT max(serial) FROM (SELECT serial FROM packets"
            " WHERE room = ? AND place < ? ORDER BY place DESC LIMIT ?)",
            (room.number, before, looks),
        ).fetchone()
        return serial or 0

    def count_older(self, room: Room, before_s: int, looks: int) -> int:
        """How many of a room's last packets before that time a reader may still get."""
        (count,) = self.db.execute(
            f"SELECT count(*) FROM (SELECT {IS_GONE} AS is_gone FROM packets WHERE room = :room"
            " AND place >= :first AND place < :end ORDER BY place DESC LIMIT :looks)"
            " WHERE NOT is_gone",
            {
                "room": room.number,
                "first": room.first_s * SECOND,
                "end": before_s * SECOND,
                "looks": looks,
                "now": self.now_s,
            },
        ).fetchone()
        return int(count)

    def list_entries(
        self, room: Room, after: int, looks: int, limit: int, *, omits_bulk: bool
    ) -> tuple[list[Entry], int]:
        """Looks at a room's next packets, and returns the first ones that a reader may get.

        Also returns the place of the first packet that it has left unread, or 0.
        """
        unread = self.find_place(room, after, skipped=looks) if room.packets > looks else 0
        is_omitted = f"{IS_GONE} OR {IS_BULK}" if omits_bulk else IS_GONE
        entries = self.db.execute(
            "SELECT place, id, serial FROM packets WHERE room = :room AND place > :after"
            f" AND place < :end AND NOT ({is_omitted}) ORDER BY place LIMIT :limit + 1",
            {
                "room": room.number,
                "after": after,
                "end": unread or room.last + 1,
                "now": self.now_s,
                "looks": looks,
                "limit": limit,
            },
        ).fetchall()
        if len(entries) > limit:
            unread, _, _ = entries.pop()
        return entries, unread

    def list_parts(self, room: Room, event: int, first: int, count: int) -> dict[int, int]:
        """The serials of an event's packets, by index. No later twin can hide a packet.

        A flood of twins cuts the list short, but never before its first index.
        """
        rows = self.db.execute(
            "SELECT part, min(serial) FROM ("
            f" SELECT part, serial, place, {IS_GONE} AS is_gone FROM packets INDEXED BY fragments"
            " WHERE room = :room AND event = :event AND part BETWEEN :first AND :last"
            f" AND part >= 0 ORDER BY part, serial LIMIT {PART_LOOKS}"
            ") WHERE place >= :place AND NOT is_gone GROUP BY part",
            {
                "room": room.number,
                "event": event,
                "first": first,
                "last": first + count - 1,
                "place": room.first_s * SECOND,
                "now": self.now_s,
            },
        )
        parts = dict(sorted(rows))
        if first == 0 and not parts:  # an event of one packet is its own head
            whole = [each for each, part, _ in self.find_in_room(room, event, event) if part < 0]
            return dict(enumerate(whole[:1]))
        return parts

    def find_in_room(self, room: Room, first_id: int, last_id: int) -> list[tuple[int, int, int]]:
        """The serial, index and event of each packet with such an ID, oldest first."""
        rows = self.db.execute(
            "SELECT serial, part, event FROM packets INDEXED BY ids WHERE id BETWEEN :low AND :high"
            f" AND room = :room AND place >= :place AND NOT {IS_GONE} LIMIT {SIMILAR_MAX}",
            {
                "low": first_id,
                "high": last_id,
                "room": room.number,
                "place": room.first_s * SECOND,
                "now": self.now_s,
            },
        )
        return sorted(rows)

    def find_place(self, room: Room, after: int, *, skipped: int) -> int:
        """The place of a room's packet, if so many lie between `after` and it. Otherwise 0."""
        row = self.db.execute(
            "SELECT place FROM packets WHERE room = ? AND place > ? AND place <= ?"
            " ORDER BY place LIMIT 1 OFFSET ?",
            (room.number, after, room.last, skipped),
        ).fetchone()
        return int(row[0]) if row else 0

    def find_digest(self, room: Room, after: int, looks: int) -> int | None:
        """The sum of the first four bytes of a room's IDs. None if it has too many packets."""
        count, total = self.db.execute(
            f"SELECT count(*), sum(share) FROM (SELECT iif({IS_GONE}, 0, id >> 32) AS share"
            " FROM packets WHERE room = :room AND place > :after LIMIT :looks)",
            {"room": room.number, "after": after, "looks": looks, "now": self.now_s},
        ).fetchone()
        return (total or 0) % 2**32 if count < looks else None

    def find_horizon(self, rooms: Sequence[Room], count: int) -> int:
        """The place after which these rooms together have at most `count` packets."""
        if sum(room.packets for room in rooms) <= count:
            return 0
        row = self.db.execute(
            f"SELECT place FROM packets WHERE room IN ({', '.join('?' * len(rooms))})"
            " ORDER BY place DESC LIMIT 1 OFFSET ?",
            (*(room.number for room in rooms), count),
        ).fetchone()
        return int(row[0]) if row else 0

    def select(self, where: str, *values: object) -> list[Stored]:
        """Leaves out what is being removed. The writer removes a damaged packet, as a loss."""
        found = []
        sql = f"SELECT {COLUMNS} FROM packets WHERE NOT {IS_CUT} AND {where}"
        rows = self.db.execute(sql, values).fetchall()
        for serial, place, deadline_s, payer, checksum, data in rows:
            if not packets.is_sound(data, place, checksum) or not _are_uint32(deadline_s, payer):
                self.inbox.bad_serials.append(serial)
            elif not self.purges or place >= self._find_purged_place(data):
                found.append(Stored(serial, place, deadline_s, payer, data))
        return found

    def _find_purged_place(self, data: bytes) -> int:
        return self.find_purged_s(packets.read_name(data)) * SECOND

    def find_by_id(self, prefix: bytes) -> list[Stored]:
        return self.select(f"id BETWEEN ? AND ? LIMIT {SIMILAR_MAX}", *packets.find_range(prefix))

    def has_seen(self, prefix: bytes) -> bool:
        """Whether a packet with such an ID is stored or purged."""
        sql = (
            "SELECT EXISTS (SELECT 1 FROM packets WHERE id BETWEEN ? AND ?)"
            " OR EXISTS (SELECT 1 FROM purged WHERE id BETWEEN ? AND ?)"
        )
        return bool(self.db.execute(sql, 2 * packets.find_range(prefix)).fetchone()[0])

    def find_loss_s(self, room: Room) -> int:
        """The newest arrival among the packets that a room misses, also if they are still here."""
        key = losses.find_key(room.name, room.slot)
        lost_s = losses.find_newest_s(self.db, key, self.now_s)
        ended_s = 0
        if 0 < room.oldest_s < self.now_s - room.keep_s:
            (ended_s,) = self.db.execute(
                f"SELECT max(place) / {SECOND} FROM packets WHERE room = ? AND place < ?"
                " AND deadline NOT BETWEEN 1 AND ?",
                (room.number, (self.now_s - room.keep_s) * SECOND, self.now_s),
            ).fetchone()
        return max(lost_s, ended_s or 0, self._find_dropped_s(key), self.store.meta.lost_s)

    def _find_dropped_s(self, key: int) -> int:
        """A reader judges only its first listing, which may come before the commit of a loss."""
        if not self.drops:
            return 0
        keys = key, key % losses.SLOTS, losses.ALL_ROOMS
        uptimes_s = [self.drops[each] for each in keys if each in self.drops]
        return self.now_s - (self.uptime_s - max(uptimes_s)) if uptimes_s else 0


def _are_uint32(one: object, other: object) -> bool:
    """For the columns that the checksum does not cover."""
    return isinstance(one, int) and isinstance(other, int) and 0 <= one | other < 2**32
