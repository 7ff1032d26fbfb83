"""Nothing is reported as gone or damaged on the word of a deposed NATS leader."""

import asyncio
import shutil
from collections import Counter, defaultdict
from itertools import cycle

import nats
import pytest
from nats.aio.client import Client

from srpnode.core.logwire import READER, START, position
from srpnode.history.engines.nats.broker import PURGE_NOTHING
from srpnode.peer.crypto import Encryption
from tests.history.machines import machine, new_machine
from tests.history.replacing import make_version, open_value, replace
from tests.support.base.waiting import DEADLINE_S
from tests.support.servers.stage import refusal, staged
from tests.support.wire.log_client import EVENT

__all__ = ["machine", "new_machine"]

pytestmark = [pytest.mark.full, pytest.mark.parametrize("new_machine", ["nats"], indirect=True)]

OWNER = Encryption.create_key_pair("owner")
READS = "$JS.API.STREAM.MSG.GET.", "$JS.API.STREAM.INFO."
AFTER_WRITES = True, False, False, True  # whether the read right after a write is still stale
PERIOD = 8  # of so many other reads that are equal, only the last is spared
LARGE_BYTES = 150_000
# What the stale reads contain.
ALL, PARTS, BATCHES, FLOORS = "", ".part.", '{"seq"', "_floors"


class Deposed:
    """A NATS server with an earlier state. It responds to reads before the true leader does.

    A real failover has two leaders only for moments, so this wraps the client of NATS.
    """

    def __init__(self, machine, monkeypatch):
        self._machine, self._patch, self.reads = machine, monkeypatch.setattr, Counter()

    async def cut_off(self):
        """Keeps the present state. Returns the inbox."""
        await self._machine.aclose()
        leader, self._server = self._machine.nats, self._machine.new_nats()
        leader.stop(0)
        self._server.stop(0)
        shutil.copytree(leader.directory / "0", self._server.directory / "0", dirs_exist_ok=True)
        leader.form()
        self._server.form()
        return await open_inbox(self._machine)

    async def respond(self, word):
        """Returns the inbox, at a service that has nothing in its cache."""
        await self._machine.aclose()
        deposed = await nats.connect(self._server.url)
        self._machine.push_async_callback(deposed.close)
        inbox = await open_inbox(self._machine)
        request = Client.request
        loop = asyncio.get_running_loop()  # a command has another one
        previous, after_writes = {}, defaultdict(lambda: cycle(AFTER_WRITES))  # by task

        def is_stale(read):
            task = asyncio.current_task()
            follows_write = PURGE_NOTHING.decode() in previous.get(task, "")
            previous[task] = read
            if not read.startswith(READS) or word not in read:
                return False
            if follows_write:
                self.reads["after a write"] += 1
                return next(after_writes[task])
            self.reads[read] += 1
            return self.reads[read] % PERIOD > 0

        async def ask_either(client, subject, payload=b"", *arguments, **options):
            if not is_stale(subject + payload.decode("latin-1")):
                return await request(client, subject, payload, *arguments, **options)
            stale = request(deposed, subject, payload, DEADLINE_S)
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(stale, loop))

        self._patch(Client, "request", ask_either)
        return inbox


@pytest.fixture
def deposed(machine, monkeypatch):
    machine.configure(history_snapshots=True, history_room_bytes=400_000)
    yield (server := Deposed(machine, monkeypatch))
    assert server.reads


async def open_inbox(machine):
    client = (await machine.join()).client
    return await client.open_owned(READER, OWNER.public_key, signer=OWNER)


async def write_across_the_cut(machine, deposed):
    """Five records. The deposed leader has only the first."""
    records, cursors = await (await open_inbox(machine)).fill(1)
    room = await deposed.cut_off()
    for size in 500, LARGE_BYTES, 500, 500:
        records.append(room.make(size))
        cursors.append(await room.append(records[-1], mark=True))
    return room, records, cursors


@pytest.mark.parametrize("word", [ALL, PARTS, BATCHES])
@staged
async def test_readers_get_every_event(machine, deposed, word):
    _, records, cursors = await write_across_the_cut(machine, deposed)

    room = await deposed.respond(word)

    assert await room.read_all(cursors[1]) == records[2:]
    assert (await room.page("back", before=cursors[4]))["data"] == records[:4]
    assert (await room.page("find", event=EVENT.hex()))["data"] == records[4:]
    assert not machine.conditions()


@pytest.mark.parametrize("is_new", [False, True])
@staged
async def test_a_value_and_the_outcome_of_a_repeat_are_current(machine, deposed, is_new):
    room = await open_value((await open_inbox(machine)).client, "door")
    old = START if is_new else await replace(room, make_version(room), START, empty=True)
    room = await open_value((await deposed.cut_off()).client, "door")
    first = await replace(room, repeated := make_version(room), old, empty=is_new)
    second = await replace(room, make_version(room), first)
    await replace(room, current := make_version(room), second)

    room = await open_value((await deposed.respond(ALL)).client, "door")

    assert (await room.page("back"))["data"] == [current]
    assert await replace(room, repeated, old, empty=is_new, repeat=True) == first


@pytest.mark.parametrize("word", [ALL, PARTS, BATCHES])
@staged
async def test_an_export_has_every_event_room_and_tombstone(machine, deposed, tmp_path, word):
    room, _, cursors = await write_across_the_cut(machine, deposed)
    await room.ask("erase", cursor=cursors[0])
    await machine.opened.fill(1)
    await machine.aclose()
    await machine.command("export", tmp_path / "true")

    await deposed.respond(word)

    assert await machine.command("export", tmp_path / "backup") == {"exported": 5}
    assert (tmp_path / "backup").read_bytes() == (tmp_path / "true").read_bytes()


@pytest.mark.parametrize("word", [ALL, FLOORS])
@staged
async def test_an_import_revives_and_repeats_nothing(machine, deposed, tmp_path, word):
    room, _, cursors = await write_across_the_cut(machine, deposed)
    await machine.command("export", file := tmp_path / "backup")
    await room.ask("erase", cursor=cursors[1])

    await deposed.respond(word)

    assert await machine.command("import", file) == {"imported": 0, "erased": 2}


@staged
async def test_an_import_makes_no_hole_of_an_event_that_it_moves(machine, deposed, tmp_path):
    records, _ = await (await open_inbox(machine)).fill(1)
    await machine.command("export", file := tmp_path / "backup")
    await machine.command("purge", "--application=chat")
    room = await deposed.cut_off()
    await room.append(large := room.make(LARGE_BYTES))
    room = await deposed.respond(PARTS)

    assert await machine.command("import", file) == {"imported": 1, "reordered": 1}
    assert await room.read_all() == [*records, large]


@staged
async def test_an_erase_and_a_snapshot_find_their_cursors(machine, deposed):
    _, records, cursors = await write_across_the_cut(machine, deposed)
    room = await deposed.respond(ALL)

    await room.ask("erase", cursor=cursors[2])
    await room.ask("erase", cursor=cursors[1])
    await room.ask("snapshot", snapshot := room.make(), replaces=cursors[3])

    assert await room.read_all(cursors[3]) == [records[4], snapshot]


@pytest.mark.parametrize("left", [0, 1])
@staged
async def test_a_stale_floor_neither_fills_nor_damages_a_room(machine, deposed, left):
    room = await open_inbox(machine)
    await room.ask("erase", cursor=await room.append(room.make()))
    cursor = await room.append(room.make(LARGE_BYTES))
    records, _ = await room.fill(left)
    await (await deposed.cut_off()).ask("erase", cursor=cursor)
    room = await deposed.respond(FLOORS)

    assert await refusal(room.ask("fetch", cursor=cursor, offset=0)) == "gone"
    assert position(await room.append(large := room.make(200_000))) == 3 + left
    assert await room.read_all(cursor) == [*records, large]
    assert not machine.conditions()


@staged
async def test_the_log_does_not_seem_to_go_backwards(machine, deposed, monkeypatch):
    """Only the room's witness shows that the service has looked."""
    monkeypatch.setattr("srpnode.history.engines.nats.jetstream.JetStreamEngine.sync_s", 0)
    *_, cursors = await write_across_the_cut(machine, deposed)
    room = await deposed.respond(ALL)
    (log,) = (log for key, log in machine.service._store.rooms.items() if key.id == room.id)
    assert not machine.conditions()

    await machine.service.reload(machine.config)

    assert await log.verify(cursors[-1]) == (True, cursors[-1])
    assert not machine.conditions()
