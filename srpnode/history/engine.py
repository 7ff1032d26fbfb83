"""What the room log needs from a storage engine."""

import re
from collections.abc import AsyncIterator, Callable, Sequence
from enum import Enum, auto
from typing import NamedTuple, Protocol

from srpnode.core import logwire
from srpnode.core.logwire import PART_BYTES, LogError
from srpnode.core.stamps import Stamps

START = logwire.START
UNLIMITED = 1 << 62
NOTHING_NEW = 0  # as a room's limit: only a repeat is confirmed
FLOOR_MAX = 10**14  # of an imported room, because a cursor has only 15 digits
FLOOR_S = 366 * 86_400  # after the retention, an empty room keeps its floor and tombstones so long
IDENTITIES_MAX = 128  # of one store
SKEW_MS = 3_600_000  # a time that is further ahead comes from a wrong clock


class EngineError(LogError):
    """The engine cannot serve. The text is for the operator."""

    def __init__(self, message: str) -> None:
        super().__init__("unavailable", message)


class Room(NamedTuple):
    cluster: bytes
    id: bytes


class Record(NamedTuple):
    """One event. A large record that was read back has no usable `data`: ask for its parts."""

    position: int
    id: bytes
    time_ms: int
    size: int
    mark: bytes  # the event ID by which find() returns it, or empty
    data: bytes

    def placed(self, position: int, time_ms: int) -> "Record":
        return Record(position, self.id, time_ms, self.size, self.mark, self.data)

    @property
    def cursor(self) -> str:
        """With the time in it, an event that is appended again after a restore gets a new one."""
        return f"{self.position}-{self.id[:4].hex()}{self.time_ms & 0xFFFF_FFFF:08x}"

    @property
    def is_large(self) -> bool:
        return self.size > PART_BYTES

    @property
    def is_hole(self) -> bool:
        """A hole holds the position of a record that was lost before an export."""
        return self.size == 0

    @property
    def page_bytes(self) -> int:
        return 0 if self.size > PART_BYTES else self.size


class Expected(Enum):
    """What `replace` must find at its cursor, which is the room's head in both cases."""

    RECORD = auto()
    EMPTY_ROOM = auto()


class Append(NamedTuple):
    """A record to store, unless its room would then exceed `room_bytes_max`.

    A snapshot drops the records up to the cursor `replaces` in the same commit, so they do not
    count against the limit. A partial snapshot gets the same allowance, but drops nothing.
    """

    record: Record
    room_bytes_max: int = UNLIMITED
    replaces: str | None = None
    is_partial: bool = False
    keeps_time: bool = False  # of an imported record
    expected: Expected | None = None  # makes a snapshot conditional
    starts_at: str = START  # of an import's single append: start_at() within the same commit

    @property
    def erases(self) -> bool:
        """Whether it leaves tombstones. An import replaces records only to move them."""
        return bool(self.replaces) and not self.is_partial and not self.keeps_time

    def conflicts_with(self, floor: str, head: str) -> bool:
        if self.expected is None:
            return False
        found = Expected.EMPTY_ROOM if floor == head else Expected.RECORD
        return head != self.replaces or found is not self.expected

    def skips_positions(self, head: str) -> bool:
        """Whether it empties the room, which then continues after `starts_at`."""
        return self.replaces == head and logwire.position(self.starts_at) > logwire.position(head)

    def fits(self, room_bytes: int, replaced_bytes: int) -> bool:
        size = room_bytes + self.record.size
        is_bounded = not self.is_partial or size <= 2 * self.room_bytes_max
        return is_bounded and size - replaced_bytes <= self.room_bytes_max

    def last_dropped(self, floor: int) -> int:
        """The position of the room's floor after this append. Only later records are repeats."""
        return floor if self.is_partial else max(floor, logwire.position(self.replaces or START))

    def time_after(self, previous_ms: int) -> int:
        """Evens out small differences between clocks, but passes no wrong time on."""
        time_ms = self.record.time_ms
        is_close = time_ms < previous_ms <= time_ms + SKEW_MS
        return previous_ms if is_close and not self.keeps_time else time_ms


class Stored(NamedTuple):
    cursor: str
    is_new: bool
    room_bytes: int = 0  # after a new record
    freed_bytes: int = 0  # of the records that it has replaced


STALE = Stored("", is_new=False)  # the room does not have the cursor that a snapshot replaces
CONFLICT = Stored("conflict", is_new=False)  # the room is not as expected; nothing was stored


class Bounds(NamedTuple):
    """A room has the records after the cursor `floor`, up to the cursor `head`."""

    floor: str = START
    head: str = START
    size: int = 0
    address: int = 0  # where the engine finds the room


class Growth(NamedTuple):
    """Records of `size` bytes were committed after the cursor `previous`."""

    previous: str
    head: str
    size: int
    address: int
    records: Sequence[Record]
    is_trusted: bool  # they are those of append(), and have not been read from the storage


Notify = Callable[[Growth | None], None]  # None: anything may have changed
OnCrash = Callable[[Exception], object]  # gets an exception that no caller would see


def is_identity(value: object) -> bool:
    return isinstance(value, str) and bool(re.fullmatch("[0-9a-f]{32}", value))


def join_identities(old: list[str], new: list[str]) -> list[str]:
    """Beyond the limit, the first and the newest stay."""
    joined = list(dict.fromkeys(old + new))
    del joined[1 : -IDENTITIES_MAX + 1]
    return joined


class Engine(Protocol):
    """Stores the records of rooms. Every coroutine may raise EngineError.

    Nothing may be reported as gone or damaged on a stale read. So an engine makes certain of each
    refusal, and of each record, part, mark, room, tombstone, identity or stamp that it lacks.
    Only bounds can be stale: a caller asks for certain ones before it draws such a conclusion.
    CONFLICT may rest on stale bounds too, because it only makes the client read again.
    """

    commit_bytes: int  # the most that one append() takes, unless it has only one record
    poll_s: float  # how often to look for changes that watch() has missed
    sync_s: float  # a power cut can undo a commit for so long
    warning: str  # why the engine is at risk, as of the last usage()
    defect: str  # why a confirmation may not hold, likewise

    async def prepare(self, clusters: list[bytes]) -> None:
        """Opens the storage and creates what these clusters need. It may be called again."""

    async def close(self) -> None: ...

    async def identities(self) -> list[str]:
        """See identity.py. A store of 0.4.0 or earlier has none."""

    async def add_identities(self, identities: list[str]) -> None: ...

    async def stamps(self) -> Stamps:
        """See core/stamps.py. A store of 0.5.0 or earlier has none."""

    async def add_stamps(self, new: Stamps) -> None: ...

    async def audit(self) -> None:
        """Looks for damage that would hide records from a walk through the rooms."""

    async def append(self, room: Room, appends: list[Append]) -> list[Stored | None]:
        """Commits the records in order. None stands for a record that did not fit.

        The engine sets the positions.
        """

    async def bounds(self, room: Room, certain: bool = False) -> Bounds:
        """Unless `certain`, the result may be outdated during a failover."""

    async def readable_bounds(self, room: Room) -> Bounds:
        """Certain bounds. An engine that can lose a floor raises it over the missing records."""

    async def needs_poll(self) -> bool:
        """Whether watch() may have missed a change since the last call. It never raises."""

    async def glance(self, room: Room) -> Bounds:
        """A cheaper bounds() for polling, whose result may always lag a little."""

    async def read(self, room: Room, bounds: Bounds, positions: range) -> list[Record]:
        """Reads in either direction. Stops before a missing record, or when a page is full."""

    async def read_part(self, room: Room, record: Record, offset: int) -> bytes | None: ...

    async def find(self, room: Room, mark: bytes) -> int:
        """The position of the newest record with this mark, or 0."""

    async def watch(self, room: Room, notify: Notify | None) -> None:
        """Reports our appends, and with best effort those of other processes. None ends that."""

    async def drop(self, room: Room, cursor: str, erases: bool = False) -> bool:
        """Removes the records up to a cursor, all or none. False if the cursor is unknown.

        With `erases`, they leave tombstones.
        """

    def tombstones(self, room: Room) -> AsyncIterator[bytes]:
        """The chunks of tombstones.py. After a failed removal, some may name live records."""

    async def newest_tombstones(self, room: Room) -> bytes:
        """The last chunk, if the room has any."""

    async def recent_tombstones(self, room: Room) -> bytes:
        """The last two chunks, so at least a full one if the room has so many."""

    async def tombstone_bytes(self, cluster: bytes) -> int: ...

    async def add_tombstones(self, room: Room, data: bytes) -> None: ...

    async def trim(self, cluster: bytes, before_ms: int) -> None:
        """Drops the old records at the start of each room, and forgets after FLOOR_S more.

        UNLIMITED is a purge: it drops all records, and forgets nothing.
        """

    async def estimate_due(self, cluster: bytes, before_ms: int) -> int:
        """About how many bytes trim() would remove. It is 0 only if there are none."""

    async def start_at(self, room: Room, floor: str) -> None:
        """Makes an empty room continue after this cursor, unless it is already further."""

    async def usage(self) -> dict[bytes, int]:
        """The stored bytes of every cluster, also of those that are no longer configured."""

    def rooms(self, cluster: bytes) -> AsyncIterator[Room]:
        """The rooms that have records, a floor or tombstones."""
