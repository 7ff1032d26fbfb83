"""Byte streams inside a session, each with its own flow control. No I/O.

Frames travel as records, so they arrive once and in order. docs/internals/delivery-protocol.md
lists them. The interface is that of a connection of the QUIC engine, so one asyncio transport
serves both.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass, field
from hashlib import sha256
from typing import NamedTuple

from srpnode.peer.delivery.sessions.channel import Record, Sender

STREAM_EVENT = sha256(b"#stream").digest()  # no application can emit this name
OPEN, DATA, CREDIT, END, DONE, RESET = range(6)
HEAD = struct.Struct(">BI")  # kind, stream ID: even if the frame's sender opened the stream
COUNT_BYTES = 8
WINDOW_BYTES = 1 << 20
FRAME_BYTES = 1 << 14  # streams take turns with this much
STREAMS_MAX = 256  # that each end has open
UNREAD_BYTES_MAX = 20_000_000  # more than messages can queue: the peer takes none of our responses


class Status(NamedTuple):
    readable: int
    unsent: int
    has_fin: bool
    is_over: bool
    has_lost_bytes: bool


@dataclass(eq=False)
class Lane:
    """One stream. Counts are bytes from its start."""

    id: int
    input: bytearray = field(default_factory=bytearray)
    received: int = 0
    discarded: int = 0  # received after the application closed the stream
    granted: int = 0
    has_fin: bool = False
    is_closing: bool = False
    has_sent_done: bool = False
    output: bytearray = field(default_factory=bytearray)
    sent: int = 0
    credit: int = WINDOW_BYTES
    low_water: int = 0
    has_written_eof: bool = False
    has_sent_end: bool = False
    confirmed: int | None = None  # by DONE
    is_over: bool = False


class Multiplexer:
    """The streams of one session.

    on_output   asks the driver to call pump() and to transmit
    on_news     asks the owner of the streams to call take_news(), but not at once
    """

    def __init__(self, sender: Sender) -> None:
        self.on_output: Callable[[], object] = lambda: None
        self.on_news: Callable[[], object] = lambda: None
        self._sender = sender
        self._lanes: dict[int, Lane] = {}
        self._open = [0, 0]  # streams that are not over: ours, theirs
        self._turns: dict[Lane, None] = {}
        self._news: dict[int, None] = {}
        self._next_id = 0
        self._is_closed = False

    # --- for the application ---

    def binding(self) -> bytes:
        return STREAM_EVENT

    def take_news(self) -> tuple[str, int, list[int]]:
        news = self._news
        self._news = {}
        return "closed" if self._is_closed else "open", 0, list(news)

    def close(self) -> None:
        """Ends all streams. The peer learns of it from the end of the session."""
        self._is_closed = True
        for lane in self._lanes.values():
            self._end(lane)
        self.on_news()

    def open_stream(self) -> int | None:
        if self._open[0] >= STREAMS_MAX or self._is_closed:
            return None
        lane = self._add(self._next_id)
        self._next_id += 2
        self._send(OPEN, lane.id)
        return lane.id

    def status(self, stream_id: int) -> Status:
        lane = self._lanes[stream_id]
        unsent = len(lane.output)
        is_stuck = lane.confirmed is not None and unsent > lane.low_water
        has_lost = is_stuck or (lane.is_over and lane.sent + unsent > (lane.confirmed or 0))
        return Status(len(lane.input), unsent, lane.has_fin, lane.is_over, has_lost)

    def read(self, stream_id: int, size: int) -> bytes:
        lane = self._lanes[stream_id]
        data = bytes(lane.input[:size])
        del lane.input[:size]
        self._advance(lane)
        return data

    def write(self, stream_id: int, data: bytes, low_water: int) -> None:
        lane = self._lanes[stream_id]
        lane.output += data
        lane.low_water = low_water
        self._advance(lane)

    def write_eof(self, stream_id: int) -> None:
        self._lanes[stream_id].has_written_eof = True
        self._advance(self._lanes[stream_id])

    def close_stream(self, stream_id: int) -> None:
        self._lanes[stream_id].is_closing = True
        self._lanes[stream_id].input.clear()
        self.write_eof(stream_id)

    def release(self, stream_id: int) -> None:
        self._reset(self._lanes.pop(stream_id))
        self._news.pop(stream_id, None)

    # --- for the session ---

    def receive(self, frame: bytes) -> None:
        if len(frame) < HEAD.size or self._is_closed:
            return
        kind, their_id = HEAD.unpack_from(frame)
        stream_id = their_id ^ 1
        if lane := self._lanes.get(stream_id):
            if not lane.is_over:
                self._on_frame(lane, kind, frame[HEAD.size :])
                self._advance(lane)
                self._report(lane)
        elif kind == OPEN and self._sender.queued_bytes < UNREAD_BYTES_MAX:
            if stream_id & 1 and self._open[1] < STREAMS_MAX:
                self._report(self._add(stream_id))
            else:
                self._send(RESET, stream_id)

    @property
    def is_idle(self) -> bool:
        return not self._turns

    def pump(self) -> None:
        """Hands over little more than can be sent now, so that messages do not queue behind it."""
        while self._turns and self._sender.waiting_bytes < FRAME_BYTES:
            lane = next(iter(self._turns))
            del self._turns[lane]
            data = bytes(lane.output[: min(lane.credit, FRAME_BYTES)])
            del lane.output[: len(data)]
            lane.sent += len(data)
            lane.credit -= len(data)
            self._sender.write(Record(STREAM_EVENT, 0, HEAD.pack(DATA, lane.id) + data))
            if len(lane.output) <= lane.low_water < len(lane.output) + len(data):
                self._report(lane)
            if lane.output and lane.credit:
                self._turns[lane] = None
            else:
                self._advance(lane)

    def _on_frame(self, lane: Lane, kind: int, body: bytes) -> None:
        count = int.from_bytes(body[:COUNT_BYTES], "big")
        fits = lane.received + len(body) <= lane.granted + WINDOW_BYTES
        if kind == DATA and fits and not lane.has_fin:
            lane.received += len(body)
            if lane.is_closing:
                lane.discarded += len(body)
            else:
                lane.input += body
        elif kind == CREDIT and lane.credit + count <= WINDOW_BYTES:
            lane.credit += count
        elif kind == END:
            lane.has_fin = True
        elif kind == DONE:
            lane.confirmed = count
            self._turns.pop(lane, None)
        elif kind == RESET:
            self._end(lane)
        else:
            self._reset(lane)

    def _advance(self, lane: Lane) -> None:
        """Sends the frames that the state of a stream calls for."""
        if lane.is_over:
            return
        is_stopped = lane.confirmed is not None
        if lane.output and lane.credit and not is_stopped:
            self._turns[lane] = None
            self.on_output()
        elif lane.has_written_eof and not (lane.output or lane.has_sent_end):
            lane.has_sent_end = True
            self._send(END, lane.id)
        freed = lane.received - len(lane.input) - lane.granted
        # After close(), DONE follows our data: a peer that still writes gets our whole response.
        is_done = lane.has_fin or (lane.is_closing and (lane.has_sent_end or is_stopped))
        if is_done and not lane.has_sent_done:
            lane.has_sent_done = True
            self._send(DONE, lane.id, lane.received - lane.discarded)
        elif not is_done and freed >= WINDOW_BYTES // 8:
            lane.granted += freed
            self._send(CREDIT, lane.id, freed)
        if is_done and is_stopped:
            self._end(lane)

    def _add(self, stream_id: int) -> Lane:
        self._open[stream_id & 1] += 1
        self._lanes[stream_id] = Lane(stream_id)
        return self._lanes[stream_id]

    def _reset(self, lane: Lane) -> None:
        if not lane.is_over:
            self._send(RESET, lane.id)
            self._end(lane)

    def _end(self, lane: Lane) -> None:
        if not lane.is_over:
            lane.is_over = True
            self._open[lane.id & 1] -= 1
            self._turns.pop(lane, None)
            self._report(lane)

    def _report(self, lane: Lane) -> None:
        if not self._news:
            self.on_news()
        self._news[lane.id] = None

    def _send(self, kind: int, stream_id: int, count: int | None = None) -> None:
        body = b"" if count is None else count.to_bytes(COUNT_BYTES, "big")
        self._sender.write(Record(STREAM_EVENT, 0, HEAD.pack(kind, stream_id) + body))
        self.on_output()
