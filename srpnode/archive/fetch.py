"""One reading of a linked identity: from a cursor to the end of the source's pass.

A reading gets each packet that the source lists and we want, in the source's order, however many
datagrams the link loses. It asks in rounds. A request wishes for the queued packets that have not
come yet, and asks for as many listings as the queue has room for. A round ends with its last
listing, or with a timeout.

* Only the listing that starts at our cursor counts, so the next round repeats a lost one.
* Every packet before the cursor has been handed over, is in the queue, is unwanted, or is gone from
  the source. The exception is one that the link cannot carry, for example for its size. We skip it,
  and `safe_cursor` stays before it.
* One response is on its way at a time, so its copies fit into the core's buffer of questions. If
  other questions fill that buffer, the copies count as lost: the window shrinks, and we ask again.

So the reading has ended when the cursor is at the end, and the queue is empty.
"""

import os
from dataclasses import dataclass

from srpnode.archive import link_format
from srpnode.archive.cores import Arrival
from srpnode.archive.link_format import Flag, Item, Listing, Request, Wish
from srpnode.archive.merge import Merger
from srpnode.core import codec

QUEUE_PACKETS = 256
ROUND_MS = 20  # the least time between two requests …
IDLE_ROUND_MS = 200  # … and after a round that has brought nothing
TIMEOUT_MIN_MS, TIMEOUT_MAX_MS = 200, 2000
STALLED_MS = 10_000  # without progress
GROWTH = 8  # of the window in each round; each missing copy lowers it by one
LOSSES_MAX = 16  # copies of one packet, in responses whose end has arrived


@dataclass(slots=True)
class Wanted:
    """A packet in the queue."""

    item: Item
    arrived_s: int  # at the first server, in our archive's time
    cursor: bytes  # of the listing that has named it
    is_missing: bool = True
    losses: int = 0
    data: bytes | None = None  # stays None if the packet is gone, refused or skipped


class Reading:
    def __init__(self, merger: Merger, cursor: bytes, began_s: int) -> None:
        self.began_s = began_s  # the pass covers all that the source had by then
        self.cursor = cursor
        self.is_at_end = False
        self.listed = 0  # packets
        self.held = 0  # packets at the source
        self.skipped = 0
        self.due_ms = 0  # of the next round
        self._merger = merger
        self._nonce = os.urandom(link_format.NONCE_BYTES)
        self._is_from_start = cursor == link_format.START
        self._queue: dict[int, Wanted] = {}  # by the number of the wish, in the source's order
        self._next_number = 0
        self._last_arrived_s = 0
        self._skipped_cursor: bytes | None = None
        self._round = 0
        self._wished: list[Wanted] = []  # in this round
        self._window = 0
        self._is_answered = True
        self._timeout_ms = TIMEOUT_MAX_MS // 2
        self._asked_ms = self._advanced_ms = 0

    @property
    def is_drained(self) -> bool:
        return not self._queue

    @property
    def has_ended(self) -> bool:
        return self.is_at_end and self.is_drained

    @property
    def safe_cursor(self) -> bytes:
        """A later reading that begins here skips no packet."""
        first = next(iter(self._queue.values()), None)
        return self._skipped_cursor or (first.cursor if first else self.cursor)

    def has_stalled(self, now_ms: int) -> bool:
        """If the last round has advanced, any delay was our own."""
        return self._advanced_ms < self._asked_ms and now_ms - self._advanced_ms >= STALLED_MS

    def resume(self, now_ms: int) -> None:
        self.due_ms = self._advanced_ms = now_ms

    # --- asking ---

    def begin_round(self, now_ms: int, *, wants_listings: bool, wants_losses: bool) -> Request:
        missing = sum(each.is_missing for each in self._wished)
        self._window = min(self._window - missing + GROWTH, link_format.WISHES_MAX)
        numbers = [number for number, each in self._queue.items() if each.is_missing]
        del numbers[self._window :]
        self._wished = [self._queue[number] for number in numbers]
        if not self._is_answered:
            self._timeout_ms = min(2 * self._timeout_ms, TIMEOUT_MAX_MS)
        self._round = (self._round + 1) % 256
        self._is_answered = False
        self._asked_ms = now_ms
        self.due_ms = now_ms + self._timeout_ms
        room = (QUEUE_PACKETS - len(self._queue)) // link_format.ITEMS_MAX
        return Request(
            self._nonce,
            self._round,
            listings=room if wants_listings and not self.is_at_end else 0,
            wants_news=not self.is_at_end,
            wants_losses=wants_losses,
            cursor=self.cursor,
            wishes=[Wish(number, self._queue[number].item.name) for number in numbers],
        )

    def _note_progress(self, now_ms: int) -> None:
        self._advanced_ms = now_ms
        if not self._is_answered:
            self.due_ms = now_ms + self._timeout_ms  # the link is slow, not down

    # --- listings ---

    def is_next(self, listing: Listing) -> bool:
        """A pass without news ends at the cursor at which it began."""
        advances = listing.next_cursor != self.cursor or listing.flags & Flag.ENDS_PASS
        is_ours = listing.nonce == self._nonce and listing.cursor == self.cursor
        return is_ours and not self.is_at_end and bool(advances)

    def take_listing(self, listing: Listing, read_s: int, now_ms: int) -> None:
        """read_s: when the last complete reading of this source began, or 0"""
        items = listing.read_items()
        if len(self._queue) + len(items) > QUEUE_PACKETS:
            return
        self.held = listing.held or self.held
        capacity = self._merger.find_capacity() if items and self._is_from_start else None
        for item in items:
            self.listed += 1
            is_outnumbered = capacity is not None and self.held - self.listed > capacity
            self._queue_if_wanted(item, read_s, is_outnumbered=is_outnumbered)
        for loss in listing.read_losses():
            self._merger.adopt_loss(loss, read_s)
        self.cursor = listing.next_cursor
        self.is_at_end = bool(listing.flags & Flag.ENDS_PASS)
        self._note_progress(now_ms)

    def jump(self, cursor: bytes, now_ms: int) -> None:
        """Passes over packets that another reading has covered."""
        self.cursor = cursor
        self.listed = self.held
        self._note_progress(now_ms)

    def _queue_if_wanted(self, item: Item, read_s: int, *, is_outnumbered: bool) -> None:
        arrived_s = self._merger.now_s() - item.age_s
        if arrived_s == self._last_arrived_s - 1:  # ages are rounded, which must not swap packets
            arrived_s += 1
        self._last_arrived_s = arrived_s
        if self._merger.admit(
            item, self._nonce, arrived_s, read_s=read_s, is_outnumbered=is_outnumbered
        ):
            self._queue[self._next_number] = Wanted(item, arrived_s, self.cursor)
            self._next_number = (self._next_number + 1) % link_format.NUMBERS

    def end_round(self, listing: Listing, now_ms: int) -> None:
        """Does nothing unless this is the last listing of the present round."""
        is_ours = listing.nonce == self._nonce and listing.round == self._round
        if not is_ours or not listing.flags & Flag.ENDS_RESPONSE or self._is_answered:
            return
        self._is_answered = True
        self._timeout_ms = min(max(2 * (now_ms - self._asked_ms), TIMEOUT_MIN_MS), TIMEOUT_MAX_MS)
        for wanted in self._wished[: listing.copies]:
            if wanted.is_missing:
                self._count_loss(wanted, now_ms)
        has_advanced = self._advanced_ms >= self._asked_ms
        self.due_ms = self._asked_ms + (ROUND_MS if has_advanced else IDLE_ROUND_MS)

    def _count_loss(self, wanted: Wanted, now_ms: int) -> None:
        """Skips a packet that never arrives, because all later ones would wait behind it."""
        wanted.losses += 1
        if wanted.losses == LOSSES_MAX:
            self._skipped_cursor = self.safe_cursor
            wanted.is_missing = False
            self.skipped += 1
            self._note_progress(now_ms)

    # --- copies ---

    def take_copy(self, copy: bytes, now_ms: int, *, is_refused: bool) -> None:
        """is_refused: our access rules deny its cluster"""
        number, data = link_format.unpack_copy(copy)
        wanted = self._queue.get(number)
        if not wanted or not wanted.is_missing:
            return
        frame = codec.decode(copy)
        if frame["message"] != self._nonce:
            if not link_format.has_name(data, wanted.item.name, self._nonce):
                return
            if not is_refused and len(frame["packet_id"]) == 32:
                wanted.data = data
        wanted.is_missing = False
        self._note_progress(now_ms)

    def drain(self) -> list[Arrival]:
        """Hands over the packets at the front of the queue."""
        arrivals = []
        for number, wanted in list(self._queue.items()):
            if wanted.is_missing:
                break
            del self._queue[number]
            if wanted.data:
                self._merger.remove_younger_copy(wanted.item.name, self._nonce, wanted.arrived_s)
                age_s = max(self._merger.now_s() - wanted.arrived_s, 0)
                arrivals.append(Arrival(age_s, wanted.item.payer, wanted.data))
        return arrivals
