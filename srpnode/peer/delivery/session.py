"""The frames of a session between two members, and their encryption. See delivery-protocol.md."""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterator
from typing import NamedTuple

from nacl import bindings
from nacl.exceptions import CryptoError

from srpnode.peer.delivery.channel import RECORD, SEGMENT_BYTES, Receiver, Record, Sender
from srpnode.peer.delivery.multiplex import Multiplexer

HELLO, REFUSE, SEALED = b"\1", b"\2", b"\3"  # the first byte of a frame
DATA, ACK, DATAGRAM, CLOSE = range(1, 5)  # the first byte inside SEALED
NUMBERED = struct.Struct(">BQ")
ACK_HEAD = struct.Struct(">BQQ")
TAG_BYTES = 16
REPLAY_WINDOW = 1024
CLOSE_COPIES = 3
CLOSE_BYTES = 2 * NUMBERED.size  # all other sealed frames are longer
BACKLOG_BYTES = 1_000_000  # a longer queue drops unreliable messages


class Envelope(NamedTuple):
    """The two fields of a stream packet that carry a frame."""

    message: bytes
    packet_id: bytes


class Keys(NamedTuple):
    """The outcome of a handshake: both ephemeral keys, and a secret key for each direction."""

    ours: bytes
    theirs: bytes
    sending: bytes
    receiving: bytes


class Session:
    """Encrypted messages to and from one peer."""

    def __init__(self, keys: Keys) -> None:
        self.ours, self.theirs, self._sending_key, self._receiving_key = keys
        self.sender = Sender()
        self.receiver = Receiver()
        self.streams = Multiplexer(self.sender)
        self.is_closed = False  # by the peer
        self._datagrams: deque[bytes] = deque(maxlen=BACKLOG_BYTES // SEGMENT_BYTES)
        self._number = 0
        self._largest = 0
        self._seen = 1  # bit n: packet `_largest - n` has arrived

    def send(self, record: Record, reliable: bool) -> None:
        if reliable:
            self.sender.write(record)
        elif RECORD.size + len(record.payload) <= SEGMENT_BYTES:
            self._datagrams.append(bytes([DATAGRAM]) + record.encode())
        elif self.sender.queued_bytes < BACKLOG_BYTES:
            self.sender.write(record._replace(event=""))  # without a name it is never reported

    def transmit(self, now_s: float) -> Iterator[Envelope]:
        """The frames that are due."""
        if self.receiver.owes_ack:
            first, bitmap = self.receiver.take_ack()
            bits = bitmap.to_bytes((bitmap.bit_length() + 7) // 8, "little")
            yield self._seal(ACK_HEAD.pack(ACK, self._largest, first) + bits)
        while self._datagrams:
            yield self._seal(self._datagrams.popleft())
        self.streams.pump()
        for segment, data in self.sender.take(self._number + 1, now_s):
            yield self._seal(NUMBERED.pack(DATA, segment) + data)

    def close(self) -> list[Envelope]:
        """The frames that end the session. They also acknowledge the last messages."""
        plain = NUMBERED.pack(CLOSE, self.receiver.take_ack()[0])
        return [self._seal(plain) for _ in range(CLOSE_COPIES)]

    def receive(self, envelope: Envelope, now_s: float) -> Record | None:
        """Handles a frame. Returns its unreliable message. Raises CryptoError, struct.error."""
        plain = self._open(envelope)
        kind, number = NUMBERED.unpack_from(plain)
        if kind == DATA:
            self.receiver.add(number, plain[NUMBERED.size :])
        elif kind == ACK:
            bitmap = int.from_bytes(plain[ACK_HEAD.size :], "little")
            self.sender.acknowledge(number, ACK_HEAD.unpack_from(plain)[2], bitmap, now_s)
        elif kind == CLOSE:
            self.sender.acknowledge(0, number, 0, now_s)
            self.is_closed = True
        elif kind == DATAGRAM:
            _, event_id, sent_ms = RECORD.unpack_from(plain, 1)
            return Record(event_id, sent_ms, plain[1 + RECORD.size :])
        return None

    def _seal(self, plain: bytes) -> Envelope:
        self._number += 1
        nonce = self._number.to_bytes(12, "big")
        sealed = bindings.crypto_aead_chacha20poly1305_ietf_encrypt(
            plain, None, nonce, self._sending_key
        )
        return Envelope(SEALED + nonce[4:] + sealed[:-TAG_BYTES], sealed[-TAG_BYTES:])

    def _open(self, envelope: Envelope) -> bytes:
        _, number = NUMBERED.unpack_from(envelope.message)
        age = self._largest - number
        is_replay = age >= REPLAY_WINDOW or (age >= 0 and self._seen >> age & 1)
        if is_replay or len(envelope.packet_id) != TAG_BYTES:
            raise CryptoError("replayed or truncated")
        sealed = envelope.message[NUMBERED.size :] + envelope.packet_id
        plain: bytes = bindings.crypto_aead_chacha20poly1305_ietf_decrypt(
            sealed, None, number.to_bytes(12, "big"), self._receiving_key
        )
        if age < 0:
            self._seen = (self._seen << min(-age, REPLAY_WINDOW)) & ((1 << REPLAY_WINDOW) - 1)
            self._largest = number
        self._seen |= 1 << max(age, 0)
        return plain
