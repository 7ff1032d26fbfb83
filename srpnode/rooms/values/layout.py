"""The keys and the record of a value. No I/O; tests/vectors/values.json has examples."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from hashlib import blake2b
from typing import Any

from srpnode.core import logwire
from srpnode.core.logwire import Listed
from srpnode.peer.crypto import Encryption
from srpnode.peer.errors import NetworkError
from srpnode.peer.message import Message
from srpnode.peer.wire.ownership import Rule
from srpnode.peer.wire.packing import Packer
from srpnode.rooms.data import encode
from srpnode.rooms.errors import NotAcceptedError
from srpnode.rooms.event import to_event
from srpnode.rooms.records import to_datagrams

DELETED = b""  # no data has this payload
PAYLOAD_BYTES_MAX = 40_000


class _Origin:
    """A slot that is no field, so that a version's equality, constructor and asdict() ignore it."""

    __slots__ = ("_is_copy",)


@dataclass(frozen=True, slots=True)
class Value(_Origin):
    """One version of a value.

    name    as it was passed to set_value()
    data    a JSON value or bytes
    author  the ID of the client that wrote it, proved by a signature
    time    when it was written, by the author's clock, which may be wrong
    """

    name: str
    data: Any
    author: str
    time: datetime

    @property
    def synced(self) -> bool:
        """False for a version from the local copy of `local_first`, which may be outdated."""
        return not hasattr(self, "_is_copy")


class UnreadableValueError(NetworkError):
    """The stored version is damaged, unsigned or too large. set_value() overwrites it."""


class UnknownOutcomeError(NetworkError):
    """The change of a value may or may not be stored. The client does not repeat it."""


class MembersRule(Rule):
    """All members have the owner's keys, and each signs its versions with its own."""

    def unwrap(self, payload: bytes, author: bytes | None) -> bytes:
        return payload


def check_name(name: object) -> None:
    """Raises TypeError, ValueError."""
    if not isinstance(name, str):
        raise TypeError(f"pass the name of one value as a string, not {name!r}")
    if not name:
        raise ValueError('the name of the value is empty: pass one such as "title"')


def value_key(room_key: bytes, name: str) -> bytes:
    return blake2b(b"srpnode\0value" + room_key + name.encode(), digest_size=32).digest()


def rule_of(key: bytes) -> Rule:
    keys = Encryption.create_key_pair(key)
    return MembersRule(logwire.WRITER, keys.public_key, keys)


def to_payload(data: object) -> bytes:
    """Raises TypeError, ValueError, NotAcceptedError."""
    if isinstance(data, Value):
        raise TypeError("this is a whole version of a value: pass only its `.data`")
    payload = encode(data)
    if len(payload) > PAYLOAD_BYTES_MAX:
        text = f"a value has at most {PAYLOAD_BYTES_MAX} bytes, not {len(payload)}: split it, or "
        raise NotAcceptedError(text + "upload() the data and store its reference", "too_large")
    return payload


def pack(packer: Packer, name: str, payload: bytes) -> tuple[bytes, Value]:
    """The record, and its version. That of a deletion has only an author and a time."""
    datagrams = to_datagrams(packer.pack(logwire.VALUE_EVENT, payload))
    return logwire.join_record(datagrams), _to_value(name, packer.read_own(datagrams, payload))


def unpack(packer: Packer, name: str, record: bytes | None) -> Value | None:
    """A page has no bytes for a large or damaged record. Raises UnreadableValueError."""
    message = packer.open_record(record) if record else None
    if message is None or message.author is None:
        problem = "has no valid signature" if record else "is damaged or too large"
        raise UnreadableValueError(f"the value {name!r} {problem}: overwrite it with set_value()")
    return None if message == DELETED else _to_value(name, message)


def mark_as_copy(value: Value) -> None:
    object.__setattr__(value, "_is_copy", True)


def find_current(records: Iterable[Listed]) -> Listed | None:
    """An import can leave several records, for a moment in the wrong order."""
    return max(records, key=_age_order, default=None)


def _age_order(record: Listed) -> tuple[int, int]:
    return record.time_ms, logwire.position(record.cursor)


def _to_value(name: str, message: Message) -> Value:
    event = to_event(name, message)
    return Value(name, event.data, event.author, event.time)
