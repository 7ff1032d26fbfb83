"""Presence, broadcasts and calls in both forms of Python and with Node.js, without history."""

import asyncio
import contextlib
import json
import sys
import threading
from pathlib import Path

import pytest

import srpnode
from srpnode import CallError, ClosedError, StalledError, TooLargeError, sync
from srpnode.rooms.blocking import callbacks
from srpnode.rooms.members import audience, broadcaster, handlers, links, wire
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async as eventually
from tools.node import node as nodejs
from tools.node import web_dir

VECTORS = json.loads((Path(__file__).parents[1] / "vectors/members.json").read_text())
LOOPBACK = {"address": "127.0.0.1"}
VALUES = [None, "text", {"a": [1.5, "ü"]}, b"", bytes(range(256)) * 100]
# Each of these programs calls its caller back, and broadcasts the result.
MIRRORS = {
    "node": """
import { CallError, join } from 'srpnode'
const [server, secret, identitySecret] = JSON.parse(process.argv[1])
const room = await join(server, 'test', secret, { identitySecret })
room.setPresence('mirror')
room.handle('refuse', () => Promise.reject(new CallError('sold out\\n\\u202e')))
room.handle('mirror', async ({ member, data }) => {
  await room.broadcast('news', await room.call(member, 'echo', data))
  return member.presence
})
process.stdin.on('end', () => room.close()).resume()
""",
    "blocking": """
import json, sys
from srpnode import CallError, sync
server, secret, identity = json.loads(sys.argv[1])
room = sync.join(server, "test", secret, identity_secret=identity)
def refuse(call):
    raise CallError("sold out\\n\\u202e")
def mirror(call):
    room.broadcast("news", room.call(call.member, "echo", call.data))
    return call.member.presence
room.handle("mirror", mirror)
room.handle("refuse", refuse)
room.set_presence("mirror")
sys.stdin.read()
""",
}


class Meeting(contextlib.AsyncExitStack):
    """A new room, whose members record what they see."""

    def __init__(self, node):
        super().__init__()
        self.server, self.secret = node.peers, srpnode.create_secret()
        self.identity = srpnode.create_secret()
        self.service = srpnode.Encryption.create_key_pair(self.identity).public_key.hex()

    async def join(self, network=LOOPBACK, **options):
        room = await srpnode.join(self.server, "test", self.secret, network=network, **options)
        self.push_async_callback(room.close, 1)
        room.lists, room.heard = [], []
        room.on_members(room.lists.append)
        room.on_broadcast("news", lambda broadcast: room.heard.append(broadcast.data))
        room.handle("echo", lambda call: call.data)
        room.handle("slow", lambda _: asyncio.Event().wait())
        return room

    async def start(self, kind, program=None):
        is_node = kind == "node"
        process = await asyncio.create_subprocess_exec(
            *([nodejs(), "--input-type=module", "-e"] if is_node else [sys.executable, "-c"]),
            program or MIRRORS[kind],
            json.dumps([self.server, self.secret, self.identity]),
            cwd=web_dir() if is_node else None,
            stdin=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        self.push_async_callback(process.wait)
        self.callback(process.stdin.close)
        return process


@pytest.fixture(scope="module")
def node():
    with asyncio.Runner() as runner:
        stack = contextlib.AsyncExitStack()
        yield runner.run(stack.enter_async_context(private_node()))
        runner.run(stack.aclose())


async def sees(room, *presences):
    def is_seen():
        return room.lists and [each.presence for each in room.lists[-1]] == list(presences)

    await eventually(is_seen, f"the list {presences}")


async def failure(call):
    with pytest.raises(CallError) as raised:
        await call
    return raised.value


@pytest.mark.parametrize("case", VECTORS["frames"])
def test_frames_match_the_shared_vectors(case):
    frame = case["kind"], case["number"], case["name"], bytes.fromhex(case["body"])
    assert wire.encode(*frame).hex() == case["payload"]
    assert wire.decode(bytes.fromhex(case["payload"])) == frame


@asynchronous
async def test_presence_is_merged_reaches_a_newcomer_and_ends_with_its_member(node):
    async with Meeting(node) as meeting:
        first = await meeting.join()
        first.set_presence("typing")
        second = await meeting.join()
        await sees(second, "typing")
        for number in range(1001):
            first.set_presence(number)
        await sees(second, 1000)
        await first.close()
        await sees(second)

        assert [each[0].presence for each in second.lists if each] in (
            ["typing", 0, 1000],
            ["typing", 1000],
        )


@asynchronous
async def test_two_devices_are_two_entries_and_broadcasts_survive_closing(node):
    async with Meeting(node) as meeting:
        devices = [await meeting.join(identity_secret=meeting.identity) for _ in range(2)]
        sender = await meeting.join()
        await sees(sender, None, None)

        assert await sender.broadcast("news", 1) == 2
        assert await sender.broadcast("news", 2, to=sender.lists[-1][0]) == 1
        assert await sender.broadcast("news", 3, to=[meeting.service]) == 2
        await sender.close()

        await eventually(lambda: all(3 in each.heard for each in devices), "the last broadcast")
        assert sorted(each.heard for each in devices) == [[1, 2, 3], [1, 3]]


@pytest.mark.lossless
@asynchronous
async def test_the_first_broadcast_waits_for_the_discovery(node):
    async with Meeting(node) as meeting:
        listener = await meeting.join()
        await sees(listener)
        sender = await meeting.join()

        assert await sender.broadcast("news", "hello", reliable=False) == 1
        await eventually(lambda: listener.heard == ["hello"], "the broadcast")


@asynchronous
async def test_errors_tell_the_fate_of_a_call_and_hide_other_exceptions(node, caplog):
    async with Meeting(node) as meeting:
        caller, service = await meeting.join(), await meeting.join()
        service.handle("bug", lambda _: {}["password"])
        service.handle("set", lambda _: {1})
        service.handle("quit", lambda _: service.close())

        def fail(name, member=service.client.id, **options):
            return failure(caller.call(member, name, **options))

        assert "password" not in str(await fail("bug"))
        assert "password" in caplog.text
        assert (await fail("set")).code == "failed"
        assert (await fail("misspelt")).code == "no_handler"
        assert (await fail("echo", meeting.service, timeout_s=0.1)).code == "not_found"
        assert (await fail("slow", timeout_s=0.1)).code == "timeout"
        assert (await fail("quit")).code == "left"


@asynchronous
async def test_closing_one_handle_cancels_only_its_calls_and_handlers(node):
    async with Meeting(node) as meeting:
        caller, service = await meeting.join(), await meeting.join()
        handle = await caller.client.join(meeting.secret)
        handle.handle("own", print)
        work = asyncio.Future()
        service.handle("work", lambda _: work)
        pending = asyncio.create_task(handle.call(service.client.id, "work"))
        await asyncio.sleep(0)
        assert await caller.call(service.client.id, "echo", 1) == 1

        await handle.close()

        with pytest.raises(ClosedError):
            await pending
        await eventually(work.cancelled, "the handler's cancellation")
        assert (await failure(service.call(caller.client.id, "own"))).code == "no_handler"


@asynchronous
async def test_a_blocked_callback_makes_its_senders_wait_but_not_a_call(node, monkeypatch):
    for name, count in {"RESUME_BYTES": 1, "PAUSE_BYTES": 2, "UNREAD_BYTES_MAX": 200}.items():
        monkeypatch.setattr(audience, name, count * audience.OVERHEAD_BYTES)
    async with Meeting(node) as meeting:
        sender, service = await meeting.join(), await meeting.join()
        heard, gate = [], asyncio.Event()
        service.on_broadcast("work", lambda each: heard.append(each.data) or gate.wait())
        await sees(sender, None)
        for number in range(3):  # the first is in the callback
            await sender.broadcast("work", number)
            await sender.call(service.client.id, "echo")

        with pytest.raises(StalledError, match="too slow"):
            await sender.broadcast("work", "not sent", timeout_s=0.2)
        assert await sender.call(service.client.id, "echo", "unblocked") == "unblocked"
        assert await sender.broadcast("work", "dropped", reliable=False) == 0
        gate.set()
        await sender.broadcast("work", 3)
        await eventually(lambda: heard == [0, 1, 2, 3], lambda: heard)


@asynchronous
async def test_limits_are_counted_and_malformed_messages_harm_nobody(node, monkeypatch, caplog):
    monkeypatch.setattr(audience, "UNREAD_BYTES_MAX", 1)
    async with Meeting(node) as meeting:
        caller, service = await meeting.join(), await meeting.join()
        service.on_broadcast("stuck", lambda _: asyncio.Event().wait())
        await sees(caller, None)
        [lower] = caller.client.network.subclusters.values()
        for payload in VECTORS["malformed"].values():
            await lower.stream("srpnode members", bytes.fromhex(payload))
        for _ in range(3):
            await caller.broadcast("stuck")
        calls = [asyncio.create_task(caller.call(service.client.id, "echo")) for _ in range(1025)]

        assert (await failure(calls.pop())).code == "busy"
        assert await asyncio.gather(*calls) == [None] * 1024
        counters = service.client.network.counters()
        assert counters["drop_member_malformed"] == len(VECTORS["malformed"])
        assert counters["drop_broadcast_unread"]
        assert "make it faster" in caplog.text
        assert caller.client.network.counters()["broadcasts_unconfirmed"]
        with pytest.raises(TooLargeError, match="4096"):
            caller.set_presence("x" * 5000)
        with pytest.raises(ValueError, match="an entry from on_members"):
            await caller.call("echo", "data")


@asynchronous
async def test_a_blocking_handler_keeps_its_thread_after_the_caller_gives_up(node, monkeypatch):
    monkeypatch.setattr(callbacks, "HANDLER_THREADS_MAX", 1)
    calls, release = [], threading.Event()
    async with Meeting(node) as meeting:
        service = meeting.enter_context(sync.join(node.peers, "test", meeting.secret))
        meeting.callback(release.set)
        service.handle("slow", lambda call: calls.append(call) or release.wait())
        service.handle("echo", lambda call: call.data)
        caller = await meeting.join()
        pending = asyncio.create_task(caller.call(service.client.id, "slow"))
        await eventually(lambda: calls, "the handler")

        pending.cancel()

        await eventually(lambda: calls[0].is_cancelled, "the cancellation")
        assert calls[0].author == caller.client.id
        assert (await failure(caller.call(service.client.id, "slow"))).code == "busy"
        assert await caller.call(service.client.id, "echo", 1) == 1


@pytest.mark.parametrize("kind", MIRRORS)
@asynchronous
async def test_other_programs_exchange_presence_broadcasts_and_calls(node, kind):
    async with Meeting(node) as meeting:
        room = await meeting.join()
        room.set_presence(b"\0")
        process = await meeting.start(kind)
        await sees(room, "mirror")

        for value in VALUES:
            assert await room.call(meeting.service, "mirror", value) == b"\0"
        refusal = await failure(room.call(meeting.service, "refuse"))
        assert str(refusal) == r"sold out\n\u202e"
        assert room.heard == VALUES
        process.stdin.close()
        await sees(room)
        assert await process.stderr.read() == b""


@pytest.mark.full
@asynchronous
async def test_a_forked_child_has_the_presence_and_handlers_of_its_parent(node):
    program = MIRRORS["blocking"].replace("sys.stdin", "import os; os.fork(); sys.stdin")
    async with Meeting(node) as meeting:
        room = await meeting.join()
        await meeting.start("blocking", program)
        await sees(room, "mirror", "mirror")

        assert [await room.call(each, "mirror") for each in room.lists[-1]] == [None, None]


@pytest.mark.full
@asynchronous
async def test_calls_find_a_restarted_service_in_a_crowd_and_outlast_the_server():
    """Each joiner meets one member, as it meets few in a room of hundreds."""
    async with private_node("[limits]\nintroductions = 1") as node, Meeting(node) as meeting:
        crashing = await meeting.start("node")
        rooms = [await meeting.join() for _ in range(8)]

        def call_from_all(name, **options):
            calls = (room.call(meeting.service, name, **options) for room in rooms)
            return asyncio.gather(*calls, return_exceptions=True)

        assert await call_from_all("mirror") == [None] * 8
        crashing.kill()
        await crashing.wait()
        assert {each.code for each in await call_from_all("echo", timeout_s=3)} == {"timeout"}
        await meeting.join(identity_secret=meeting.identity)
        assert await call_from_all("echo") == [None] * 8

        def is_direct(room):
            [lower] = room.client.network.subclusters.values()
            peers = [p for p in lower.peers.values() if p.public_key.hex() == meeting.service]
            return peers[-1].direct

        await eventually(lambda: all(map(is_direct, rooms)), "direct paths")
        await node.stop()
        assert await call_from_all("echo") == [None] * 8


@pytest.mark.long
@asynchronous
async def test_in_a_room_of_100_each_member_is_listed_and_reached_by_its_id(caplog):
    async with private_node() as node, Meeting(node) as meeting:
        rooms = [await meeting.join({"address": f"127.1.{i}.1"}) for i in range(100)]

        for number, room in enumerate(rooms):
            assert await room.call(rooms[number - 37].client.id, "echo", number) == number
        calls = (rooms[-1].call(each.client.id, "echo", 1) for each in rooms[:-1])
        assert await asyncio.gather(*calls) == [1] * 99
        await eventually(lambda: all(len(room.lists[-1]) == 99 for room in rooms), "all lists")
        assert "may miss some" not in caplog.text


@asynchronous
async def test_a_room_that_is_closed_and_joined_again_at_once_works(node, caplog):
    async with Meeting(node) as meeting, await srpnode.connect(node.peers, "test") as client:
        service = await meeting.join()
        for number in range(3):
            async with await client.join(meeting.secret) as room:
                room.set_presence(number)
                assert await room.call(service.client.id, "echo", number) == number
                await sees(service, number)

        assert "Traceback" not in caplog.text


@asynchronous
async def test_habits_from_other_libraries_are_told_the_remedy(node, caplog):
    async with Meeting(node) as meeting:
        caller = await meeting.join()
        service = meeting.enter_context(sync.join(node.peers, "test", meeting.secret))
        service.handle("dim", lambda data: data["level"])

        error = await failure(caller.call(service.client.id, "dim", {"level": 1}))

        assert error.code == "failed", error
        await eventually(lambda: "'Call' object is not subscriptable" in caplog.text, "the log")
        with pytest.raises(TypeError, match="set_presence"):
            await meeting.join(presence="Ada")


@asynchronous
async def test_the_handlers_of_all_callers_have_one_limit(node, monkeypatch):
    monkeypatch.setattr(handlers, "PENDING_MAX", 1)
    monkeypatch.setattr(handlers, "SHARES", 1)
    async with Meeting(node) as meeting:
        first, second, service = [await meeting.join() for _ in range(3)]
        started, work = asyncio.Event(), asyncio.Future()
        service.handle("work", lambda _: started.set() or work)
        pending = asyncio.create_task(first.call(service.client.id, "work"))
        await eventually(started.is_set, "the handler")

        assert (await failure(second.call(service.client.id, "echo"))).code == "busy"
        work.set_result(1)
        assert await pending == await second.call(service.client.id, "echo", 1)


@asynchronous
async def test_a_broadcast_beyond_a_limit_is_reported(node, monkeypatch, caplog):
    monkeypatch.setattr(broadcaster, "WAITING_MAX", 1)
    async with Meeting(node) as meeting:
        sender = await meeting.join()
        early = (sender.broadcast("news") for _ in range(2))
        _, refusal = await asyncio.gather(*early, return_exceptions=True)
        await meeting.join()
        await sees(sender, None)
        monkeypatch.setattr(links, "QUEUE_BYTES_MAX", 0)

        assert await sender.broadcast("news") == 0
        assert "send it less" in caplog.text
        assert "await each broadcast()" in str(refusal)


@asynchronous
async def test_members_returns_the_list_and_a_broadcast_to_none_raises(node):
    async with Meeting(node) as meeting:
        first = await meeting.join()
        first.set_presence("first")
        assert await first.members() == []
        second = await meeting.join()
        await sees(first, None)

        assert [member.presence for member in await second.members()] == ["first"]
        assert await second.broadcast("news") == 1
        with pytest.raises(TypeError, match="leave `to` out"):
            await second.broadcast("news", to=None)


@pytest.mark.lossless
@asynchronous
async def test_a_call_that_times_out_on_a_cut_link_never_starts(node, monkeypatch):
    """Without privileges, only the caller's core can drop its segments."""
    async with Meeting(node) as meeting:
        caller, device = await meeting.join(), await meeting.join()
        opened = []
        device.handle("open", lambda call: opened.append(call.data))
        await caller.call(device.client.id, "open", "before")

        with monkeypatch.context() as cut:
            cut.setattr(caller.client.network._parts.core, "offer_burst", lambda _: 0)
            await failure(caller.call(device.client.id, "open", "late", timeout_s=0.05))
            await asyncio.sleep(0.05)
        counters = device.client.network.counters
        await eventually(lambda: opened[1:] or counters().get("calls_withdrawn"), "the call")

        assert opened == ["before"]
