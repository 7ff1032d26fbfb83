"""Whatever their input, these parsers return valid values or raise their documented error.

    python -m fuzz.parsers TARGET DIRECTORY [-max_total_time=SECONDS]

The options are libFuzzer's. DIRECTORY keeps the inputs that reach new code.
"""

import asyncio
import base64
import gc
import inspect
import json
import os
import random
import sys
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from fuzz import exchange, history, rooms, settings, stored
from fuzz.inputs import LOOP, SEPARATOR, Target, one_of, replace_value
from srpnode.core import codec
from srpnode.errors import OperatorError
from srpnode.peer.delivery.sessions import multiplex, parts, session
from srpnode.peer.delivery.sessions.channel import Record, Sender
from srpnode.peer.errors import ServiceError
from srpnode.peer.frames import Cipher
from srpnode.peer.transport.service import ENTRIES_MAX, Service
from srpnode.transfer import ticket
from srpnode.transfer.protocol import TransferError, Wire

ID = history.ID.hex()
WRITER = Mock(get_extra_info=lambda _: None)
FUZZED = ("srpnode", "tomllib")  # the fuzzer measures coverage in these packages


def read_ticket(data: bytes) -> None:
    """The fuzzer cannot guess a checksum, so it is added here."""
    text = base64.b32encode(data + zlib.crc32(data).to_bytes(4)).decode().rstrip("=")
    with suppress(OperatorError):
        read = ticket.read_ticket(ticket.PREFIX + text, ticket.Kind.RECEIVE)
        again = ticket.read_ticket(str(read), ticket.Kind.RECEIVE)
        assert (again.secret, set(again.nodes)) == (read.secret, set(read.nodes))


def read_files(data: bytes) -> None:
    """No path and no link of an accepted listing leaves its top-level name."""
    reader = asyncio.StreamReader(loop=LOOP)
    reader.feed_data(data)
    reader.feed_eof()
    with suppress(TransferError, ConnectionError):
        for entry in LOOP.run_until_complete(Wire(reader, WRITER).read_listing()):
            assert os.path.normpath(f"/target/{entry.path}") == f"/target/{entry.path}"
            if entry.kind == "link":
                folder = os.path.dirname(f"/target/{entry.path}")
                reached = Path(os.path.normpath(os.path.join(folder, entry.text)))
                assert reached.is_relative_to(f"/target/{entry.path.partition('/')[0]}")


def read_peers(data: bytes) -> None:
    try:
        listing = json.loads(data)
    except (ValueError, RecursionError):
        return
    service = Service("https://node.example.org")
    with suppress(ServiceError):
        service.accept(listing)
        assert 1 <= len(service.entries) <= ENTRIES_MAX
        assert all(entry.hosts and 0 < entry.port < 1 << 16 for entry in service.entries)


def read_streams(data: bytes) -> None:
    """An application echoes whatever the frames carry."""
    streams = multiplex.Multiplexer(Sender())
    streams.open_stream()
    for frame in data.split(SEPARATOR):
        streams.receive(frame)
        for stream_id in streams.take_news()[2]:
            status = streams.status(stream_id)
            assert status.readable <= multiplex.WINDOW_BYTES
            streams.write(stream_id, streams.read(stream_id, status.readable), 0)
            if status.is_over:
                streams.release(stream_id)
            elif status.has_fin:
                streams.close_stream(stream_id)
        streams.pump()


def read_session(data: bytes) -> None:
    """A frame arrives every second. No message has more bytes than have arrived."""
    plaintext_bytes_max = 1015
    template = codec.encode(codec.STREAM)
    cipher = Cipher(bytes(32), bytes(32), template)
    other_end = Cipher(bytes(32), bytes(32), template)  # it can seal any frame
    end = session.Session(session.Keys(b"", b"", cipher))
    end.send(MESSAGE._replace(payload=bytes(3000)), reliable=True)
    for now_s, frame in enumerate(data.split(SEPARATOR)):
        end.transmit(now_s)
        sealed = codec.decode(other_end.seal(frame[:plaintext_bytes_max]))
        records, _ = end.receive([(sealed["message"], sealed["packet_id"])], now_s)
        payloads = [record.payload for record in records]
        while end.receiver.ready is not None:
            payloads.append(bytes(end.receiver.read()[1]))
        assert sum(map(len, payloads)) < len(data) or not payloads


def lines(*values: Any) -> bytes:
    return b"".join(json.dumps(value).encode() + b"\n" for value in values)


def ticket_seed(version: int, body: bytes) -> bytes:
    return ticket.HEAD.pack(version, ticket.Kind.RECEIVE, bytes(16), bytes(16)) + body


NODES = b"https://node.example.org/a,192.0.2.1,[2001:db8::1]:4000"
ENTRY = {"address": "192.0.2.1", "port": 3511, "peerId": ID, "web": {"tcpPort": 3515}}
TREE = [
    ["a", "folder", 0, 0o755, 1, ""],
    ["a/b", "folder", 0, 0o755, None, ""],
    ["a/b/c", "link", 0, 0o777, 1, "../d"],
    ["a/d", "file", 5, 0o600, 1, ""],
]
MESSAGE = Record(history.ID, 1, b"payload")
SESSION = [
    session.NUMBERED.pack(session.DATA, 0) + MESSAGE.encode(),
    session.ACK_HEAD.pack(session.ACK, 1, 1) + b"\2",
    bytes([session.DATAGRAM]) + MESSAGE.encode(),
    parts.HEAD.pack(parts.PART, 1, 1, 2) + MESSAGE.encode()[20:],
    parts.HEAD.pack(parts.PART, 1, 0, 2) + MESSAGE.encode()[:20],
    session.NUMBERED.pack(session.CLOSE, 2),
]
FRAMES = [multiplex.HEAD.pack(kind, 0) + bytes(7) + b"\1" for kind in range(multiplex.RESET + 1)]
TARGETS: dict[str, Target] = {
    "ticket": (
        read_ticket,
        [
            ticket_seed(1, b"node.example.org,192.0.2.1:4000"),
            ticket_seed(2, ticket.FIELD.pack(ticket.NODES, len(NODES)) + NODES),
        ],
    ),
    "files": (read_files, [lines(4, *TREE), lines(2, ["a", None, False], ["a/b", 5, True])]),
    "peers": (read_peers, [lines({"version": 1, "peers": [ENTRY, "node.example.org:3512"]})]),
    "sessions": one_of(
        (read_streams, [SEPARATOR.join(FRAMES)]), (read_session, [SEPARATOR.join(SESSION)])
    ),
    "history": history.TARGET,
    "rooms": rooms.TARGET,
    "stored": stored.TARGET,
    "exchange": exchange.TARGET,
    "settings": settings.TARGET,
}


def main(name: str, directory: str, *options: str) -> None:
    import atheris

    run, seeds = TARGETS[name]
    Path(directory).mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(seeds):
        Path(directory, f"seed-{number}").write_bytes(seed)
    for function in filter(inspect.isfunction, gc.get_objects()):
        if (function.__module__ or "").startswith(FUZZED):
            atheris.instrument_func(function)

    def mutate(data: bytes, size_max: int, seed: int) -> bytes:
        chance = random.Random(seed)
        if chance.random() < 0.3 and (changed := replace_value(data, chance)) != data:
            return changed[:size_max]
        return bytes(atheris.Mutate(data, size_max))

    arguments = [sys.argv[0], directory, f"-artifact_prefix={directory}-", *options]
    atheris.Setup(arguments, run, custom_mutator=mutate)
    atheris.Fuzz()


if __name__ == "__main__":
    main(*sys.argv[1:])
