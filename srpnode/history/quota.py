"""Limits the bytes that an application, a room and a source may store. No I/O."""

import ipaddress
from collections import OrderedDict

from srpnode import parse
from srpnode.config.schema import Application
from srpnode.history.engine import UNLIMITED

DAY_S = 86_400
SOURCES_MAX = 65_536  # beyond these, the source that has been idle longest is forgotten


def source_of(address: str) -> bytes:
    """An IPv4 address, or the /64 of an IPv6 address."""
    parsed = ipaddress.ip_address(address)
    return bytes((getattr(parsed, "ipv4_mapped", None) or parsed).packed[:8])


class Quota:
    """The settings and the usage of one application."""

    def __init__(self, application: Application) -> None:
        self.application = application
        self.is_prepared = False  # in the engine, which has reported stored_bytes
        self.stored_bytes = 0
        self.bypassed = "", 0.0  # the last room whose events missed the log, and when
        self._pending_bytes = 0
        self._sources: OrderedDict[bytes, tuple[float, float]] = OrderedDict()  # bytes, and when

    @property
    def retention_s(self) -> int:
        """0 means forever."""
        text = self.application.history
        return 0 if text == "forever" else round(parse.seconds(text))

    def terms(self) -> dict[str, int]:
        """The response to hello."""
        return {"retention_s": self.retention_s, "gossip": self.application.gossip}

    def find_exceeded(self, source: bytes, size: int, now_s: float) -> str:
        """The limit that one more record would exceed: "application", "source" or ""."""
        limits = self.application
        if self.stored_bytes + self._pending_bytes + size > (limits.history_bytes or UNLIMITED):
            return "application"
        if self._used_by(source, now_s) + size > (limits.history_source_bytes or UNLIMITED):
            return "source"
        return ""

    def reserve(self, source: bytes, size: int, now_s: float) -> None:
        self._pending_bytes += size
        self._sources[source] = self._used_by(source, now_s) + size, now_s
        self._sources.move_to_end(source)
        if len(self._sources) > SOURCES_MAX:
            self._sources.popitem(last=False)

    def settle(self, source: bytes, size: int, now_s: float, was_stored: bool) -> None:
        if was_stored:
            self._pending_bytes -= size
            self.stored_bytes += size
        else:
            self.reserve(source, -size, now_s)

    def _used_by(self, source: bytes, now_s: float) -> float:
        used, at_s = self._sources.get(source, (0, now_s))
        return max(0, used - (now_s - at_s) * self.application.history_source_bytes / DAY_S)
