"""Lists a room without the payloads of its large events, at about the cost of a page of lines.

A large event is announced by its head and fragment 1. Its further fragments are its *payload*: a
photo puts 300 of them between two entries of a page. An index without them would add a write for
each line, and an existing file would have to be read whole to build it. So the first page that
passes a payload reads its part of the index of pages, and we remember that *gap* in memory. Later
pages jump over it.

A gap claims what a cursor does: that a range of places has nothing to list. Only a late packet can
make that false, so the gaps end with the cursors' tag, when readers list again.
"""

from bisect import bisect_left, bisect_right
from functools import cache
from itertools import islice

from srpnode.archive.packets import SECOND, SMALL_PARTS
from srpnode.archive.reading import Entry, Room, View
from srpnode.archive.schema import IS_CUT
from srpnode.core import codec

ANNOUNCED_PARTS = 2
PAYLOAD_MARK = b"\1"  # in `usr4`; it shows a large event before fragment 65 has arrived
BOUNDS_MAX = 65_536  # of all gaps together; the rooms that were extended longest ago lose theirs
RANGES_AT_ONCE = 33  # a page of announcements, and the packet after it
PASSED_AT_ONCE = 512  # fragments
STATEMENT_LOOKS = 256  # the cost of one such statement, in looks of a page

Gaps = list[int]  # the first place and the end of each, in ascending order


class Payloads:
    """Its methods raise sqlite3.Error."""

    def __init__(self) -> None:
        self._gaps: dict[bytes, Gaps] = {}  # by room
        self._bounds = 0
        self._tag = 0

    def list_others(
        self, view: View, room: Room, after: int, looks: int, limit: int
    ) -> tuple[list[Entry], int]:
        """As View.list_entries(), but without payloads."""
        if view.progress.tag != self._tag or view.is_provisional:
            self._gaps, self._bounds, self._tag = {}, 0, view.progress.tag
        page = _Page(view, room, max(after + 1, room.oldest_s * SECOND), looks)
        while page.next <= room.last and page.looks > 0 and len(page.entries) <= limit:
            event = page.read_until_payload(self._gaps.get(room.name, []), limit)
            if event is not None:
                first = page.entries[-1][0] + 1 if page.entries else after + 1
                page.pass_payload(event)
                self._add_gap(view, room, first, page.next)
        if len(page.entries) > limit:
            return page.entries, page.entries.pop()[0]
        return page.entries, page.next if page.next <= room.last else 0

    def _add_gap(self, view: View, room: Room, first: int, end: int) -> None:
        if view.is_provisional:  # late packets are expected
            return
        gaps = self._gaps.pop(room.name, [])
        self._gaps[room.name] = gaps
        self._bounds -= len(gaps)
        left, right = bisect_left(gaps, first), bisect_right(gaps, end)
        # After an odd number of bounds, a place is within a gap, which the new one extends.
        gaps[left:right] = [first] * (left % 2 == 0) + [end] * (right % 2 == 0)
        self._bounds += len(gaps)
        while self._bounds > BOUNDS_MAX:
            self._bounds -= len(self._gaps.pop(next(iter(self._gaps))))


class _Page:
    """A page while it is read. `entries` has all that it lists before the place `next`."""

    def __init__(self, view: View, room: Room, first: int, looks: int) -> None:
        self._view = view
        self._room = room
        self._small_events: set[int] = set()
        self.entries: list[Entry] = []
        self.next = first
        self.looks = looks  # that are left

    def read_until_payload(self, gaps: Gaps, limit: int) -> int | None:
        """Reads between the gaps. Returns the event whose payload has stopped it, if one has."""
        bounds = _find_ranges(gaps, self.next, self._room.last + 1)
        sql = _write_listing(len(bounds) // 2)
        rows = self._view.db.execute(sql, (*bounds, self._view.now_s, self._room.number))
        entries, looks = self.entries, self.looks
        self.looks -= len(bounds) // 2
        for place, short_id, serial, event in islice(rows, looks):
            self.next = place + 1
            self.looks -= 1
            if serial is None:
                continue
            if event is not None and self._is_large(event, serial):
                return int(event)
            entries.append((place, short_id, serial))
            if len(entries) > limit:
                return None
        if self.looks > 0:
            self.next = bounds[-1]
        return None

    def _is_large(self, event: int, serial: int) -> bool:
        if event in self._small_events:
            return False
        self.looks -= 1
        if is_large(self._view, self._room, event, serial):
            return True
        self._small_events.add(event)
        return False

    def pass_payload(self, event: int) -> None:
        """Moves on to the next packet that may be listed, or else as far as one statement looks."""
        view, room = self._view, self._room
        row = view.db.execute(
            "SELECT place FROM (SELECT place, part, event FROM packets"
            f" WHERE room = ? AND place >= ? ORDER BY place LIMIT {PASSED_AT_ONCE})"
            f" WHERE part < {ANNOUNCED_PARTS} OR part <= {SMALL_PARTS} AND event != ? LIMIT 1",
            (room.number, self.next, event),
        ).fetchone()
        end = row[0] if row else view.find_place(room, self.next - 1, skipped=PASSED_AT_ONCE)
        self.next = end or room.last + 1
        self.looks -= STATEMENT_LOOKS


def _find_ranges(gaps: Gaps, first: int, end: int) -> list[int]:
    """The first place and the end of the next ranges between the gaps."""
    at = bisect_right(gaps, first)
    bounds = [first] * (at % 2 == 0) + gaps[at : at + 2 * RANGES_AT_ONCE] + [end]
    return bounds[: 2 * RANGES_AT_ONCE]


@cache
def _write_listing(ranges: int) -> str:
    """A packet that is gone has no serial, and only a possible payload has its event.

    CROSS JOIN keeps the order of the loops, so the rows are sorted. ORDER BY would read them all.
    """
    return f"""
        WITH ranges (first, beyond) AS (VALUES {", ".join(["(?, ?)"] * ranges)})
        SELECT place, id, iif(deadline BETWEEN 1 AND ? OR {IS_CUT}, NULL, serial),
            iif(part >= {ANNOUNCED_PARTS}, event, NULL)
        FROM ranges CROSS JOIN packets INDEXED BY pages
        WHERE room = ? AND place >= first AND place < beyond
    """


def is_large(view: View, room: Room, event: int, serial: int) -> bool:
    """serial: of one of the event's fragments after the announcement"""
    sql = "SELECT 1 FROM packets WHERE room = ? AND event = ? AND part >= 0 AND part > ?"
    if view.db.execute(sql, (room.number, event, SMALL_PARTS)).fetchone():
        return True
    found = view.select("serial = ?", serial)
    return any(codec.decode(each.data)["usr4"] == PAYLOAD_MARK for each in found)
