"""Reliable, ordered messages over lossy datagrams. No I/O: the caller supplies the time.

Messages form a stream of records, which is cut into numbered segments. Each transmission also has a
packet number of its own, as in QUIC, so an acknowledgement identifies the copy that arrived.
The receiver acknowledges a segment once the application has its messages. A slow application
therefore stops the sender, and an acknowledged message has been delivered.
"""

from __future__ import annotations

import math
import struct
from collections import deque
from typing import NamedTuple

from srpnode.peer.wire.packing import MESSAGE_BYTES_MAX

RECORD = struct.Struct(">I32sQ")  # payload size, event ID, time in ms
SEGMENT_BYTES = 930  # the datagram then fits one SCTP packet of a data channel
SEGMENT_MIN_BYTES = 352  # the datagram then fits an MTU of 576
SPAN = 512  # segments that a receiver buffers
WINDOW_MIN, WINDOW_INITIAL, WINDOW_MAX = 4, 32, 256  # segments in flight
REORDERING = 3  # packets that may overtake a segment before it counts as lost
HEAVY_LOSS = 0.15
DECREASE = 0.7
INITIAL_RTT_S = 0.1
JITTER_S = 0.025
PROBE_MAX_S = 2.0
SILENCE_S = 45.0
TOO_LARGE_S = 10.0  # for the core to find a path with a larger MTU


class Record(NamedTuple):
    """One direct message."""

    event_id: bytes
    sent_ms: int
    payload: bytes
    event: str = ""  # known only to the sender

    def encode(self) -> bytes:
        return RECORD.pack(len(self.payload), self.event_id, self.sent_ms) + self.payload


class Congestion:
    """Estimates the round-trip time and sizes the window, once for each window of segments.

    Light loss without queueing delay is typical of radio links and leaves the window as it is.
    """

    def __init__(self) -> None:
        self.window: float = WINDOW_INITIAL
        self._rtt_s = INITIAL_RTT_S
        self._variation_s = INITIAL_RTT_S / 2
        self._least_rtt_s = math.inf
        self._round_rtt_s = math.inf  # the least of this round: jitter does not raise it
        self._threshold: float = WINDOW_MAX
        self._arrived = self._lost = 0

    @property
    def timeout_s(self) -> float:
        return self._rtt_s + 4 * self._variation_s + JITTER_S

    @property
    def late_s(self) -> float:
        """An overtaken segment that is younger than this may only be reordered."""
        return self._rtt_s + 3 * self._variation_s

    def measure(self, rtt_s: float) -> None:
        if self._least_rtt_s == math.inf:
            self._rtt_s, self._variation_s = rtt_s, rtt_s / 2
        self._least_rtt_s = min(self._least_rtt_s, rtt_s)
        self._round_rtt_s = min(self._round_rtt_s, rtt_s)
        self._variation_s += (abs(self._rtt_s - rtt_s) - self._variation_s) / 4
        self._rtt_s += (rtt_s - self._rtt_s) / 8

    def count(self, arrived: int, lost: int, has_backlog: bool) -> None:
        self._arrived += arrived
        self._lost += lost
        total = self._arrived + self._lost
        if total < max(self.window, WINDOW_INITIAL):  # fewer say little about the loss rate
            return
        is_queueing = self._round_rtt_s > 1.25 * self._least_rtt_s + JITTER_S
        self._round_rtt_s = math.inf
        if self._lost > (0 if is_queueing else HEAVY_LOSS * total):
            self.window = self._threshold = max(WINDOW_MIN, DECREASE * self.window)
        elif has_backlog:
            is_starting = self.window < self._threshold and not is_queueing
            self.window = min(WINDOW_MAX, 1.5 * self.window if is_starting else self.window + 1)
        self._arrived = self._lost = 0


class Sender:
    """Keeps each message until the receiver acknowledges it."""

    def __init__(self) -> None:
        self.written = 0  # bytes of the stream
        self.acknowledged = 0
        self.segment_bytes = SEGMENT_BYTES
        self._too_large_s = math.inf  # the first refused frame since the last progress
        self._records: deque[tuple[int, Record]] = deque()  # each with the offset of its end
        self._unsent = bytearray()
        self._segments: dict[int, bytes] = {}
        self._oldest = 0
        self._in_flight: dict[int, tuple[int, float]] = {}  # by segment: packet number, time
        self._lost: set[int] = set()
        self._congestion = Congestion()
        self._probes = 0
        self._sent_s = self._heard_s = 0.0

    @property
    def queued_bytes(self) -> int:
        return self.written - self.acknowledged

    @property
    def due_s(self) -> float:
        """The time of the next probe."""
        if not self._segments:
            return math.inf
        timeout_s = self._congestion.timeout_s
        return self._sent_s + max(timeout_s, min(timeout_s * (1 << self._probes), PROBE_MAX_S))

    def has_timed_out(self, now_s: float) -> bool:
        return bool(self._segments) and now_s - self._heard_s > SILENCE_S

    def note_too_large(self, now_s: float) -> bool:
        """No path carries a frame. Returns whether the stream is stuck: segments are cut once."""
        self.segment_bytes = SEGMENT_MIN_BYTES
        if len(self._segments.get(self._oldest, b"")) > SEGMENT_MIN_BYTES:
            self._too_large_s = min(self._too_large_s, now_s)
        return now_s - self._too_large_s > TOO_LARGE_S

    def unacknowledged(self) -> list[Record]:
        return [record for _, record in self._records]

    def write(self, record: Record) -> None:
        self._unsent += record.encode()
        self.written += RECORD.size + len(record.payload)
        self._records.append((self.written, record))

    def take(self, number: int, now_s: float) -> tuple[int, bytes] | None:
        """The segment to send as packet `number`, if any is due."""
        has_window = len(self._in_flight) < self._congestion.window
        if has_window and self._lost:
            segment = min(self._lost)
        elif has_window and self._unsent and len(self._segments) < SPAN:
            segment = self._cut(now_s)
        elif now_s >= self.due_s:
            segment = self._oldest
            self._probes = min(self._probes + 1, 8)
        else:
            return None
        self._lost.discard(segment)
        self._in_flight[segment] = number, now_s
        self._sent_s = now_s
        return segment, self._segments[segment]

    def _cut(self, now_s: float) -> int:
        if not self._segments:
            self._heard_s = now_s
        segment = self._oldest + len(self._segments)
        self._segments[segment] = bytes(self._unsent[: self.segment_bytes])
        del self._unsent[: self.segment_bytes]
        return segment

    def acknowledge(self, largest: int, first: int, bitmap: int, now_s: float) -> None:
        """Segments below `first` are delivered; `bitmap` marks the buffered ones from there on."""

        def has_arrived(segment: int) -> bool:
            return segment < first or bool(bitmap >> (segment - first) & 1)

        self._heard_s = now_s
        overdue_s = now_s - self._congestion.timeout_s
        late_s = now_s - self._congestion.late_s
        arrived = lost = 0
        for segment, (number, sent_s) in tuple(self._in_flight.items()):
            deadline_s = late_s if number + REORDERING <= largest else overdue_s
            if has_arrived(segment):
                arrived += 1
                if number == largest:
                    self._congestion.measure(now_s - sent_s)
            elif number < largest and sent_s < deadline_s:
                lost += 1
                self._lost.add(segment)
            else:
                continue
            del self._in_flight[segment]
        self._lost = {segment for segment in self._lost if not has_arrived(segment)}
        self._congestion.count(arrived, lost, bool(self._unsent))
        while self._segments and self._oldest < first:
            self.acknowledged += len(self._segments.pop(self._oldest))
            self._oldest += 1
            self._too_large_s = math.inf
            self._probes = 0
        while self._records and self._records[0][0] <= self.acknowledged:
            self._records.popleft()


class Receiver:
    """Puts segments in order and reads the messages in them."""

    def __init__(self) -> None:
        self.owes_ack = False
        self._segments: dict[int, bytes] = {}
        self._next = 0
        self._stream = bytearray()

    def add(self, segment: int, data: bytes) -> None:
        self.owes_ack = True
        if self._next <= segment < self._delivered() + SPAN:
            self._segments[segment] = data
            self._advance()

    def peek(self) -> bytes | None:
        """The event ID of the next message, if the message is complete."""
        if len(self._stream) < RECORD.size:
            return None
        size, event_id, _ = RECORD.unpack_from(self._stream)
        is_complete = size <= min(len(self._stream) - RECORD.size, MESSAGE_BYTES_MAX)
        return event_id if is_complete else None

    def read(self) -> Record:
        """Removes the message that peek() announced."""
        size, event_id, sent_ms = RECORD.unpack_from(self._stream)
        record = Record(event_id, sent_ms, bytes(self._stream[RECORD.size : RECORD.size + size]))
        del self._stream[: RECORD.size + size]
        self.owes_ack = True
        self._advance()
        return record

    def take_ack(self) -> tuple[int, int]:
        """The first undelivered segment, and the bitmap of buffered segments from there on."""
        self.owes_ack = False
        first = self._delivered()
        buffered = (*range(first, self._next), *self._segments)
        return first, sum(1 << (segment - first) for segment in buffered)

    def _delivered(self) -> int:
        return self._next - (self.peek() is not None)

    def _advance(self) -> None:
        while (
            self._next in self._segments
            and self.peek() is None
            and len(self._stream) < RECORD.size + MESSAGE_BYTES_MAX
        ):
            self._stream += self._segments.pop(self._next)
            self._next += 1
