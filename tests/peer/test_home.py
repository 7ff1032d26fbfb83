"""A peer inside a host application: loops, threads, forks, a busy state and the log."""

import asyncio
import logging
import os
from unittest.mock import Mock

import pytest

from srpnode import ClosedError, StateError, network
from srpnode.peer.options import complete
from srpnode.peer.transport.fallback import Fallback
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually

KEY = bytes(32)
OFFLINE = {"cluster_id": KEY, "peers": ["127.0.0.1:9"], "tcp_fallback": False}
CALLS = {
    "ready": lambda net, room: net.ready(),
    "subcluster": lambda net, room: net.subcluster(b"x" * 32),
    "fetch": lambda net, room: net.fetch(KEY),
    "net.flush": lambda net, room: net.flush(),
    "forget": lambda net, room: net.forget(KEY),
    "emit": lambda net, room: room.emit("note", "x"),
    "snapshot": lambda net, room: room.snapshot("note", "x", replaces=""),
    "erase": lambda net, room: room.erase(),
    "stream": lambda net, room: room.stream("note", "x"),
    "flush": lambda net, room: room.flush(),
    "older": lambda net, room: room.older(),
    "find": lambda net, room: room.find(KEY),
    "once": lambda net, room: room.once("note"),
    "leave": lambda net, room: room.leave(),
}


async def connect(folder, **options):
    net = await network(**OFFLINE, state=folder, **options)
    return net, await net.subcluster(KEY)


async def list_accepted(remedy, *objects, calls=CALLS):
    """The calls that do not raise at once, with this remedy."""
    accepted = []
    for name, call in calls.items():
        try:
            await asyncio.wait_for(call(*objects), 1)
        except Exception as error:
            if isinstance(error, RuntimeError) and remedy in str(error):
                continue
        accepted.append(name)
    return accepted


def test_calls_after_the_loop_has_ended_raise_and_close_still_frees_the_state(tmp_path):
    net, room = asyncio.run(connect(tmp_path))

    assert asyncio.run(list_accepted("asyncio.run()", net, room)) == []
    asyncio.run(net.close())

    with pytest.raises(ClosedError):
        asyncio.run(room.emit("note", "x"))
    asyncio.run(asyncio.run(connect(tmp_path, timeout_s=0.1))[0].close())


@asynchronous
async def test_calls_from_another_thread_raise():
    async with private_node() as node:
        net, other = await node.network(), await node.network()
        room, _ = await net.subcluster(KEY), await other.subcluster(KEY)
        peer, notes = await room.find(other.peer_id), room.events("note")
        calls = CALLS | {
            "close": lambda *_: net.close(),
            "iterate": lambda *_: anext(notes),
            "peer.emit": lambda *_: peer.emit("note", "x"),
            "peer.flush": lambda *_: peer.flush(),
            "open_connection": lambda *_: peer.open_connection("echo"),
        }
        trial = list_accepted("run_coroutine_threadsafe", net, room, calls=calls)

        assert await asyncio.to_thread(asyncio.run, trial) == []
        reading = await asyncio.to_thread(anext, notes)  # as for run_coroutine_threadsafe()
        await other.subclusters[room.subcluster_id].emit("note", "x")
        assert await reading == b"x"


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_calls_from_a_forked_process_raise_even_in_the_same_loop(tmp_path):
    with asyncio.Runner() as runner:
        net, room = runner.run(connect(tmp_path))
        room.on("note", print)  # allowed while the loop pauses
        if not (child := os.fork()):
            trial = list_accepted("each worker", net, room)
            try:
                os._exit(len(runner.get_loop().run_until_complete(trial)))
            finally:
                os._exit(99)
        assert os.waitpid(child, 0)[1] == 0
        runner.run(net.close())


@asynchronous
async def test_network_waits_for_a_state_that_another_peer_still_has(tmp_path):
    old, _ = await connect(tmp_path)
    successor = asyncio.create_task(connect(tmp_path, timeout_s=DEADLINE_S))

    with pytest.raises(StateError, match="in use"):
        await connect(tmp_path, timeout_s=0.3)
    await old.close()

    async with (await successor)[0] as new:
        assert new.peer_id == old.peer_id


@asynchronous
async def test_an_outage_is_two_lines_in_the_log(caplog):
    caplog.set_level(logging.INFO, "srpnode")
    async with private_node() as node:
        net = await node.network(keep_alive_s=1, tcp_fallback=False)
        await node.stop()
        await eventually(lambda: not net.online, "offline")
        await node.start()
        await eventually(lambda: net.online, "online")

    assert [line.split()[0] for line in caplog.messages[:2]] == ["offline:", "online"]


def test_a_change_of_transport_is_one_line_in_the_log(caplog):
    """A real switch needs blocked UDP, which only the NAT laboratory has."""
    caplog.set_level(logging.INFO, "srpnode")
    tunnel = Mock(**{"target.transport": "websocket"})

    Fallback(Mock(), complete(OFFLINE), Mock())._switch(Mock(), tunnel)

    assert caplog.messages == ["the transport changed from udp to websocket"]
