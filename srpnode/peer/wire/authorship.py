"""The author's signature of a published event, which also fixes its place in causal order.

The protocol's own signature skips the first 64 bytes of the payload and all other fields. This one
covers the whole event, and travels in fields that other implementations ignore.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Mapping
from hashlib import sha256
from typing import Any, NamedTuple

from srpnode.core import codec
from srpnode.peer.crypto import SIGNATURE_BYTES, sign_whole, verify_whole

STAMP = struct.Struct(">IQ")
CHECK_BYTES = 16
IN_HEAD = re.compile(rb'"author":"([0-9a-f]{152}(?:[0-9a-f]{64})?)"')


class Proof(NamedTuple):
    """What the author states about an event."""

    clock: int
    sent_ms: int
    parent: bytes = b""
    signature: bytes = b""

    def sign(self, first: Mapping[str, Any], digest: bytes, private_key: bytes) -> Proof:
        """first: the event's first packet. digest: SHA-256 of the sealed payload."""
        return self._replace(signature=sign_whole(self._statement(first, digest), private_key))

    def holds(self, first: Mapping[str, Any], digest: bytes) -> bool:
        return verify_whole(self._statement(first, digest), self.signature, first["usr2"])

    def for_head(self) -> str:
        return (self._stamp() + self.signature + self.parent).hex()

    def for_packet(self) -> dict[str, bytes]:
        """The tag covers nextId but not usr3 and usr4, so nextId has a hash of both."""
        return {
            "next_id": self._stamp() + _check_of(self.signature),
            "usr3": self.signature[:32],
            "usr4": self.signature[32:],
        }

    def _stamp(self) -> bytes:
        return STAMP.pack(self.clock, self.sent_ms)

    def _statement(self, first: Mapping[str, Any], digest: bytes) -> bytes:
        room_and_name = (first["cluster_id"], first["subcluster_id"], first["usr1"])
        return b"".join((b"srpnode author", *room_and_name, digest, self._stamp(), self.parent))


def tagged_part(first: Mapping[str, Any]) -> bytes:
    """The bytes of an event's proof that its tag covers. Empty if it has no proof."""
    if first["type"] == codec.STREAM or len(first["usr1"]) != 32:
        return b""
    if first["index"] == 0:
        match = IN_HEAD.search(first["message"])
        return bytes.fromhex(match[1].decode()) if match else b""
    return first["next_id"] if len(first["next_id"]) == STAMP.size + CHECK_BYTES else b""


def read_proof(first: Mapping[str, Any]) -> Proof | None:
    """The unchecked proof. A response to a query for a single packet has lost the signature."""
    part = tagged_part(first)
    if not part:
        return None
    clock, sent_ms = STAMP.unpack_from(part)
    if first["index"] == 0:
        end = STAMP.size + SIGNATURE_BYTES
        return Proof(clock, sent_ms, part[end:], part[STAMP.size : end])
    signature = b"" if first["type"] == codec.QUERY else first["usr3"] + first["usr4"]
    return Proof(clock, sent_ms, b"", signature)


def was_altered(first: Mapping[str, Any]) -> bool:
    """Whether a relay has changed the signature of a single packet."""
    part = tagged_part(first) if first["type"] == codec.PUBLISH and first["index"] != 0 else b""
    return bool(part) and part[STAMP.size :] != _check_of(first["usr3"] + first["usr4"])


def _check_of(signature: bytes) -> bytes:
    return sha256(signature).digest()[:CHECK_BYTES]
