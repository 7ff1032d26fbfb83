"""Decides which questions the reader serves first, and which it drops when it falls behind.

More demand must not lower the work that gets done. So the reader prefers what is in vain otherwise:

* No address gets a second response before the others have had their first, because a cold disk can
  make each question slow.
* A listing begins new work, so it comes after a few of the other questions of each address. Those
  end the pages that earlier listings have begun. A request for an event's fragments follows no
  listing, so it counts as one.
* A listing whose sender may have stopped waiting comes later still. It is served only if the reader
  has nothing better to do.
* An address that keeps the reader busy without a listing ranks with the late listings, until the
  reader has caught up. Otherwise a few slow questions in each turn would stop all listings.

The last listings are set aside, which keeps the queue short and cheap to sort. A crowd asks in
waves, and the reader serves the newest of them between two waves.
"""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from srpnode.archive.cores import Question

TURN_MS = 50  # after which we look for the questions of further addresses
LATE_MS = 200  # for a listing; socket-relay.js may wait only 400, including the round trip
STALE_MS = 5000  # any sender has asked again by then
LISTING_RANK = 4  # so many other questions of each address go before a listing
LATE_RANK = 8
BUSY_MS = 200  # that an address may take between two of its listings, while the reader is behind
LISTINGS_MAX = 256  # that wait for a further turn
WAITING_MAX = 4096  # other questions; and as many listings that are set aside


class Waiting(NamedTuple):
    question: Question
    asked_ms: int
    commits: int  # of the writer until then
    is_listing: bool  # it asks for a page, and for none of its packets
    needs_commit: bool = False


class Turns:
    def __init__(self, read_ms: Callable[[], int]) -> None:
        self._read_ms = read_ms
        self.waiting: list[Waiting] = []
        self._aside: deque[Waiting] = deque(maxlen=WAITING_MAX)
        self._busy_ms: dict[int, int] = {}  # by address
        self.dropped = 0

    def take_turn(self, serve: Callable[[Waiting, int], None]) -> bool:
        """Returns whether more is due at once. `serve` gets the time, and may add to `waiting`."""
        queue = _order(self.waiting, self._busy_ms, self._read_ms())
        self.waiting = []
        began_ms = now_ms = self._read_ms()  # the other threads may have had the core meanwhile
        for position, waiting in enumerate(queue):
            if now_ms - began_ms >= TURN_MS:
                self._keep(queue[position:])
                return True
            if now_ms - waiting.asked_ms > STALE_MS:
                self.dropped += 1
            else:
                serve(waiting, now_ms)
                served_ms, now_ms = now_ms, self._read_ms()
                self._charge(waiting, now_ms - served_ms)
        self._busy_ms.clear()
        count = min(len(self._aside), LISTINGS_MAX)
        self.waiting += [self._aside.pop() for _ in range(count)]
        return count > 0

    def _charge(self, waiting: Waiting, took_ms: int) -> None:
        address = waiting.question.address
        if waiting.is_listing:
            self._busy_ms.pop(address, None)
        elif took_ms:
            if len(self._busy_ms) >= WAITING_MAX:
                self._busy_ms.clear()
            self._busy_ms[address] = self._busy_ms.get(address, 0) + took_ms

    def _keep(self, rest: list[Waiting]) -> None:
        listings = [each for each in rest if each.is_listing]
        others = [each for each in rest if not each.is_listing]
        self.waiting += others[:WAITING_MAX] + listings[:LISTINGS_MAX]
        aside = listings[LISTINGS_MAX:]
        self.dropped += len(others[WAITING_MAX:])
        self.dropped += max(len(self._aside) + len(aside) - WAITING_MAX, 0)
        self._aside += aside


def _order(waiting: list[Waiting], busy_ms: dict[int, int], now_ms: int) -> list[Waiting]:
    """Within a rank, the oldest question is the first."""
    turns: dict[int, int] = {}

    def find_rank(each: Waiting) -> tuple[int, int]:
        address = each.question.address
        rank = turns[address] = turns.get(address, 0) + 1
        if each.is_listing:
            rank += LATE_RANK if now_ms - each.asked_ms > LATE_MS else LISTING_RANK
        elif busy_ms.get(address, 0) > BUSY_MS:
            rank += LATE_RANK
        return rank, each.asked_ms

    return sorted(waiting, key=find_rank) if len(waiting) > 1 else waiting
