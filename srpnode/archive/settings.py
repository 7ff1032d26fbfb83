"""What the operator has chosen: how much the archive keeps, and for how long."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from srpnode.archive.packets import TTL_S


@dataclass(frozen=True)
class Settings:
    """A cluster ID is padded to 32 bytes."""

    max_bytes: int  # of the pages in use
    ttl_s: int = TTL_S  # cache.ttl
    retention_s: int = 604_800
    own_retention_s: Mapping[bytes, int] = field(default_factory=dict)  # cache_retention
    own_bytes: Mapping[bytes, int] = field(default_factory=dict)  # cache_bytes, of datagrams
    clusters: frozenset[bytes] = frozenset()  # of all configured applications
    is_size_held: bool = False  # the configured size is mistyped, so nothing may go because of it

    @property
    def current_s(self) -> int:
        """How long a packet is offered to all peers."""
        return min(self.ttl_s, TTL_S)

    def keep_s(self, cluster: bytes) -> int:
        """How long a packet without a ttl stays. A lowered cache.ttl turns cache.retention off."""
        usual_s = self.retention_s if self.ttl_s >= TTL_S else 0
        return max(self.own_retention_s.get(cluster) or usual_s, self.current_s)


class Controls:
    """What the driver of an archive may set at any time, from any thread."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.reserve_bytes = 16_000_000  # of the disk, which the archive leaves to others
        self.link_ids: frozenset[bytes] = frozenset()  # the peer IDs of linked servers
        self.has_unfound_server = False  # a [[peer]] has not told us its peer ID yet
        self.wake_writer: Callable[[], None] = lambda: None  # write() has work before it is due
