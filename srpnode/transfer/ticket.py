"""Tickets: one word that tells `receive` and `connect` how to find and authenticate their host.

docs/internals/transfer-protocol.md has the format. The host derives secret and key from a seed that
is not in the ticket, so no holder of the ticket can impersonate the host.
"""

from __future__ import annotations

import base64
import dataclasses
import json
import os
import secrets
import struct
import zlib
from enum import IntEnum
from hashlib import blake2b
from pathlib import Path
from typing import Any

from srpnode import disk, parse
from srpnode.errors import OperatorError
from srpnode.peer.crypto import Encryption, KeyPair

PREFIX = "srp"
VERSION, KEY_FILE_VERSION = 2, 1
SEED_BYTES, SECRET_BYTES, CRC_BYTES = 32, 16, 4
HEAD = struct.Struct(f"BB{SECRET_BYTES}s{SECRET_BYTES}s")
FILE_BYTES_MAX = 1 << 16
FIELD = struct.Struct(">BH")  # type, length
NODES, TOKEN = 1, 2
PAGE = "/srp/examples/receive/"

Nodes = list[parse.Via]


class Kind(IntEnum):
    """The command that takes a ticket."""

    RECEIVE = 1
    CONNECT = 2


def derive(purpose: str, key: bytes, size: int = 32) -> bytes:
    return blake2b(purpose.encode(), key=key, digest_size=size, person=b"srpnode ticket").digest()


def fingerprint_of(public_key: bytes) -> bytes:
    return derive("fingerprint", public_key, SECRET_BYTES)


@dataclasses.dataclass(frozen=True)
class Ticket:
    kind: Kind
    secret: bytes
    fingerprint: bytes
    nodes: Nodes
    token: str = dataclasses.field(default="", repr=False)  # admits the guest to a private node

    @property
    def urls(self) -> list[str]:
        return [node for node in self.nodes if isinstance(node, str)]

    @property
    def link(self) -> str | None:
        """The page that receives the files in a browser, if a node has a URL."""
        return f"{self.urls[0]}{PAGE}#{self}" if self.urls and self.kind == Kind.RECEIVE else None

    def __str__(self) -> str:
        endpoints = _format_nodes([node for node in self.nodes if not isinstance(node, str)])
        version, body = 1, endpoints.encode()  # the shorter form
        if self.urls or self.token:
            fields = [(NODES, ",".join(filter(None, (*self.urls, endpoints)))), (TOKEN, self.token)]
            version, body = VERSION, b"".join(_pack_field(*field) for field in fields)
        data = HEAD.pack(version, self.kind, self.secret, self.fingerprint) + body
        return PREFIX + base64.b32encode(data + _crc(data)).decode().rstrip("=").lower()


def read_ticket(text: str, kind: Kind) -> Ticket:
    """Reads a ticket or its link, or with @FILE the ticket in that file. Raises OperatorError."""
    if text.startswith("@"):
        text = _read_file(Path(text[1:]).expanduser())
    text = text.rpartition("#")[2]
    text = "".join(text.split()).lower()  # mail and terminals break long lines
    if not text.startswith(PREFIX):
        raise OperatorError(f"this is not a ticket: a ticket is one long word starting {PREFIX!r}")
    text = text.removeprefix(PREFIX)
    try:
        data = base64.b32decode(text + "=" * (-len(text) % 8), casefold=True)
        data, crc = data[:-CRC_BYTES], data[-CRC_BYTES:]
        if not data or crc != _crc(data):
            raise ValueError
        if data[0] > VERSION:
            raise OperatorError("this ticket is from a newer srpnode: upgrade to use it")
        version, number, secret, fingerprint = HEAD.unpack_from(data)
        body = data[HEAD.size :]
        nodes, token = _read_fields(body) if version > 1 else (read_nodes(body.decode()), "")
        ticket = Ticket(Kind(number), secret, fingerprint, nodes, token)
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


def _pack_field(field: int, text: str) -> bytes:
    return FIELD.pack(field, len(text.encode())) + text.encode() if text else b""


def _read_fields(body: bytes) -> tuple[Nodes, str]:
    """Returns the nodes and the token. Unknown fields are skipped."""
    nodes: Nodes = []
    token = ""
    while body:
        field, size = FIELD.unpack_from(body)
        (value,) = struct.unpack_from(f"{size}s", body, FIELD.size)
        body = body[FIELD.size + size :]
        if field == NODES:
            nodes += read_nodes(value.decode())
        elif field == TOKEN:
            token = value.decode()
    return nodes, token


def _format_nodes(nodes: list[tuple[str, int]]) -> str:
    """A host alone stands for both default ports, which keeps the usual ticket short."""

    def shorten(host: str, port: int) -> str:
        has_both = all((host, each) in nodes for each in parse.DEFAULT_PORTS)
        return (
            host if has_both and port in parse.DEFAULT_PORTS else parse.format_endpoint(host, port)
        )

    return ",".join(dict.fromkeys(shorten(*node) for node in nodes))


def read_nodes(peers: Any) -> Nodes:
    """Reads what network() takes as `peers`. Raises ValueError."""
    return [*parse.urls(peers), *((at["address"], at["port"]) for at in parse.bootstrap(peers))]


def format_peers(nodes: Nodes) -> list[str]:
    """The reverse of read_nodes()."""
    return [node if isinstance(node, str) else parse.format_endpoint(*node) for node in nodes]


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
        if stored["version"] != KEY_FILE_VERSION:
            raise OperatorError(f"{path} is from a newer srpnode: upgrade to use it")
        return bytes.fromhex(parse.hex_id(stored["seed"]))
    except (ValueError, KeyError, TypeError):
        text = f"{path} is not a key file of srpnode: name a new file to get a new ticket"
        raise OperatorError(text) from None


def _create_key_file(path: Path) -> None:
    """The file appears complete or not at all, and only its owner can read it."""
    import tempfile  # slow to load, and rarely needed

    try:
        with tempfile.NamedTemporaryFile("w", dir=path.parent) as file:
            print(
                json.dumps({"version": KEY_FILE_VERSION, "seed": secrets.token_hex(SEED_BYTES)}),
                file=file,
                flush=True,
            )
            os.fsync(file.fileno())
            os.link(file.name, path)
        disk.sync_name(path)
    except OSError as error:
        raise OperatorError(f"cannot create {path}: {error.strerror}") from None
