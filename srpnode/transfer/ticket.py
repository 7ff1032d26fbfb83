"""Tickets: one word that tells `receive` and `connect` how to find and authenticate their host.

A ticket is "srp" and the base32 of: version, kind, secret, fingerprint of the host's key, bootstrap
nodes as text, CRC-32. The host derives secret and key from a seed that is not in the ticket, so no
holder of the ticket can impersonate the host.
"""

from __future__ import annotations

import base64
import json
import os
import secrets
import struct
import tempfile
import zlib
from dataclasses import dataclass
from enum import IntEnum
from hashlib import blake2b
from pathlib import Path

from srpnode import parse
from srpnode.errors import OperatorError
from srpnode.peer.crypto import Encryption, KeyPair

PREFIX = "srp"
VERSION = 1
SEED_BYTES, SECRET_BYTES, CRC_BYTES = 32, 16, 4
HEAD = struct.Struct(f"BB{SECRET_BYTES}s{SECRET_BYTES}s")
FILE_BYTES_MAX = 1 << 16

Nodes = list[tuple[str, int]]


class Kind(IntEnum):
    """The command that takes a ticket."""

    RECEIVE = 1
    CONNECT = 2


def derive(purpose: str, key: bytes, size: int = 32) -> bytes:
    return blake2b(purpose.encode(), key=key, digest_size=size, person=b"srpnode ticket").digest()


def fingerprint_of(public_key: bytes) -> bytes:
    return derive("fingerprint", public_key, SECRET_BYTES)


@dataclass(frozen=True)
class Ticket:
    kind: Kind
    secret: bytes
    fingerprint: bytes
    nodes: Nodes

    def __str__(self) -> str:
        data = HEAD.pack(VERSION, self.kind, self.secret, self.fingerprint)
        data += _format_nodes(self.nodes).encode()
        return PREFIX + base64.b32encode(data + _crc(data)).decode().rstrip("=").lower()


def read_ticket(text: str, kind: Kind) -> Ticket:
    """Reads a ticket, or with @FILE the ticket in that file. Raises OperatorError."""
    if text.startswith("@"):
        text = _read_file(Path(text[1:]).expanduser())
    text = "".join(text.split()).lower()  # mail and terminals break long lines
    if not text.startswith(PREFIX):
        raise OperatorError(f"this is not a ticket: a ticket is one long word starting {PREFIX!r}")
    text = text.removeprefix(PREFIX)
    try:
        data = base64.b32decode(text + "=" * (-len(text) % 8), casefold=True)
        data, crc = data[:-CRC_BYTES], data[-CRC_BYTES:]
        if not data or crc != _crc(data):
            raise ValueError
        if data[0] != VERSION:
            raise OperatorError("this ticket is from a newer srpnode: upgrade to use it")
        _, number, secret, fingerprint = HEAD.unpack_from(data)
        ticket = Ticket(Kind(number), secret, fingerprint, _read_nodes(data[HEAD.size :].decode()))
    except (ValueError, struct.error):
        raise OperatorError("the ticket is truncated or mistyped: copy all of it again") from None
    if ticket.kind != kind:
        raise OperatorError(f"this ticket is for `srpnode {ticket.kind.name.lower()}`")
    return ticket


def issue_ticket(kind: Kind, nodes: Nodes, key_file: Path | None) -> tuple[Ticket, KeyPair]:
    """A ticket and its host's keys: the same each time with a key file. Raises OperatorError."""
    seed = derive(kind.name, _load_seed(key_file) if key_file else secrets.token_bytes(SEED_BYTES))
    keys = Encryption.create_key_pair(derive("host", seed))
    secret = derive("secret", seed, SECRET_BYTES)
    return Ticket(kind, secret, fingerprint_of(keys.public_key), nodes), keys


def _crc(data: bytes) -> bytes:
    return zlib.crc32(data).to_bytes(CRC_BYTES)


def _format_nodes(nodes: Nodes) -> str:
    """A host alone stands for both default ports, which keeps the usual ticket short."""

    def shorten(host: str, port: int) -> str:
        has_both = all((host, each) in nodes for each in parse.DEFAULT_PORTS)
        return (
            host if has_both and port in parse.DEFAULT_PORTS else parse.format_endpoint(host, port)
        )

    return ",".join(dict.fromkeys(shorten(*node) for node in nodes))


def _read_nodes(text: str) -> Nodes:
    return [(entry["address"], entry["port"]) for entry in parse.bootstrap(text)]


def _read_file(path: Path) -> str:
    try:
        with path.open(errors="replace") as file:
            return file.read(FILE_BYTES_MAX)
    except OSError as error:
        raise OperatorError(f"cannot read {path}: {error.strerror}") from None


def _load_seed(path: Path) -> bytes:
    if not os.path.lexists(path):
        _create_key_file(path)
    try:
        stored = json.loads(_read_file(path))
        if stored["version"] != VERSION:
            raise OperatorError(f"{path} is from a newer srpnode: upgrade to use it")
        return bytes.fromhex(parse.hex_id(stored["seed"]))
    except (ValueError, KeyError, TypeError):
        text = f"{path} is not a key file of srpnode: name a new file to get a new ticket"
        raise OperatorError(text) from None


def _create_key_file(path: Path) -> None:
    """The file appears complete or not at all, and only its owner can read it."""
    try:
        with tempfile.NamedTemporaryFile("w", dir=path.parent) as file:
            print(
                json.dumps({"version": VERSION, "seed": secrets.token_hex(SEED_BYTES)}),
                file=file,
                flush=True,
            )
            os.fsync(file.fileno())
            os.link(file.name, path)
    except OSError as error:
        raise OperatorError(f"cannot create {path}: {error.strerror}") from None
