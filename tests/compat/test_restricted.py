"""Restricted rooms and constant signatures beside released programs."""

import asyncio
import subprocess

import aiohttp
import pytest

from srpnode import DeliveryError, Encryption, HistoryError, network
from srpnode.core import codec, logwire
from srpnode.peer.crypto import verify
from tests.compat.historians import APPLICATION, drivers, hear_all, release
from tests.support.base.coroutines import asynchronous
from tests.support.clients.members import Room
from tests.support.clients.release import WITH_HISTORY
from tests.support.servers.site import Site
from tests.support.wire.log_client import Client

__all__ = ["drivers", "release"]
pytestmark = [pytest.mark.full, pytest.mark.xdist_group("released history")]

CHAT, OWNER = Encryption.create_cluster_id("chat"), Encryption.create_key_pair("owner")
OPEN_STATE = "import sys; from srpnode.peer.delivery.state import State; State(sys.argv[1])"


async def first_packets(site, key):
    async with aiohttp.ClientSession() as session:
        room = await (await Client.connect(session, site.url, "chat")).open(key)
        return [codec.decode(logwire.split_record(each)[0]) for each in await room.read_all()]


def test_released_readers_get_constant_signatures_once_and_with_their_author(drivers):
    with Site(*APPLICATION, "gossip = false", gateway=False) as site, Room(site, None) as room:
        old = [drivers["old python"], drivers["old node"]]
        readers, texts = [room.join(driver) for driver in old], []
        for name in "new python", "new node":
            writer = room.join(drivers[name])
            for size in 100, 5_000, 70_000:
                texts.append(f"{name} {size}")
                writer.commit(texts[-1], size=size)
            writer.close()
        for reader in *readers, *map(room.join, old):
            assert hear_all(reader, texts) == sorted(texts)
            assert [bool(ok and author) for ok, author, _ in reader.origins()] == [True] * 6
        packets = asyncio.run(first_packets(site, room.key))
        assert [verify(b"", each["sig"], each["usr2"]) for each in packets] == [True] * 6


@pytest.mark.long  # only 0.3.0 has history without restricted rooms
@asynchronous
async def test_a_released_service_refuses_an_owner_and_carries_a_room_without_presence():
    WITH_HISTORY.require()
    with WITH_HISTORY.runs(Site(*APPLICATION, gateway=False)) as site:
        async with await network(cluster_id=CHAT, peers=site.url) as net:
            inbox = await net.inbox(OWNER.public_key)
            with pytest.raises((DeliveryError, HistoryError), match="upgrade"):
                await asyncio.gather(inbox.emit("said", "hello"), inbox.flush())
            room = await net.subcluster(bytes(32), presence=False, ordered=True)
            events = room.events("said")
            await room.emit("said", "hello")
            assert await anext(events) == b"hello"


@pytest.mark.long  # only 0.3.0 has history without restricted rooms
@asynchronous
async def test_a_released_client_refuses_a_state_only_while_it_has_restricted_events(tmp_path):
    def open_released():
        command = [*WITH_HISTORY.python, "-c", OPEN_STATE, tmp_path]
        return subprocess.run(command, capture_output=True, text=True, check=False).stderr

    WITH_HISTORY.require()
    options = {"cluster_id": CHAT, "peers": "http://127.0.0.1:9", "state": tmp_path}
    net = await network(**options)
    await (await net.subcluster(bytes(32), presence=False)).emit("said", "hello")
    await net.close(0)
    assert "newer format 2: upgrade srpnode" in open_released()
    with Site(*APPLICATION, gateway=False) as site:
        async with await network(**options | {"peers": site.url}) as net:
            await net.flush()
    assert open_released() == ""
