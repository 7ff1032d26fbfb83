"""Damaged files: exports, the log's database, a client's state, and the JSON of a service."""

import io
import json
import re
import tempfile
import zlib
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import asdict
from pathlib import Path
from unittest.mock import AsyncMock, Mock

from fuzz import history
from fuzz.history import ID, OWNER, RULES
from fuzz.inputs import LOOP, SEPARATOR, one_of
from srpnode.config.schema import Application
from srpnode.core import logwire
from srpnode.core.logwire import START, LogError
from srpnode.history.backup import archive
from srpnode.history.backup.export import Export
from srpnode.history.backup.merge import import_file
from srpnode.history.backup.rescue import PAGE_BYTES, Wreck
from srpnode.history.engines.sqlite import SqliteEngine
from srpnode.history.serving.pace import Pace
from srpnode.history.serving.quota import Quota
from srpnode.history.serving.retention import Retention
from srpnode.peer.delivery.publishing.outbox import Entry
from srpnode.peer.delivery.state.room_state import Position
from srpnode.peer.delivery.state.spool import Spool, spooled_keys
from srpnode.peer.delivery.state.state import State
from srpnode.peer.delivery.state.store import FILE_NAME
from srpnode.peer.errors import StateError
from srpnode.peer.message import Message
from srpnode.rooms.backlog import Backlog

RELEASED = Path(__file__).parents[1] / "tests/compat/stored/b94926e"
ZEROS = b"\xfd\xfc"  # and a count of two bytes
FILE_BYTES_MAX = 64 * PAGE_BYTES


def squeeze(file: bytes) -> bytes:
    """Most of a small database is zeros, on which a fuzzer would waste its changes."""
    pattern = rb"\0{16,4096}|(?<=\xfd)(?=\xfc)"  # a count of 0 breaks up an accidental ZEROS
    return re.sub(pattern, lambda zeros: ZEROS + len(zeros[0]).to_bytes(2), file)


def unsqueeze(data: bytes) -> bytes:
    file = re.sub(ZEROS + b"(..)", lambda run: bytes(int.from_bytes(run[1])), data, flags=re.S)
    return file[:FILE_BYTES_MAX]


async def restore(export: bytes, folder: str) -> bytes:
    """Imports into the folder's database, and exports that. Raises LogError."""
    engine, path = SqliteEngine(Path(folder, "history.sqlite")), Path(folder, "export")
    path.write_bytes(export)
    try:
        with path.open("rb") as file:
            counts = await import_file(engine, file, {}, lambda _: True, lambda *_: None)
        again = Export(written := io.BytesIO())
        await again.add_clusters(engine, list(await engine.usage()))
        again.finish(is_whole=True)
        assert (again.records, again.damaged) == (counts["imported"], 0)
        return written.getvalue()
    finally:
        await engine.close()


def to_export(data: bytes) -> bytes:
    """The first byte of each entry is its kind. The fuzzer cannot guess a checksum."""
    messages = (history.to_message(sum(each[:1]), each[1:]) for each in data.split(SEPARATOR))
    entries = (archive.PREFIX.pack(len(each), zlib.crc32(each)) + each for each in messages)
    return archive.FIRST_LINE + b"".join(entries)


def read_export(data: bytes) -> None:
    """An import is refused, or all that it has added can be exported and imported again."""
    with tempfile.TemporaryDirectory() as first, tempfile.TemporaryDirectory() as second:
        try:
            export = LOOP.run_until_complete(restore(to_export(data), first))
        except LogError as error:
            if "nothing was imported" not in str(error):
                raise
        else:
            assert LOOP.run_until_complete(restore(export, second)) == export


def read_wreck(data: bytes) -> None:
    """Whatever is rescued from a database and its WAL can be imported."""
    database, _, wal = data.partition(SEPARATOR * 2)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "wreck").write_bytes(unsqueeze(database))
        Path(folder, "wreck-wal").write_bytes(unsqueeze(wal))
        export = Export(file := io.BytesIO())
        with Wreck(Path(folder, "wreck")) as wreck:
            export.add_wreck(wreck, lambda _: True)
        export.finish(is_whole=False)
        if export.records:
            LOOP.run_until_complete(restore(file.getvalue(), folder))


def read_state(data: bytes) -> None:
    """Reads all that a peer reads at its start."""
    with tempfile.TemporaryDirectory() as folder, suppress(StateError):
        Path(folder, FILE_NAME).write_bytes(unsqueeze(data))
        with closing(State(folder)) as state:
            cluster = bytes.fromhex(state.get("identity", {}).get("cluster_id", ID.hex()))
            state.identity(cluster, None, None)
            state.outbox()
            state.was_delivered_earlier(DELIVERED)
            with state.explained():
                rooms = state.db.execute("SELECT id FROM rooms WHERE length(id) = 32").fetchall()
            for room in (room for (room,) in rooms if isinstance(room, bytes)):
                room_state = state.open_room(room)
                room_state.ledger().has(ID[:8])
                room_state.position()
                room_state.note_finished(ID[:8], 1)
                room_state.consumed()
                room_state.committed()
                room_state.close()
            for key in spooled_keys(state):
                list(Backlog(Spool(state, key)).entries())


def read_retention(data: bytes) -> None:
    """Whatever retention.json holds, the service can date new records and remove old ones."""
    try:
        keeper = Mock(read=Mock(return_value=json.loads(data)))
    except (ValueError, RecursionError):
        return
    engine = AsyncMock(**{"usage.return_value": {}, "estimate_due.return_value": 1})
    retention = Retention(keeper)
    retention.configure([ID])
    assert 0 <= retention.now_ms(ID) < 2**53
    LOOP.run_until_complete(retention.trim(engine, ID, Quota(Application("a", history="7d"))))
    retention.status(ID)
    assert 0 <= engine.trim.call_args.args[1] < 2**53


def entry(kind: int, body: str = "", **header: object) -> bytes:
    return bytes([kind]) + f"{json.dumps(header)}\n{body}".encode()


def write_database(folder: str) -> bytes:
    """Its last page is in the WAL. The rescue reads neither the first page nor the indexes."""
    LOOP.run_until_complete(restore(to_export(EXPORT), folder))
    file = Path(folder, "history.sqlite").read_bytes()
    pages = [file[at : at + PAGE_BYTES] for at in range(PAGE_BYTES, len(file), PAGE_BYTES)]
    *leaves, last = bytes(PAGE_BYTES), *(page for page in pages if page[0] == 13 and page[4])
    number = (len(leaves) + 1).to_bytes(4)
    wal = bytes(32) + number + number + bytes(16) + last
    return squeeze(b"".join(leaves)) + SEPARATOR * 2 + squeeze(wal)


def write_state(folder: str) -> bytes:
    """A room that has been read and consumed, a letter in the outbox, and a queued event."""
    with closing(State(folder)) as state:
        state.identity(ID, ID.hex(), OWNER)
        datagrams = logwire.split_record(history.NAMES[b"$s2"])
        letter = Entry("event", ID, datagrams, is_log_only=True, rule=RULES[2], value=b"short")
        state.add(letter, ID[:8], 1)
        room_state = state.open_room(letter.subcluster_id)
        room_state.ledger()
        room_state.note_position(Position(START, 1.0, (START,)))
        room_state.note_ledger()
        room_state.save_consumed({"event": START}, {"event": [START]})
        Spool(state, ID).add(Entry("event", ID, datagrams))
    return squeeze(Path(folder, FILE_NAME).read_bytes())


def written(write: Callable[[str], bytes]) -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        return write(folder)


DELIVERED = Message(b"")
DELIVERED.digests = (ID,)
EXPORT = SEPARATOR.join(
    [
        entry(archive.ROOM, "x" * 16, cluster="$c", room="$r0", floor="7-0000000000000000"),
        entry(archive.RECORD, "$s0", time_ms=1, mark=True),
        entry(archive.ROOM, cluster="$c", room="$r1", floor=START),
        entry(archive.RECORD, "$s1", time_ms=2, mark=False, holes=[[2, "0123abcd", 2]]),
        entry(archive.END, records=2),
    ]
)
RELEASED_STATE = squeeze((RELEASED / "history/python" / FILE_NAME).read_bytes())
PACE = Pace(1_800_000_000.5, 604_800, 4000, 1, 604_800, 2)
TARGET = one_of(
    (read_export, [EXPORT]),
    (read_wreck, [written(write_database)]),
    (read_state, [written(write_state), RELEASED_STATE]),
    (read_retention, [json.dumps({ID.hex(): asdict(PACE)}).encode()]),
)
