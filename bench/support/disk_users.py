"""The users of bench/slow_disk.py: they send the requests of socket-relay.js to a real node."""

import itertools
import os
import random
import struct
import time
from collections import deque
from collections.abc import Iterator
from typing import Any

from bench.support import filling
from srpnode.archive import packets
from tests.support.wire import datagram
from tests.support.wire.raw import RawPeer
from tests.support.wire.reference import Entry
from tests.support.wire.sending import CONFIRMED, LACKING, LIST, LISTING, PAGE, STATES

ID_BYTES = 6  # of an item in an outbox's list; its state follows
LISTED_MAX = 128
BATCH_PACKETS, BATCHES_MAX = 32, 4  # of an upload, without a response
RETRY_S = 2.0
HAS_MODULE = b"\x01"
WHOLE_PAGE = 2**64 - 1


class User(RawPeer):
    """Call step() every few milliseconds. Responses arrive in another thread."""

    def __init__(self, address: str, entry: Entry) -> None:
        self._entry = entry
        self._responses: deque[datagram.Packet] = deque()
        super().__init__(address)
        self.connect(entry, cluster_id=filling.CLUSTER)

    def step(self) -> None:
        raise NotImplementedError

    def answer(self, packet: datagram.Packet, source: tuple[str, int]) -> None:
        super().answer(packet, source)
        if packet.type == datagram.SYNC:
            self._responses.append(packet)

    def _take_responses(self, label: bytes) -> list[bytes]:
        self._arrivals.clear()  # which would grow without an end
        taken = [self._responses.popleft() for _ in range(len(self._responses))]
        return [each.message for each in taken if each.usr1 == label]

    def _request(self, label: bytes, message: bytes, room: bytes) -> None:
        ids = {"cluster_id": filling.CLUSTER, "subcluster_id": room, "packet_id": os.urandom(32)}
        self.send(datagram.Packet(datagram.SYNC, usr1=label, message=message, **ids), self._entry)


class Writer(User):
    """Asks for the states of its oldest unconfirmed packets, and sends lost ones again."""

    def __init__(self, address: str, entry: Entry) -> None:
        super().__init__(address, entry)
        self.unconfirmed: dict[bytes, tuple[float, bytes]] = {}  # the time and the datagram
        self._longest_s = 0.0

    def publish(self, data: bytes) -> bytes:
        """Returns the packet's ID in a list."""
        short_id = packets.read_packet_id(data)[:ID_BYTES]
        self.unconfirmed[short_id] = time.monotonic(), data
        self.send(data, self._entry)
        return short_id

    def step(self) -> None:
        self._read_states()
        if oldest := list(itertools.islice(self.unconfirmed, LISTED_MAX)):
            self._ask(oldest)

    def _ask(self, short_ids: list[bytes]) -> None:
        self._request(LIST, b"".join(each + b"\0" for each in short_ids), filling.name_room(0))

    def _read_states(self) -> None:
        for message in self._take_responses(STATES):
            for at in range(0, len(message) - ID_BYTES, ID_BYTES + 1):
                self._note_state(message[at : at + ID_BYTES], message[at + ID_BYTES])

    def _note_state(self, short_id: bytes, state: int) -> None:
        if short_id not in self.unconfirmed:
            return
        sent_s, data = self.unconfirmed[short_id]
        if state == CONFIRMED:
            del self.unconfirmed[short_id]
            self._longest_s = max(self._longest_s, time.monotonic() - sent_s)
        elif state == LACKING:
            self.send(data, self._entry)

    def take_longest_wait_s(self) -> float:
        """Since the last call, with the packets that still wait."""
        waits_s = [time.monotonic() - sent_s for sent_s, _ in self.unconfirmed.values()]
        longest_s, self._longest_s = max([self._longest_s, *waits_s]), 0.0
        return longest_s


class Uploader(Writer):
    """Sends batches with a list behind each, so that the node can slow it down by its responses."""

    def __init__(self, address: str, entry: Entry, fragments: Iterator[bytes]) -> None:
        super().__init__(address, entry)
        self._unsent = deque(fragments)
        self._batches: dict[bytes, float] = {}  # when each was sent, by its first ID

    def make_pong(self, message: dict[str, Any]) -> datagram.Packet:
        """The node slows only peers with the module."""
        return datagram.Packet(datagram.PONG, json=message, next_id=HAS_MODULE)

    @property
    def is_done(self) -> bool:
        return not self._unsent and not self.unconfirmed

    def step(self) -> None:
        if not self._unsent:
            super().step()
            return
        self._read_states()
        now_s = time.monotonic()
        self._batches = {key: at_s for key, at_s in self._batches.items() if now_s < at_s + RETRY_S}
        while self._unsent and len(self._batches) < BATCHES_MAX:
            count = min(BATCH_PACKETS, len(self._unsent))
            batch = [self.publish(self._unsent.popleft()) for _ in range(count)]
            self._batches[batch[0]] = now_s
            self._ask(batch)

    def _note_state(self, short_id: bytes, state: int) -> None:
        self._batches.pop(short_id, None)
        super()._note_state(short_id, state)


class Reader(User):
    """Downloads one room after another, page by page."""

    def __init__(self, address: str, entry: Entry, chance: random.Random) -> None:
        super().__init__(address, entry)
        self._cookie = self.arrivals(datagram.PONG)[-1].packet.clock
        self._chance = chance
        self._due_s = 0.0
        self.pages = 0
        self._begin_room()

    def _begin_room(self) -> None:
        self._room = filling.name_room(self._chance.randrange(filling.ROOMS))
        self._cursor = bytes(8)

    def step(self) -> None:
        for listing in self._take_responses(LISTING)[-1:]:
            self.pages += 1
            self._cursor, has_more, self._due_s = listing[8:16], listing[16], 0.0
            if not has_more:
                self._begin_room()
        if time.monotonic() >= self._due_s:
            self._due_s = time.monotonic() + RETRY_S
            fields = struct.pack(">QIIB", WHOLE_PAGE, self._cookie, 0, 0)
            self._request(PAGE, os.urandom(8) + self._cursor + fields, self._room)
