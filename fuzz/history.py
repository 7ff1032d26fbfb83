"""The room log: its frames, a client's requests to a real service, and the records in a page."""

import asyncio
import json
import re
import tempfile
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import Any

from fuzz.inputs import LOOP, SEPARATOR, one_of
from srpnode.config.schema import Application
from srpnode.core import codec, logwire
from srpnode.core.logwire import PART_BYTES, START, LogError
from srpnode.history.engine import Record
from srpnode.history.engines.sqlite import SqliteEngine
from srpnode.history.serving import requests
from srpnode.history.serving.admission import Admission
from srpnode.history.serving.connection import Connection
from srpnode.history.serving.followers import Groups
from srpnode.history.serving.quota import Quota
from srpnode.history.serving.store import Store
from srpnode.peer.crypto import Encryption, sign_whole
from srpnode.peer.wire.history import trace_of
from srpnode.peer.wire.ownership import Rule
from srpnode.peer.wire.packing import Packer
from srpnode.service.framing import Framing, OversizedError

ID = bytes(range(32))  # of the cluster, and also the nonce and the shared key
HOST = "node.example.org"
OWNER, ROOM_KEYS = Encryption.create_key_pair("owner"), Encryption.create_key_pair(ID)
STRANGER = Encryption.create_key_pair("stranger")
RULES = (None, *(Rule(role, OWNER.public_key, OWNER) for role in logwire.ROLES))
VALUES = b"short", b"x" * 1200  # one packet and several
MESSAGE_BYTES = 300
TIME_MS = 1
FOLLOWER_TURNS = 8  # of the event loop after each request, in which followers get their pages


def pack(rule: Rule | None, value: bytes) -> bytes:
    packets = Packer(ID, ID, OWNER, rule).pack("event", value)
    return logwire.join_record(codec.encode(**packet) for packet in packets)


def first_cursor(record: bytes, room: bytes) -> bytes:
    record_id, _ = logwire.check_record(record, ID, room)
    return Record(1, record_id, TIME_MS, len(record), b"", record).cursor.encode()


def abbreviations() -> dict[bytes, bytes]:
    """What a fuzzer cannot guess. The digit in a name chooses the rule of the room.

    $c cluster, $o owner, $k room key, $r room, $p proof, $q owner's proof
    $s short record, $f its cursor, $l record of several packets
    $a and $b the parts of LARGE, $g its cursor
    """
    ids = {"$c": ID, "$o": OWNER.public_key, "$k": ROOM_KEYS.public_key}
    others = {"$a": LARGE[:PART_BYTES], "$b": LARGE[PART_BYTES:]}
    others["$g"] = first_cursor(LARGE, ROOM_KEYS.public_key)
    for at, rule in enumerate(RULES):
        room = ids[f"$r{at}"] = Packer(ID, ID, OWNER, rule).subcluster_id
        challenge = logwire.room_challenge(ID, ID, room, HOST)
        ids[f"$p{at}"] = sign_whole(challenge, ROOM_KEYS.private_key)
        ids[f"$q{at}"] = sign_whole(logwire.owner_challenge(challenge), OWNER.private_key)
        others[f"$s{at}"], others[f"$l{at}"] = (pack(rule, value) for value in VALUES)
        others[f"$f{at}"] = first_cursor(others[f"$s{at}"], room)
    others |= {name: value.hex().encode() for name, value in ids.items()}
    return {name.encode(): value for name, value in others.items()}


LARGE = pack(None, bytes(PART_BYTES))
NAMES = abbreviations()


def expand(text: bytes) -> bytes:
    return re.sub(rb"\$[a-z][0-9]?", lambda name: NAMES.get(name[0], name[0]), text)


def to_message(request_id: int, text: bytes) -> bytes:
    """`text` is a header, a newline and a body."""
    header, _, body = text.partition(b"\n")
    return logwire.join_message(request_id, expand(header)[:0xFFFF], expand(body))


def read_frame(message: bytes) -> None:
    try:
        frame = logwire.decode(message)
    except LogError:
        return
    with suppress(LogError):
        request = requests.parse(frame)
        assert 0 <= request.limit <= logwire.PAGE_RECORDS
        assert 0 <= request.size <= logwire.RECORD_BYTES_MAX
        assert 0 <= request.credit <= logwire.CREDIT_BYTES_MAX
        assert len(request.room) == 32 or request.op in ("hello", "ping")
    with suppress(LogError):
        assert b"".join(each.data or b"" for each in logwire.read_page(frame)) == frame.body
    with suppress(LogError):
        assert logwire.join_record(logwire.split_record(frame.body)) == frame.body
        assert len(logwire.check_record(frame.body, ID, ID)[0]) == logwire.ID_BYTES


class Socket:
    """It is drained for every other message, so that pages take both paths."""

    def __init__(self) -> None:
        self.responses: list[logwire.Frame] = []

    def is_drained(self) -> bool:
        return len(self.responses) % 2 == 0

    def send_now(self, data: bytes) -> None:
        self.responses.append(logwire.decode(data))

    async def send_bytes(self, data: bytes) -> None:
        self.send_now(data)


async def serve(messages: list[bytes], folder: str) -> list[logwire.Frame]:
    """The responses of a service with an empty log."""
    store = Store(lambda _: TIME_MS)
    store.engine, store.hosts = SqliteEngine(Path(folder, "history.sqlite")), {HOST}
    store.quotas[ID] = Quota(Application("fuzz", history="7d", history_snapshots=True))
    store.quotas[ID].is_prepared = True
    await store.engine.prepare([ID])
    socket: Any = Socket()
    groups: Groups = {}
    connection = Connection(store, groups, Admission(), "192.0.2.1", socket)
    connection._nonce = ID
    try:
        for message in messages:
            await connection.receive(message)
            await asyncio.gather(*connection._outlet.tasks)
            for _ in range(FOLLOWER_TURNS if groups else 0):
                await asyncio.sleep(0)
    finally:
        await connection.close()
        await store.engine.close()
    assert not any(budget.used for budget in store.budgets), "a budget was not released"
    assert not store.refusals["unavailable"], "a request made the engine fail"
    assert not groups, "a follower has outlived its connection"
    return list(socket.responses)


def check_pages(headers: list[dict[str, Any]]) -> None:
    """The responses to a `follow` repeat no record, and only the last can be an error."""
    assert not any("error" in header for header in headers[:-1])
    cursors = [row[0] for header in headers for row in header.get("records", ())]
    assert len(cursors) == len(set(cursors))


def read_requests(data: bytes) -> None:
    """A request gets one response, unless it waits. Only an owner's proof lets it erase."""
    messages = [to_message(at + 1, text) for at, text in enumerate(data.split(SEPARATOR))]
    for message in messages:
        read_frame(message)
    with tempfile.TemporaryDirectory() as folder:
        responses = LOOP.run_until_complete(serve(messages, folder))
    for at, message in enumerate(messages):
        with suppress(LogError):
            header = logwire.decode(message).header
            own = [each.header for each in responses if each.request_id == at + 1]
            if header.get("op") == "follow":
                check_pages(own)
            else:
                assert len(own) == 1
            needs_owner = header.get("op") in ("erase", "replace")
            assert not needs_owner or b"$q" in data or "error" in own[0]


def retag(record: bytes, packer: Packer) -> bytes:
    """A member of the room can give any first packet a valid tag."""
    with suppress(LogError, codec.Malformed):
        first, *others = logwire.split_record(record)
        return logwire.join_record([packer.renew_tag(first), *others])
    return record


def read_record(data: bytes) -> None:
    """The first byte chooses the rule. In a room with an owner, each event has a proved author."""
    rule = RULES[sum(data[:1]) % len(RULES)]
    packer = Packer(ID, ID, STRANGER, rule)
    for record in data[1:], retag(data[1:], packer):
        packer.recall(record)
        if (message := packer.open_record(record)) is not None:
            assert bytes(message) in VALUES
            assert message.author == OWNER.public_key or not (rule or message.author)
            assert len(trace_of(message).key) == logwire.ID_BYTES
            packer.remember(message)
            packer.recall(record)


def read_websocket(data: bytes) -> None:
    """The memory that the frames hold does not depend on how TCP splits them."""
    outcomes = set()
    for parts in data.split(SEPARATOR), [b"".join(data.split(SEPARATOR))]:
        framing = Framing(MESSAGE_BYTES)
        try:
            for part in parts:
                framing.feed(part)
                assert 0 <= framing.held_bytes - framing.complete_bytes <= MESSAGE_BYTES + 125
            outcomes.add(framing.held_bytes)
        except OversizedError:
            outcomes.add(-1)
    assert len(outcomes) == 1


def request(at: int, op: str, body: str = "", **keys: Any) -> bytes:
    header = json.dumps({"op": op, "room": f"$r{at}", **keys}, separators=(",", ":"))
    return f"{header}\n{body}".encode()


def visit(at: int, **proof: str) -> list[bytes]:
    """Every kind of request, in the room with this rule."""
    rule = {"role": logwire.ROLES[at - 1], "owner": "$o", "key": "$k"} if at else {}
    return [
        request(at, "hello", cluster="$c", host=HOST, access={"claims": "a:1:b", "proof": "$c"}),
        request(at, "open", proof=f"$p{at}", **rule, **proof),
        request(at, "append", f"$s{at}", mark=True),
        request(at, "append", f"$l{at}", follows=3),
        request(at, "read", after=START, limit=100),
        request(at, "back", before=f"$f{at}", limit=1),
        request(at, "find", event="$c"),
        request(at, "snapshot", f"$l{at}", replaces=f"$f{at}", partial=True),
        request(at, "erase", cursor=f"$f{at}"),
        request(at, "ping", bypassed=1, uncached=True),
        request(at, "close"),
    ]


UPLOAD = [
    *visit(0)[:2],
    request(0, "append", "$a", size=len(LARGE), offset=0),
    request(0, "append", "$b", size=len(LARGE), offset=PART_BYTES),
    request(0, "fetch", cursor="$g", offset=PART_BYTES),
]
FOLLOW = [
    *visit(0)[:2],
    request(0, "follow", after=START, limit=1, credit=1),
    request(0, "append", "$s0"),
    request(0, "append", "$l0"),
    request(0, "refill", credit=10_000),
    request(0, "read", after="$f0"),
    request(0, "follow", credit=10_000, names=["$c"]),
    request(0, "close"),
]
REPLACE = [
    *visit(1, owner_proof="$q1")[:2],
    request(1, "replace", "$s1", replaces=START, empty=True),
    request(1, "replace", "$l1", replaces="$f1"),
    request(1, "replace", "$s1", replaces="$f1"),
]
ALLOWED = [UPLOAD, visit(1, owner_proof="$q1"), visit(2, owner_proof="$q2")]
VISITS = [
    SEPARATOR.join(each) for each in (*ALLOWED, FOLLOW, REPLACE, *map(visit, range(len(RULES))))
]
RECORD = NAMES[b"$s0"]
PAGE = {"records": [[START, 100, len(RECORD)], [START, 100, 100_000]]}
RECORDS = [bytes([at]) + pack(RULES[at], v) for at, v in product(range(len(RULES)), VALUES)]
FRAMES = b"\x02\x82maskab", b"\x89\x00\x80\x7e\0\1c", b"\x82\x7f" + bytes(7) + b"\1d"
TARGET = one_of(
    (read_frame, [logwire.encode(1, PAGE, RECORD)]),
    (read_requests, VISITS),
    (read_record, RECORDS),
    (read_websocket, [SEPARATOR.join(FRAMES)]),
)
