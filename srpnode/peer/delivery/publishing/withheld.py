"""Asks again about the packets that a node has, but has not yet saved. withheld.js is its twin.

Such a packet is not sent again. One list names the oldest ones (core/cache/outbox_lists.pxd). The
pause before the next list is half of the time that the oldest has waited, so a good disk causes
little delay, and a bad one little traffic. No I/O.
"""

from __future__ import annotations

import math
from enum import IntEnum
from itertools import islice

PREFIX_BYTES = 6  # of a packet ID, in a list
ITEM_BYTES = 7
LISTED_MAX = 127
PAUSE_MIN_S = 0.01
PAUSE_MAX_S = 30.0
TIMEOUT_S = 0.5
TRIES = 6  # lists without a response, after which the packets are sent again
STALLED_S = 1.0
NOT_SAVED = "the server has them, but has not saved them to its disk: run `srpnode doctor` there"


class PacketState(IntEnum):
    LACKING = 1
    WITHHELD = 2
    CONFIRMED = 3


def read_states(items: bytes) -> list[tuple[bytes, int]]:
    """The prefix and the state of each packet in a response."""
    starts = range(0, len(items) - PREFIX_BYTES, ITEM_BYTES)
    return [(items[at : at + PREFIX_BYTES], items[at + PREFIX_BYTES]) for at in starts]


class Withheld:
    """The withheld packets of one peer.

    since_s    by packet ID, oldest first
    """

    def __init__(self) -> None:
        self.since_s: dict[bytes, float] = {}
        self._due_s = math.inf
        self._tries = 0

    @property
    def due_s(self) -> float:
        return self._due_s if self.since_s else math.inf

    @property
    def is_unanswered(self) -> bool:
        return self._tries >= TRIES

    def is_stalled(self, now_s: float) -> bool:
        return self._waited_s(now_s) >= STALLED_S

    def add(self, packet_id: bytes, now_s: float) -> None:
        if not self.since_s:
            self._due_s = now_s + PAUSE_MIN_S
            self._tries = 0
        self.since_s.setdefault(packet_id, now_s)

    def note_response(self, now_s: float, has_progress: bool) -> None:
        """Responses about new packets must not put off the next list."""
        pause_s = PAUSE_MIN_S if has_progress else self._waited_s(now_s) / 2
        due_s = now_s + min(max(pause_s, PAUSE_MIN_S), PAUSE_MAX_S)
        self._due_s = due_s if self._tries else min(self._due_s, due_s)
        self._tries = 0

    def take_list(self, now_s: float) -> bytes:
        """The items of the list that is due."""
        self._tries += 1
        self._due_s = now_s + TIMEOUT_S
        oldest = islice(self.since_s, LISTED_MAX)
        return b"".join(packet_id[:PREFIX_BYTES] + b"\0" for packet_id in oldest)

    def _waited_s(self, now_s: float) -> float:
        return now_s - next(iter(self.since_s.values()), now_s)
