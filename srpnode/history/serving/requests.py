"""Parses and validates the requests of clients. No I/O."""

from dataclasses import dataclass
from typing import Any

from srpnode.core import logwire
from srpnode.core.logwire import Frame, LogError
from srpnode.history.engine import Expected

REQUIRED = {
    "hello": ("cluster", "host"),
    "open": ("room", "proof"),
    "close": ("room",),
    "append": ("room",),
    "snapshot": ("room", "replaces"),
    "replace": ("room", "replaces"),
    "probe": ("room", "size"),
    "erase": ("room", "cursor"),
    "read": ("room",),
    "follow": ("room", "credit"),
    "refill": ("room", "credit"),
    "back": ("room",),
    "find": ("room", "event"),
    "fetch": ("room", "cursor", "offset"),
    "ping": (),
}
HEX_BYTES = {"cluster": 32, "room": 32, "event": 32, "proof": 64}
HEX_BYTES |= {"owner": 32, "key": 32, "owner_proof": 64}
CEILINGS = {"limit": logwire.PAGE_RECORDS, "credit": logwire.CREDIT_BYTES_MAX}
HOST_MAX = 253
ACCESS_MAX = 64


@dataclass(slots=True)
class Request:
    """The keys of docs/internals/history-protocol.md, with their defaults."""

    id: int
    op: str
    body: bytes
    cluster: bytes = b""
    host: str = ""
    access: tuple[str, bytes] = ("", b"")  # claims and proof
    room: bytes = b""
    proof: bytes = b""
    role: str = ""
    owner: bytes = b""
    key: bytes = b""
    owner_proof: bytes = b""
    event: bytes = b""
    names: tuple[bytes, ...] | None = None
    after: str | None = None
    before: str | None = None
    cursor: str = ""
    replaces: str | None = None  # with it, the op "append" stands for "snapshot"
    limit: int = logwire.PAGE_RECORDS
    size: int = 0
    offset: int = 0
    follows: int = 0
    credit: int = 0
    bypassed: int = 0
    uncached: bool = False
    mark: bool = False
    partial: bool = False
    empty: bool = False
    repeat: bool = False
    expected: Expected | None = None  # no key: with it, the op "append" stands for "replace"
    is_letter: bool = False  # no key: the service notes that the inbox is another's
    is_value: bool = False  # no key: the service notes that the room is a value's


def parse(frame: Frame) -> Request:
    """Raises LogError."""
    op = frame.header.get("op")
    if not isinstance(op, str) or op not in REQUIRED:
        raise LogError("malformed", f"op must be one of {', '.join(REQUIRED)}")
    request = Request(frame.request_id, op, b"")
    if op in ("append", "snapshot", "replace"):
        request.op = "append"
        request.body = frame.body
    for key in REQUIRED[op]:
        if frame.header.get(key) is None:
            raise LogError("malformed", f"{op} needs the key {key}")
    for key, value in frame.header.items():
        try:
            if (
                key != "op"
                and value is not None
                and (converted := _convert(key, value)) is not None
            ):
                setattr(request, key, converted)
        except (ValueError, TypeError, KeyError):
            raise LogError("malformed", f"{key} has an invalid value") from None
    if request.size > logwire.RECORD_BYTES_MAX or len(request.body) > logwire.PART_BYTES:
        limits = f"{logwire.RECORD_BYTES_MAX} bytes, in parts of {logwire.PART_BYTES}"
        raise LogError("too_large", f"a record has at most {limits}")
    if op in ("read", "follow") and not request.limit:
        raise LogError("malformed", f"{op} needs a limit of at least 1")
    rule = request.role, request.owner, request.key
    if op == "open" and (any(rule) or request.owner_proof) and not all(rule):
        raise LogError("malformed", "a room with an owner needs the keys role, owner and key")
    if op == "replace":
        request.expected = Expected.EMPTY_ROOM if request.empty else Expected.RECORD
        if request.partial or request.mark or request.size or request.offset:
            raise LogError("malformed", "replace takes one whole record, without a mark")
    elif op != "snapshot":
        request.replaces = None
        request.partial = False
    request.size = request.size or len(request.body)
    return request


def _convert(key: str, value: Any) -> object:
    """Returns None for an unknown key."""
    if key in HEX_BYTES:
        value = bytes.fromhex(value)
        is_valid = len(value) == HEX_BYTES[key]
    elif key in ("after", "before", "cursor", "replaces"):
        is_valid = logwire.position(value) >= 0
    elif key in ("mark", "partial", "uncached", "empty", "repeat"):
        is_valid = isinstance(value, bool)
    elif key in ("limit", "size", "offset", "follows", "credit", "bypassed"):
        is_valid = type(value) is int and value >= 0
        value = min(value, CEILINGS.get(key, value))
    elif key == "access":
        value = value["claims"], bytes.fromhex(value["proof"])
        is_valid = isinstance(value[0], str) and max(map(len, value)) <= ACCESS_MAX
    elif key == "names":
        if not isinstance(value, list) or len(value) > logwire.NAMES_MAX:
            raise LogError("malformed", f"names must be a list of at most {logwire.NAMES_MAX} IDs")
        value = tuple(_convert("event", name) for name in value)
        is_valid = True
    elif key == "role":
        is_valid = value in logwire.ROLES
    elif key == "host":
        is_valid = isinstance(value, str) and len(value.encode()) <= HOST_MAX
    else:
        return None
    if not is_valid:
        raise ValueError(key)
    return value
