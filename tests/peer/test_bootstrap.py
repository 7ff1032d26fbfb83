"""Bootstrap entries with names and pinned peer IDs. tests/lab/test_paths.py moves real servers."""

import asyncio
import os
import signal
import socket
import threading
from contextlib import AsyncExitStack

import pytest

from srpnode import StalledError, UnreachableError, find_peers
from tests.support.base.coroutines import asynchronous
from tests.support.base.ports import free_ports
from tests.support.base.waiting import DEADLINE_S, EXPIRING_S
from tests.support.base.waiting import eventually_async as eventually

pytestmark = pytest.mark.full

KEY = bytes(range(32))
unpinned = "{address}:{port}".format_map


@pytest.fixture
def named(node, monkeypatch):
    """The node's entries under names that resolve without DNS."""
    entries = [entry.wire() for entry in node.entries]
    names = {f"n{i}.test": entry["address"] for i, entry in enumerate(entries)}
    real = socket.getaddrinfo

    def look_up(host, port, family=0, *_, **__):
        return real(
            names.get(host, host), port, family, socket.SOCK_DGRAM, 0, socket.AI_NUMERICHOST
        )

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    return [{**entry, "address": name} for entry, name in zip(entries, names, strict=True)]


@asynchronous
async def test_pinned_names_work_beside_one_that_does_not_resolve(new_world, named):
    async with AsyncExitStack() as stack:
        net = await new_world(stack).peer(peers=["gone.test", *named], timeout_s=DEADLINE_S)
        await net.ready(DEADLINE_S)
        assert net.online
    assert len(await find_peers(["gone.test", *named], EXPIRING_S)) == 2


@asynchronous
async def test_a_name_with_another_peer_id_than_the_pinned_one_is_refused(new_world, named):
    peers = [{**named[1], "peerId": "0" * 64}]
    with pytest.raises(UnreachableError, match=f"its peer ID is {named[1]['peerId']}"):
        await new_world(AsyncExitStack()).peer(peers=peers, timeout_s=EXPIRING_S)


@asynchronous
async def test_no_other_entry_replaces_a_pinned_peer_id(new_world, node, named):
    pinned = {**node.entries[0].wire(), "peerId": "0" * 64}
    async with AsyncExitStack() as stack:
        net = await new_world(stack).peer(peers=[pinned, *map(unpinned, named)])
        await eventually(lambda: any(row["validated"] for row in net.peers()), "a node answers")
        await asyncio.sleep(1.5)
        assert {row["peerId"] for row in net.peers()} == {"0" * 64, named[1]["peerId"]}


@asynchronous
async def test_two_names_of_one_node_are_called_the_same_peer(node, named):
    peers = [unpinned(named[0]), unpinned(node.entries[0].wire())]
    with pytest.raises(UnreachableError, match="are the same peer"):
        await find_peers(peers, EXPIRING_S)


async def meet(one, other):
    """Returns when a direct message of `one` has reached `other`."""
    heard = []
    await eventually(lambda: one.peers and other.peers, "the members meet")
    next(iter(other.peers.values())).on("hello", heard.append)
    await next(iter(one.peers.values())).emit("hello", b"there")
    await eventually(lambda: heard == [b"there"], "a direct message")


@asynchronous
async def test_one_of_two_ports_is_enough_with_a_warning(new_world, node, caplog):
    closed = f"{node.entries[1].address}:9"
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        member = await world.peer()
        net = await world.peer(peers=[node.entries[0].endpoint, closed])
        await net.ready(DEADLINE_S)
        assert net.online
        await meet(await net.subcluster(KEY), await member.subcluster(KEY))
    assert caplog.text.count("only one bootstrap node answers") == 1
    assert f"no answer from {closed} within 5 s" in caplog.text


@asynchronous
async def test_the_network_report_waits_for_a_late_second_node(new_world, node, start_node):
    late = start_node()
    async with AsyncExitStack() as stack:
        os.kill(late.pid, signal.SIGSTOP)
        stack.callback(os.kill, late.pid, signal.SIGCONT)
        net = await new_world(stack).peer(peers=[node.entries[0].wire(), late.entries[0].wire()])
        discovery = asyncio.create_task(net.discover(DEADLINE_S))
        await net.ready(DEADLINE_S)
        os.kill(late.pid, signal.SIGCONT)

        assert len({reflector.peer for reflector in (await discovery).reflectors}) == 2


@pytest.mark.parametrize("case", ["any port", "lan", "same port", "unknown port"])
@asynchronous
async def test_a_saved_member_replaces_a_dead_server(
    new_world, start_node, tmp_path, monkeypatch, case
):
    old_port, new_port = free_ports(2)
    port = {"same port": old_port, "unknown port": new_port}.get(case, 0)
    first_s = DEADLINE_S if case == "same port" else 1
    monkeypatch.setattr("srpnode.peer.wiring.MEMBERS_FIRST_S", first_s)
    lan_is_up = asyncio.Event()

    async def start_late(_, on_ready):
        await lan_is_up.wait()
        on_ready("127.0.0.1", 9)

    monkeypatch.setattr("srpnode.peer.transport.lan.Lan.run", start_late)
    server = start_node()
    peers = [entry.endpoint for entry in server.entries]
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        member = await world.peer(peers=peers)
        there = await member.subcluster(KEY)
        device = {"peers": peers, "state": tmp_path, "address": world.net.host()}
        before = await world.peer(**device, port=old_port)
        await meet(await before.subcluster(KEY), there)
        await eventually(lambda: member.peer_id in str(before.peers()), "a direct path")
        await before.close()
        os.kill(server.pid, signal.SIGSTOP)
        stack.callback(os.kill, server.pid, signal.SIGCONT)

        net = await world.peer(**device, lan=case == "lan", port=port)
        here = await net.subcluster(KEY)
        await meet(here, there)
        await net.ready(DEADLINE_S)

        assert not net.online
        assert [row["indexed"] for row in net.peers() if row["validated"]] == [False]

        heard = []
        there.on("note", heard.append)
        await here.emit("note", b"also for members that come after the outage")
        await eventually(lambda: heard, "the event")
        if case != "same port":
            with pytest.raises(StalledError):
                await here.flush(2)
        lan_is_up.set()
        if case in ("lan", "same port"):  # then members confirm without a node
            await here.flush(DEADLINE_S)

        os.kill(server.pid, signal.SIGCONT)
        await eventually(lambda: net.online, "the server")
        await here.flush(DEADLINE_S)
        await eventually(lambda: net.info.nat_type == 31, "the NAT type that two nodes find")


@asynchronous
async def test_a_pending_lookup_is_not_blamed_on_the_firewall(new_world, monkeypatch):
    async with AsyncExitStack() as stack:
        released = threading.Event()
        stack.callback(released.set)
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: released.wait() and [])
        with pytest.raises(UnreachableError, match=r"DNS lookup of slow\.test is still pending"):
            await new_world(stack).peer(peers="slow.test", timeout_s=0.1)


@pytest.mark.parametrize("lan", [False, True])
@asynchronous
async def test_a_peer_with_state_says_once_why_it_is_offline(
    new_world, named, tmp_path, caplog, lan
):
    async with AsyncExitStack() as stack:
        await new_world(stack).peer(peers="gone.test", state=tmp_path, timeout_s=0.2, lan=lan)
        await eventually(lambda: caplog.records, "a warning")
        await asyncio.sleep(0.5)
    (warning,) = caplog.messages
    assert "offline" in warning
    assert "gone.test" in warning
