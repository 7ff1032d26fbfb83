"""Limits the bytes that an application, a room and a source may store. No I/O."""

import ipaddress
import math
from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass

from srpnode.config.applications import retention_s
from srpnode.config.schema import Application
from srpnode.history.engine import UNLIMITED
from srpnode.history.serving.shares import SOURCES_PER_INBOX

DAY_S = 86_400
SOURCES_MAX = 65_536  # beyond these, the source that has been idle longest is forgotten
LOW_PERCENT = 80
CROWDED_MAX = 4  # rooms, and sources, of an application that conditions name
REFUSAL_S = 3_600  # how long a refusal shows


def source_of(address: str) -> bytes:
    """An IPv4 address, or the /64 of an IPv6 address."""
    parsed = ipaddress.ip_address(address)
    return bytes((getattr(parsed, "ipv4_mapped", None) or parsed).packed[:8])


def address_of(source: bytes) -> str:
    """The first address of a source."""
    return str(ipaddress.ip_address(source if len(source) == 4 else source + bytes(8)))


@dataclass(slots=True)
class Crowding:
    """A room or a source that is near its limit."""

    used_bytes: float = 0
    refused_bytes: int = 0  # of the last record that did not fit
    refused_s: float = -math.inf

    def is_near(self, limit: int, now_s: float) -> bool:
        is_blocked = self.is_refusing(now_s) and self.used_bytes + self.refused_bytes > limit
        return limit > 0 and (is_blocked or 100 * self.used_bytes >= LOW_PERCENT * limit)

    def is_refusing(self, now_s: float) -> bool:
        return now_s - self.refused_s < REFUSAL_S


class Quota:
    """The settings and the usage of one application."""

    def __init__(self, application: Application) -> None:
        self.application = application
        self.is_prepared = False  # in the engine, which has reported stored_bytes
        self.stored_bytes = 0
        self.clients = 0  # admitted connections
        self.in_bytes = 0  # of their messages
        self.out_bytes = 0
        self.pending_bytes = 0  # by which the commits in progress may raise stored_bytes
        self.bypassed = "", 0.0  # the last room whose events missed the log, and when
        self.uncached = "", 0.0  # the same for a document that the caches of nodes lack
        self.damaged = "", 0.0  # the same for a record that failed its hash
        self.crowded_rooms: dict[bytes, Crowding] = {}  # the store keeps their sizes current
        self._crowded_sources: dict[bytes, Crowding] = {}
        self._sources: OrderedDict[bytes, tuple[float, float]] = OrderedDict()  # bytes, and when

    @property
    def retention_s(self) -> int:
        """0 means forever."""
        return retention_s(self.application)

    @property
    def share_bytes(self) -> int:
        """What one source may hold in one inbox."""
        limits = self.application
        return (limits.history_room_bytes or limits.history_bytes or UNLIMITED) // SOURCES_PER_INBOX

    def terms(self) -> dict[str, int]:
        """The response to hello."""
        return {
            "retention_s": self.retention_s,
            "gossip": self.application.gossip,
            "snapshots": self.application.history_snapshots,
            "owners": True,
            "follow": True,
            "names": True,
            "replace": True,
            "probe": True,
        }

    def find_exceeded(
        self, source: bytes, size: int, now_s: float, is_snapshot: bool = False
    ) -> str:
        """The limit that one more record would exceed: "application", "source" or "".

        A snapshot frees space, so it may take the application one room beyond its limit.
        """
        limits = self.application
        most = limits.history_bytes or UNLIMITED
        most += min(most, limits.history_room_bytes or most) if is_snapshot else 0
        if self.stored_bytes + self.pending_bytes + size > most:
            return "application"
        if self.used_by(source, now_s) + size > (limits.history_source_bytes or UNLIMITED):
            return "source"
        return ""

    def refill_s(self, source: bytes, size: int, now_s: float) -> int:
        """How long a record must wait until it fits the daily limit of its source."""
        limit = self.application.history_source_bytes or UNLIMITED
        lacking_bytes = self.used_by(source, now_s) + size - limit
        return max(1, math.ceil(DAY_S * lacking_bytes / limit))

    def charge(self, source: bytes, size: int, now_s: float) -> None:
        """Counts bytes against the daily limit of a source. A negative size gives them back."""
        self._sources[source] = self.used_by(source, now_s) + size, now_s
        self._sources.move_to_end(source)
        if len(self._sources) > SOURCES_MAX:
            self._sources.popitem(last=False)

    def note_room(self, room_id: bytes, used_bytes: int, refused_bytes: int, now_s: float) -> None:
        limit = self.application.history_room_bytes
        _note(self.crowded_rooms, room_id, used_bytes, refused_bytes, limit, now_s)

    def note_source(self, source: bytes, refused_bytes: int, now_s: float) -> None:
        limit = self.application.history_source_bytes
        used_bytes = self.used_by(source, now_s)
        _note(self._crowded_sources, source, used_bytes, refused_bytes, limit, now_s)

    def find_crowded(self, now_s: float) -> Iterator[tuple[str, bytes, bool]]:
        """The setting, the room or source that is near it, and whether it has refused a record."""
        for source, crowding in self._crowded_sources.items():
            crowding.used_bytes = self.used_by(source, now_s)
        tables = {
            "history_room_bytes": self.crowded_rooms,
            "history_source_bytes": self._crowded_sources,
        }
        for setting, table in tables.items():
            for key, crowding in list(table.items()):
                if crowding.is_near(getattr(self.application, setting), now_s):
                    yield setting, key, crowding.is_refusing(now_s)
                else:
                    del table[key]

    def used_by(self, source: bytes, now_s: float) -> float:
        """The part of the daily limit that a source has used, and that has not refilled yet."""
        used, at_s = self._sources.get(source, (0, now_s))
        used -= (now_s - at_s) * self.application.history_source_bytes / DAY_S
        return used if used > 0 else 0


def _note(
    table: dict[bytes, Crowding],
    key: bytes,
    used_bytes: float,
    refused_bytes: int,
    limit: int,
    now_s: float,
) -> None:
    """A full table keeps those that refuse records, and then the fullest."""
    is_far = not limit or 100 * used_bytes < LOW_PERCENT * limit
    if is_far and not refused_bytes and key not in table:
        return
    new = Crowding(used_bytes, refused_bytes, now_s if refused_bytes else -math.inf)
    if old := table.get(key):
        old.used_bytes = new.used_bytes
        table[key] = new if new.refused_bytes else old
    elif new.is_near(limit, now_s):
        table[key] = new
        if len(table) > CROWDED_MAX:
            del table[min(table, key=lambda k: (table[k].is_refusing(now_s), table[k].used_bytes))]
