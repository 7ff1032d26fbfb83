"""Reads how far a core has got with the caches of other servers (core/cache/refill.pxd)."""

import struct
from enum import IntEnum
from typing import NamedTuple

VIEW = struct.Struct("32s5I")  # View of core/cache/links.pxd


class Stage(IntEnum):
    UNHEARD = 0
    GREETING = 1
    FETCHING = 2
    FETCHED = 3
    COMPARING = 4
    COMPARED = 5
    ASSUMED = 6


class Link(NamedTuple):
    """One remote identity, as one of ours sees it."""

    stage: Stage
    packets: int  # that our cache has taken
    listed: int  # in the present reading
    held: int  # in its cache
    skipped: int = 0  # packets that the link has lost every time

    def has_ended(self) -> bool:
        return self.stage in (Stage.FETCHED, Stage.COMPARED, Stage.ASSUMED)

    def percent(self) -> int:
        """How much of its cache we have read."""
        return 100 if self.has_ended() else min(100 * self.listed // max(self.held, 1), 99)


def unpack_links(answer: bytes, count: int) -> dict[str, Link]:
    """The answer to a LINKS command, by peer ID."""
    rows = VIEW.iter_unpack(answer[: count * VIEW.size])
    return {peer_id.hex(): Link(Stage(stage), *figures) for peer_id, stage, *figures in rows}
