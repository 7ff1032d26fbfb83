"""The WebRTC side of a browser, as small as the gateway needs it: STUN, DTLS and SCTP.

Real browsers are tested in `web/`. This one also does what a browser never would.
"""

from __future__ import annotations

import contextlib
import hashlib
import hmac
import json
import os
import secrets
import socket
import struct
import time
import zlib
from collections.abc import Iterator
from typing import Any, Self

from OpenSSL import SSL

from tests.support.base.waiting import DEADLINE_S

MAGIC = 0x2112A442
BINDING, USERNAME, INTEGRITY, FINGERPRINT = 1, 6, 8, 0x8028
DATA, INIT, INIT_ACK, SACK, HEARTBEAT, HEARTBEAT_ACK, ABORT = 0, 1, 2, 3, 4, 5, 6
COOKIE_ECHO, COOKIE_ACK, FORWARD_TSN = 10, 11, 192
LAST, FIRST, UNORDERED = 1, 2, 4  # flags of a DATA chunk
MESSAGE = FIRST | LAST | UNORDERED
CONTROL, BINARY = 50, 53  # payload protocols of WebRTC
CHANNEL_OPEN = 3
GATEWAY = ("0.0.0.0", 0)
TIMEOUT_S = DEADLINE_S
CHECK_S = 0.2
WINDOW_BYTES = 50_000  # fits into the default receive buffer of the socket

Endpoint = tuple[str, int]
Datagram = tuple[Endpoint, bytes]
Chunk = tuple[int, int, bytes]  # type, flags, value


def attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("!HH", kind, len(value)) + value + bytes(-len(value) % 4)


def stun(user: bytes = b"", key: bytes | None = None) -> bytes:
    """A Binding request; with a user a connectivity check, whose key is the user."""
    body = attribute(USERNAME, user + b":theirs") if user else b""
    transaction = struct.pack("!I", MAGIC) + os.urandom(12)

    def message(more: int) -> bytes:
        return struct.pack("!HH", BINDING, len(body) + more) + transaction + body

    if user:
        body += attribute(INTEGRITY, hmac.digest(user if key is None else key, message(24), "sha1"))
        body += attribute(FINGERPRINT, struct.pack("!I", zlib.crc32(message(8)) ^ 0x5354554E))
    return message(0)


def open_dtls() -> SSL.Connection:
    """A client that has sent nothing yet."""
    context = SSL.Context(SSL.DTLS_METHOD)
    context.set_options(SSL.OP_NO_QUERY_MTU)
    client = SSL.Connection(context, None)
    client.set_ciphertext_mtu(1200)
    client.set_connect_state()
    return client


def first_hello(client: SSL.Connection) -> bytes:
    """The first datagram of a handshake."""
    with contextlib.suppress(SSL.WantReadError):
        client.do_handshake()
    return next(records(client.bio_read(65536)))


def encode_chunk(kind: int, value: bytes, flags: int = 0) -> bytes:
    return struct.pack("!BBH", kind, flags, 4 + len(value)) + value + bytes(-len(value) % 4)


def packet(kind: int, value: bytes, tag: int = 0, flags: int = 0) -> bytes:
    """A packet of SCTP with one chunk. The gateway does not check the sum, because DTLS has."""
    return struct.pack("!HHII", 5000, 5000, tag, 0) + encode_chunk(kind, value, flags)


def init(tsn: int) -> bytes:
    """Asks for an association."""
    tag, window, streams = 0x12345678, 1 << 20, 16
    partial_reliability = struct.pack("!HH", 0xC000, 4)
    return struct.pack("!IIHHI", tag, window, streams, streams, tsn) + partial_reliability


def is_refusal(answer: bytes) -> bool:
    """Whether an answer of STUN is an error."""
    return answer[:2] == b"\x01\x11"


class Browser:
    """One page with one connection to the gateway at `gateway`."""

    def __init__(self, gateway: Endpoint, source: str = "") -> None:
        family = socket.AF_INET6 if ":" in gateway[0] else socket.AF_INET
        self.socket = socket.socket(family, socket.SOCK_DGRAM)
        self.socket.bind((source, 0))
        self.socket.connect(gateway)
        self.user = secrets.token_hex(12).encode()
        self.dtls = open_dtls()
        self.tag = 0  # of the gateway
        self.tsn = 1
        self.seen_tsn = 0
        self.acknowledges = True
        self.greeting: dict[str, Any] = {}
        self._messages: list[Datagram] = []
        self._parts = b""  # of a message that did not fit into one packet

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    # --- the way up: checks, DTLS, SCTP, the channel

    def dial(self, label: str = "") -> dict[str, Any]:
        """Opens the channel; the greeting. TimeoutError: the gateway does not want us."""
        self.check()
        self.shake_hands()
        self.associate()
        self.open_channel(label)
        source, greeting = self.receive()
        assert source == GATEWAY
        self.greeting = json.loads(greeting)
        return self.greeting

    def check(self) -> bytes:
        """A connectivity check, repeated until it is answered; the answer."""
        request = stun(self.user)
        for _ in range(int(TIMEOUT_S / CHECK_S)):
            self.socket.send(request)
            with contextlib.suppress(TimeoutError):
                while (answer := self.read(CHECK_S))[4:20] != request[4:20]:
                    pass
                return answer
        raise TimeoutError("no answer to connectivity checks")

    def shake_hands(self, timeout_s: float = TIMEOUT_S) -> None:
        while True:
            try:
                return self.dtls.do_handshake()
            except SSL.WantReadError:
                self.flush()
                self.dtls.bio_write(self.read(timeout_s))
            finally:
                self.flush()

    def associate(self) -> None:
        """The gateway dials too; its INIT is ignored, because ours leads to an association."""
        self.send_chunk(INIT, init(self.tsn))
        answer = self.await_chunk(INIT_ACK)
        self.tag, _, _, _, first = struct.unpack_from("!IIHHI", answer)
        self.seen_tsn = first - 1
        at = 16
        while struct.unpack_from("!H", answer, at)[0] != 7:  # the cookie
            at += (struct.unpack_from("!H", answer, at + 2)[0] + 3) // 4 * 4
        size = struct.unpack_from("!H", answer, at + 2)[0]
        self.send_chunk(COOKIE_ECHO, answer[at + 4 : at + size])
        self.await_chunk(COOKIE_ACK)

    def open_channel(self, label: str = "") -> None:
        text = label.encode()
        head = struct.pack("!BBHIHH", CHANNEL_OPEN, 0x81, 0, 0, len(text), 0)
        self.send_data(head + text, FIRST | LAST, CONTROL)

    # --- datagrams of SRP

    def send(self, to: Endpoint, data: bytes) -> None:
        """Has the gateway send a datagram."""
        for record in self.write(to, data):
            self.socket.send(record)

    def write(self, to: Endpoint, data: bytes) -> list[bytes]:
        """What send() sends, encrypted."""
        self.flush()
        message = socket.inet_aton(to[0]) + struct.pack("!H", to[1]) + data
        self.dtls.send(packet(DATA, self.chunk(message, BINARY), self.tag, MESSAGE))
        return list(records(self.dtls.bio_read(65536)))

    def receive(self, timeout_s: float = TIMEOUT_S) -> Datagram:
        """The next datagram. Raises TimeoutError."""
        end_s = time.monotonic() + timeout_s
        while not self._messages:
            self.await_chunk(DATA, end_s - time.monotonic())
        return self._messages.pop(0)

    # --- SCTP

    def send_data(self, part: bytes, flags: int = MESSAGE, protocol: int = BINARY) -> None:
        """One DATA chunk: a message, or a part of it."""
        self.send_chunk(DATA, self.chunk(part, protocol), flags)

    def chunk(self, part: bytes, protocol: int) -> bytes:
        """The value of the next DATA chunk."""
        self.tsn += 1
        return struct.pack("!IHHI", self.tsn - 1, 0, 0, protocol) + part

    def send_chunk(self, kind: int, value: bytes, flags: int = 0) -> None:
        self.dtls.send(packet(kind, value, self.tag, flags))
        self.flush()

    def await_chunk(self, wanted: int, timeout_s: float = TIMEOUT_S) -> bytes:
        """The value of the next chunk of this type. Answers the others. Raises TimeoutError."""
        end_s = time.monotonic() + timeout_s
        while True:
            for kind, _, value in self.read_chunks(end_s - time.monotonic()):
                if kind == wanted:
                    return value

    def read_chunks(self, timeout_s: float = TIMEOUT_S) -> list[Chunk]:
        """The chunks of the next datagram, handled."""
        self.dtls.bio_write(self.read(timeout_s))
        try:
            received = self.dtls.recv(65536)
        except SSL.WantReadError:
            return []
        except SSL.ZeroReturnError:
            raise ConnectionResetError("the gateway ended the connection") from None
        chunks = list(split(received))
        for chunk in chunks:
            self.handle(*chunk)
        return chunks

    def handle(self, kind: int, flags: int, value: bytes) -> None:
        if kind == DATA:
            self.seen_tsn, _, _, protocol = struct.unpack_from("!IHHI", value)
            self._parts = (b"" if flags & FIRST else self._parts) + value[12:]
            if protocol == BINARY and flags & LAST:
                address, port = socket.inet_ntoa(self._parts[:4]), self._parts[4:6]
                self._messages.append(((address, int.from_bytes(port, "big")), self._parts[6:]))
        elif kind == FORWARD_TSN:
            (self.seen_tsn,) = struct.unpack_from("!I", value)
        elif kind == HEARTBEAT:
            self.send_chunk(HEARTBEAT_ACK, value)
        elif kind == ABORT:
            raise ConnectionAbortedError("the gateway ended the association")
        if kind in (DATA, FORWARD_TSN) and self.acknowledges:
            self.send_chunk(SACK, struct.pack("!IIHH", self.seen_tsn, WINDOW_BYTES, 0, 0))

    # --- the socket

    def read(self, timeout_s: float = TIMEOUT_S) -> bytes:
        """The next datagram of the gateway. Raises TimeoutError."""
        if timeout_s <= 0:
            raise TimeoutError
        self.socket.settimeout(timeout_s)
        return self.socket.recv(65536)

    def flush(self) -> None:
        """Sends what DTLS has written, each record in a datagram of its own."""
        with contextlib.suppress(SSL.WantReadError):
            for record in records(self.dtls.bio_read(65536)):
                self.socket.send(record)


def records(data: bytes) -> Iterator[bytes]:
    """The records that DTLS has written."""
    while data:
        size = 13 + int.from_bytes(data[11:13], "big")
        yield data[:size]
        data = data[size:]


def split(received: bytes) -> Iterator[Chunk]:
    """The chunks of a packet."""
    at = 12
    while at + 4 <= len(received):
        kind, flags, size = struct.unpack_from("!BBH", received, at)
        yield kind, flags, received[at + 4 : at + size]
        at += (max(size, 4) + 3) // 4 * 4


def fingerprint(browser: Browser) -> str:
    """Of the gateway's certificate."""
    certificate = browser.dtls.get_peer_certificate(as_cryptography=True)
    from cryptography.hazmat.primitives.serialization import Encoding

    assert certificate is not None
    return hashlib.sha256(certificate.public_bytes(Encoding.DER)).hexdigest()
