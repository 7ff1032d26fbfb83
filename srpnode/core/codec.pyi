from collections.abc import Mapping
from typing import Any, TypedDict

PING: int
PONG: int
INTRO: int
JOIN: int
PUBLISH: int
STREAM: int
SYNC: int
QUERY: int
FIELDS: tuple[str, ...]
UNSET: bytes
DECODE_RESULTS: tuple[str, ...]
TYPES: tuple[str, ...]
FRAGMENT_BYTES: int
VERSION: int
TTL_MS: int

class Malformed(ValueError):  # noqa: N818 - it names a datagram, not a mistake of ours
    reason: str
    def __init__(self, reason: str) -> None: ...

class Frame(TypedDict):
    type: int
    clock: int
    hops: int
    index: int
    ttl: int
    size: int
    cluster_id: bytes
    subcluster_id: bytes
    previous_id: bytes
    packet_id: bytes
    next_id: bytes
    usr1: bytes
    usr2: bytes
    usr3: bytes
    usr4: bytes
    message: bytes
    sig: bytes

class Fragment(TypedDict):
    index: int
    message: bytes
    packet_id: bytes
    previous_id: bytes
    next_id: bytes

def decode(data: bytes) -> Frame: ...
def encode(
    kind: int,
    *,
    clock: int = 1,
    hops: int = 0,
    index: int = -1,
    ttl: int = ...,
    cluster_id: bytes | None = None,
    subcluster_id: bytes | None = None,
    previous_id: bytes | None = None,
    packet_id: bytes | None = None,
    next_id: bytes | None = None,
    usr1: bytes | None = None,
    usr2: bytes | None = None,
    usr3: bytes | None = None,
    usr4: bytes | None = None,
    message: bytes | None = None,
    sig: bytes | None = None,
) -> bytes: ...
def identify_record(
    record: bytes, cluster_id: bytes, room_id: bytes, datagrams_max: int
) -> tuple[bytes, bytes]: ...
def name_content(data: bytes, key: bytes) -> int: ...
def describe(data: bytes) -> tuple[bytes, int, int, int]: ...
def read_message(data: bytes) -> dict[str, Any]: ...
def write_message(message: Mapping[str, Any]) -> bytes: ...
def sha256(*parts: bytes) -> bytes: ...
def split(
    message: bytes, meta: str = "{}", *, ts: int, with_head: bool = False
) -> list[Fragment]: ...
