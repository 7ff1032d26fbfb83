"""Compares the versions of a value in a store and an export, and finds what an import loses.

A renewal gives a version a new time, which outlives the tombstone from a change in another store.
So a version is outdated, whatever its time, if the other side has replaced it and has a successor.
A tombstone alone proves nothing, because each renewal leaves one too.

The two sides are the store and the file, and either can take either part:

    case              what has happened                       what the import does
    same              Both have one version, maybe renewed.   It keeps that version.
    replaced          One side has changed the version that   It erases the replaced version, even
                      the other still has, or has renewed.    if that was renewed later.
    interrupted       An earlier import has left a tombstone  It erases that version, and adds the
                      for the store's own version.            file's version.
    both changed      Neither has had the other's version.    It keeps both, and reports `diverged`.
    put back          One side has replaced the other's very  It keeps the version that was put
                      copy with an earlier version.           back, as the tombstones say.
    purged            The successor was purged, and is older  It reports `diverged`, because erasing
                      than a renewal of its predecessor.      the renewal would erase the successor.
    purged renewal    One side has renewed the other's copy,  It restores the version, with the time
                      and has then purged the value.          of the renewal.
    purged successor  One side has changed the other's        It reports `emptied`, because neither
                      version, and then purged the value.     side has the current version.

`Side` tells the cases from "replaced" to "purged" apart, and `Trace` finds a purged renewal.
"""

from typing import NamedTuple

from srpnode.core.logwire import position
from srpnode.history import tombstones
from srpnode.history.backup.archive import Section
from srpnode.history.engine import Engine, Record, Room
from srpnode.history.values import VERSIONS_MAX, is_version, read_versions


class Comparison(NamedTuple):
    exported: Record | None = None  # the file's current version
    stored: Record | None = None  # and the store's
    exported_count: int = 0
    outdated: Record | None = None
    renewal: Record | None = None  # a purged one, which is imported in place of the file's records
    was_purged: bool = False  # the exported version, in the store
    has_diverged: bool = False  # clients take the later version

    def adapt_tombstones(self, chunk: bytes) -> bytes:
        """Keeps the file's tombstones from harming its own version, once the store has them."""
        if not self.exported or not (self.was_purged or self.has_diverged):
            return chunk
        adapted = []
        for name, time_ms in tombstones.decode(chunk):
            if self.has_diverged and self.exported.id.startswith(name):
                continue  # a repeated import would conclude that the store has replaced the version
            if self.was_purged:  # a later time would turn the purge note into a tombstone
                time_ms = min(time_ms, self.exported.time_ms)
            adapted.append(tombstones.encode(name, time_ms))
        return b"".join(adapted)


class Side:
    """What the tombstones of the store, or those of the export, say about the two versions.

    has_removed_other  some copy of the other version has a tombstone, as in the case "replaced"
    had_other_first    such a copy is no newer than this side's version, which can be its successor
    had_own_first      the same for a copy of this side's version, and the other as its successor
    has_erased_own     this side's very copy has a tombstone, as in the case "interrupted"
    has_erased_other   the other side's very copy has one, so that side is not ahead: "put back"
    has_purged_older   the older of the two versions has a purge note, as in the case "purged"
    """

    def __init__(self, own: Record, other: Record) -> None:
        self.has_erased_own = False
        self.has_erased_other = False
        self.has_removed_other = False
        self.had_own_first = False
        self.had_other_first = False
        self.has_purged_older = False
        self._own = own
        self._other = other

    def add(self, chunk: bytes) -> None:
        older = min(self._own, self._other, key=lambda version: version.time_ms)
        for name, time_ms in tombstones.decode(chunk):
            if time_ms <= tombstones.ERASE_NOTE_MS:
                self.has_purged_older |= older.id.startswith(name) and ~time_ms >= older.time_ms
            elif self._own.id.startswith(name):
                self.has_erased_own |= time_ms >= self._own.time_ms
                self.had_own_first |= time_ms <= self._other.time_ms
            elif self._other.id.startswith(name):
                self.has_erased_other |= time_ms >= self._other.time_ms
                self.has_removed_other = True
                self.had_other_first |= time_ms <= self._own.time_ms

    def is_ahead_of(self, other: "Side") -> bool:
        """An export has only a version's last tombstone, so either side may prove its age."""
        has_replaced = self.has_removed_other and (self.had_other_first or other.had_own_first)
        return has_replaced and not self.has_erased_own and not other.has_erased_other


class Trace:
    """The times of a version's last tombstone and last purge note."""

    def __init__(self, version: Record) -> None:
        self.erased_ms = self.purged_ms = -1
        self._version = version

    def add(self, chunk: bytes) -> None:
        for name, time_ms in tombstones.decode(chunk):
            if self._version.id.startswith(name):
                self.erased_ms = max(self.erased_ms, time_ms)
                self.purged_ms = max(self.purged_ms, ~time_ms)

    def find_purged_renewal(self) -> Record | None:
        """A renewal has the same bytes, so the copy that it erased can stand in for it."""
        if self._version.time_ms <= self.erased_ms < self.purged_ms:
            return self._version._replace(time_ms=self.purged_ms)
        return None


async def compare(engine: Engine, section: Section, cutoff_ms: int) -> Comparison:
    """The result is empty for a room of events."""
    room = section.room
    records: list[Record] = []
    for record in section.read_records():
        if len(records) == VERSIONS_MAX or not is_version(room, record):
            return Comparison()
        records.append(record)
    exported = _find_current(records, cutoff_ms)
    stored = _find_current(await read_versions(engine, room), cutoff_ms)
    result = Comparison(exported, stored, len(records))
    if not exported:
        return result._replace(renewal=_find_renewal_in(section, stored) if stored else None)

    trace = Trace(exported)
    async for chunk in engine.tombstones(room):
        trace.add(chunk)
    result = result._replace(was_purged=trace.purged_ms >= exported.time_ms)
    if not stored:
        return result._replace(renewal=trace.find_purged_renewal())
    if stored.id == exported.id:
        return result
    outdated, has_diverged = await _weigh(engine, section, exported, stored)
    # After a purge, a tombstone does not prove that the successor's writer knew the version.
    has_diverged |= result.was_purged and exported.time_ms < stored.time_ms
    return result._replace(outdated=outdated, has_diverged=has_diverged)


def _find_renewal_in(section: Section, stored: Record) -> Record | None:
    trace = Trace(stored)
    for chunk in section.read_tombstones():
        trace.add(chunk)
    return trace.find_purged_renewal()


async def _weigh(
    engine: Engine, section: Section, exported: Record, stored: Record
) -> tuple[Record | None, bool]:
    """Returns the outdated version, and whether only their times can decide."""
    file = Side(exported, stored)
    for chunk in section.read_tombstones():
        file.add(chunk)
    store = Side(stored, exported)
    async for chunk in engine.tombstones(section.room):
        store.add(chunk)

    if file.is_ahead_of(store) != store.is_ahead_of(file):
        winner, loser = (exported, stored) if file.is_ahead_of(store) else (stored, exported)
        is_settled = store.has_erased_own or store.has_erased_other
        if store.has_purged_older and winner.time_ms < loser.time_ms and not is_settled:
            return None, True  # a newer tombstone would erase the purged winner
        return loser, False
    return None, not file.has_erased_other and not store.has_erased_other


async def find_loss(engine: Engine, room: Room, before: Comparison) -> str | None:
    """After the import: `emptied`, or `diverged` if the file's version is beside one of the store.

    The latter also covers a change during the import, and the repeat of an import.
    """
    if not before.exported and not before.stored:
        return None
    bounds = await engine.bounds(room, certain=True)
    count = position(bounds.head) - position(bounds.floor)
    if not count:
        return "emptied"
    if not before.exported or before.has_diverged or count <= before.exported_count:
        return None
    present = [version.id for version in await read_versions(engine, room)]
    return "diverged" if before.exported.id in present else None


def _find_current(versions: list[Record], cutoff_ms: int) -> Record | None:
    """The version that clients take."""
    live = (each for each in versions if each.time_ms >= cutoff_ms)
    return max(live, key=lambda each: (each.time_ms, each.position), default=None)
