"""A peer with a state folder: restarts, crashes, a full disk and damage."""

import json
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
from contextlib import AsyncExitStack, closing

import pytest

from srpnode import Encryption, OutboxFullError, StateError
from srpnode.peer.delivery.publishing import outbox
from srpnode.peer.transport import find
from tests.peer.members import KEY, SILENT, member, offline
from tests.support.base import needs
from tests.support.base.coroutines import aside, asynchronous, collect
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually

CRASH = """
import asyncio, json, os, sys, time
from srpnode import Encryption, network

last_week_s = time.time() - 7 * 86_400
time.time, time.time_ns = lambda: last_week_s, lambda: int(last_week_s * 1e9)

async def main(cluster, folder, peers):
    cluster_id = Encryption.create_cluster_id(cluster)
    net = await network(cluster_id=cluster_id, peers=json.loads(peers), state=folder)
    room = await net.subcluster(Encryption.create_shared_key("subcluster"))
    print(net.peer_id, flush=True)
    await room.emit("news", b"short")
    await room.emit("news", bytes(5000))
    os.kill(os.getpid(), 9)

asyncio.run(main(*sys.argv[1:]))
"""


async def stored(folder, *values):
    """Emits values while offline. Returns all that the outbox then has."""
    net = await offline(folder)
    try:
        room = await net.subcluster(KEY)
        for value in values:
            await room.emit("news", value)
        return room.history()
    finally:
        await net.close(0)


@pytest.mark.full
@asynchronous
async def test_events_emitted_offline_before_a_crash_arrive_a_week_later(new_world, tmp_path):
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        command = [sys.executable, "-c", CRASH, world.cluster, tmp_path, json.dumps(SILENT)]
        crashed = await aside(subprocess.run, command, capture_output=True, text=True)
        assert crashed.returncode == -signal.SIGKILL, crashed.stderr
        _, room = await member(world, keep_alive_s=2)
        restarted = await world.peer(state=tmp_path)
        await restarted.flush(DEADLINE_S)
        await eventually(lambda: room.history() == [b"short", bytes(5000)], "both events")
        assert restarted.peer_id == crashed.stdout.strip()
        assert {message.author for message in room.history()} == {restarted.public_key}


@pytest.mark.full
@asynchronous
async def test_a_restart_delivers_only_what_the_application_has_not_read(new_world, tmp_path):
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        _, sender = await member(world)
        first, room = await member(world, state=tmp_path, keep_alive_s=2)
        arriving = room.events("news")
        await room.emit("news", b"own")
        (packet_id,) = await sender.emit("news", b"already read")
        await anext(arriving)
        await sender.emit("news", b"unread")
        await eventually(lambda: len(room.history()) == 3, "all three")
        await first.close()
        room = await (await world.peer(state=tmp_path, keep_alive_s=2)).subcluster(KEY)
        received = collect(room, "news")
        await eventually(lambda: len(room.history()) == 3, "the history")
        assert received == [b"unread"]
    (path,) = tmp_path.iterdir()
    assert packet_id not in path.read_bytes()
    assert path.stat().st_mode & 0o077 == 0


@pytest.mark.full
@asynchronous
async def test_a_peer_starts_without_dns_and_remembers_its_nodes(new_world, tmp_path, monkeypatch):
    names = {}

    async def resolve(host):
        if host not in names:
            raise OSError("no DNS")
        return [names[host]]

    monkeypatch.setattr(find, "resolve", resolve)
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        peers = [f"{entry.name}.invalid:{entry.port}" for entry in world.node.entries]
        first = await world.peer(state=tmp_path, peers=peers)
        await (await first.subcluster(KEY)).emit("news", b"offline")
        names.update({f"{entry.name}.invalid": entry.address for entry in world.node.entries})
        await first.flush(DEADLINE_S)
        await first.ready(DEADLINE_S)
        await first.close()
        names.clear()
        second = await world.peer(state=tmp_path, peers=peers)
        assert (await second.ready(DEADLINE_S)).peer_id == first.peer_id


@pytest.mark.full
@pytest.mark.lossless("a known peer is pinged once")
@asynchronous
async def test_a_restart_contacts_known_peers_without_any_node(new_world, tmp_path):
    async with AsyncExitStack() as stack:
        world = new_world(stack)
        (other, _), (first, room) = await member(world), await member(world, state=tmp_path)
        await eventually(lambda: any(peer.direct for peer in room.peers.values()), "a direct path")
        await first.close()
        second = await world.peer(state=tmp_path, peers=SILENT)
        await eventually(lambda: other.peer_id in str(second.peers()), "the known peer")


@asynchronous
async def test_a_full_outbox_refuses_an_event_and_keeps_the_others(tmp_path, monkeypatch):
    monkeypatch.setattr(outbox, "EVENTS_MAX", 2)
    await stored(tmp_path, b"1", b"2")
    net = await offline(tmp_path)
    with pytest.raises(OutboxFullError):
        await (await net.subcluster(KEY)).emit("news", b"3", timeout_s=0.05)
    await net.close(0)
    assert await stored(tmp_path) == [b"1", b"2"]


@pytest.mark.full
@needs.root("mounting")
@asynchronous
async def test_a_full_disk_refuses_an_event_and_keeps_the_others(tmp_path):
    await aside(subprocess.check_call, ["mount", "-t", "tmpfs", "-o", "size=200k", "x", tmp_path])
    try:
        with pytest.raises(StateError, match="full disk"):
            await stored(tmp_path, b"before", os.urandom(300_000))
        assert await stored(tmp_path, b"after") == [b"before", b"after"]
    finally:
        await aside(subprocess.check_call, ["umount", "--lazy", tmp_path])


@pytest.mark.parametrize(
    ("damage", "text"),
    [
        (lambda data: b"junk" + data[4:], "damaged"),
        (lambda data: data[: len(data) // 2], "damaged"),
        (lambda data: data.replace(b"identity", b"identitx", 1), "damaged"),
        (lambda data: b"identitx".join(data.rsplit(b"identity", 1)), "damaged"),
        ("UPDATE outbox SET value = substr(value, 1, 99)", "damaged"),
        ("DROP TABLE settings", "damaged"),
        ("PRAGMA user_version = 3", "upgrade"),
    ],
)
@asynchronous
async def test_unusable_state_is_refused_and_left_as_it_is(tmp_path, damage, text):
    await stored(tmp_path, b"event")
    path = tmp_path / "state.sqlite"
    if callable(damage):
        path.write_bytes(damage(path.read_bytes()))
    else:
        with closing(sqlite3.connect(path)) as database:
            database.executescript(damage)
    before = path.read_bytes()
    with pytest.raises(StateError, match=text):
        await offline(tmp_path)
    assert path.read_bytes() == before


@asynchronous
async def test_a_folder_belongs_to_one_peer(tmp_path):
    await stored(tmp_path)
    async with await offline(tmp_path):
        with pytest.raises(StateError, match="in use"):
            await offline(tmp_path, timeout_s=0.1)
    with pytest.raises(StateError, match="cluster_id"):
        await offline(tmp_path, cluster_id=os.urandom(32))
    with pytest.raises(StateError, match="signing_keys"):
        await offline(tmp_path, signing_keys=Encryption.create_key_pair())
    with pytest.raises(StateError, match="cannot be written"):
        await offline(tmp_path / "state.sqlite")


@asynchronous
async def test_the_main_file_has_the_identity_from_the_first_start(tmp_path):
    (tmp_path / "backup").mkdir()
    async with await offline(tmp_path) as net:
        shutil.copy(tmp_path / "state.sqlite", tmp_path / "backup")
    async with await offline(tmp_path / "backup") as restored:
        assert (restored.peer_id, restored.public_key) == (net.peer_id, net.public_key)
