"""Summaries of packet ids, as peers compare them, by the rules of the reference (cache.js)."""

from collections.abc import Iterable, Sequence
from hashlib import sha1

EMPTY = sha1(b"").digest()


def summarize(packet_ids: Iterable[bytes], prefix: str = "") -> tuple[bytes, list[bytes | None]]:
    """The summary of the ids below a prefix of hex digits: its hash, and those of 16 buckets."""
    texts = sorted(packet_id.hex() for packet_id in packet_ids)
    buckets = [
        "".join(text for text in texts if text.startswith(f"{prefix}{digit:x}"))
        for digit in range(16)
    ]
    hashes = [sha1(bucket.encode()).digest() if bucket else None for bucket in buckets]
    return sha1("".join(found.hex() for found in hashes if found).encode()).digest(), hashes


def encode(prefix: str, digest: bytes, buckets: Sequence[bytes | None]) -> bytes:
    """The message of a sync packet."""
    return (
        bytes([len(prefix)])
        + bytes.fromhex("0" * (len(prefix) % 2) + prefix)
        + digest
        + b"".join(bytes([digit]) + found for digit, found in enumerate(buckets) if found)
    )


def decode(message: bytes) -> tuple[str, bytes, list[bytes | None]]:
    """The reverse: prefix, hash, buckets."""
    digits = message[0]
    at = 1 + (digits + 1) // 2
    buckets: list[bytes | None] = [None] * 16
    for row in range(at + 20, len(message), 21):
        buckets[message[row]] = message[row + 1 : row + 21]
    return message[1:at].hex()[digits % 2 :], message[at : at + 20], buckets
