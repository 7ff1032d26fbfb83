"""The Python client with a real log service. tests/history has the cases for all clients."""

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from contextlib import asynccontextmanager, closing

import pytest

from srpnode import ClosedError, Encryption, HistoryError, StalledError, network
from srpnode.core import codec, logwire
from srpnode.peer.delivery.log import bookmark, connection
from srpnode.peer.delivery.publishing import outbox
from srpnode.peer.delivery.reading import ledger
from srpnode.peer.listening import iterator
from srpnode.peer.wire.packing import Packer
from tests.peer.logs import numbers, write
from tests.support.base.coroutines import aside, asynchronous, collect
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

APPLICATIONS = """
[history]
hosts = ["127.0.0.1"]
[[application]]
name = "quiet"
history = "7d"
gossip = false
[[application]]
name = "gossip"
history = "7d"
[[application]]
name = "tiny"
history = "7d"
history_bytes = "100kB"
gossip = false
"""


@pytest.fixture(scope="module")
def site():
    with Site(APPLICATIONS, gateway=False, busy="gossip") as running:
        yield running


@pytest.fixture
def join(site):
    """Makes members of a new room, each with its `net` and with `news`, the events it received."""
    key = os.urandom(32)

    @asynccontextmanager
    async def join(name="quiet", latest=None, listens=True, url=site.url, **options):
        net = await network(cluster_id=Encryption.create_cluster_id(name), peers=url, **options)
        try:
            room = await net.subcluster(key, latest=latest)
            room.net, room.news = net, collect(room, "news") if listens else None
            yield room
            assert net.counters()["tasks_restarted"] == net.unreadable == net.dropped == 0
        finally:
            await net.close(0)

    join.key = key
    return join


async def fill(join, values):
    async with join() as writer:
        await write(writer, values)


async def read(join, **options):
    async with join(**options) as room:
        await room.once("#synced")
        return room.news


def pack(join, keys, value, **options):
    packer = Packer(Encryption.create_cluster_id("quiet"), join.key, keys)
    return packer.pack("news", value, **options)


async def append(room, packets):
    """No public call appends chosen packets, so this uses the member's connection."""
    record = logwire.join_record(codec.encode(**packet) for packet in packets)
    await (await room.net._parts.log.connected()).request(room._room, {"op": "append"}, record)


@asynchronous
async def test_a_reader_continues_after_the_last_event_that_it_took(join, tmp_path):
    await fill(join, [b"", *numbers(1, 300)])
    async with join(state=tmp_path, listens=False) as room:
        events = room.events("news")
        await room.once("#synced")
        assert [await anext(events) for _ in range(10)] == [b"", *numbers(1, 10)]
        await write(room, [b"own"])
    assert await read(join, state=tmp_path) == numbers(10, 300)
    async with join(state=tmp_path) as room:
        assert await room.older(2) == [b"299", b"own"]
        assert (room.has_history, room.news) == (True, [])


@pytest.mark.parametrize("name", ["quiet", "gossip"])
@asynchronous
async def test_a_slow_iterator_loses_nothing(join, monkeypatch, name):
    monkeypatch.setattr(iterator, "EVENTS_MAX", 5)
    monkeypatch.setattr(iterator, "ABANDONED_S", 0)
    async with join(name) as writer, join(name) as room:
        events = room.events("news")
        await eventually(lambda: writer.peers and room.synced, "both are connected")
        await write(writer, numbers(60))
        await eventually(lambda: len(room.news) == 5, "the iterator is full")
        await writer.stream("news", b"60")
        await writer.flush()
        assert sorted([await anext(events) for _ in range(61)], key=int) == numbers(61)
        assert writer.news == []


@asynchronous
async def test_a_discarded_iterator_stops_no_reader(join, tmp_path, monkeypatch):
    monkeypatch.setattr(bookmark, "LAG_MAX", 10)
    monkeypatch.setattr(iterator, "EVENTS_MAX", 10)
    await fill(join, numbers(50))
    async with join(state=tmp_path, listens=False) as room:
        events = room.events("news")
        await eventually(lambda: len(room.history()) == 10, "the reader waits")
        del events
        await room.once("#synced")


@asynchronous
async def test_a_newcomer_starts_with_the_latest_and_pages_back(join):
    async with join("gossip") as writer:
        await write(writer, numbers(300))
        async with join("gossip", latest=3) as room:
            pages = await asyncio.gather(room.older(7), room.older(1000), room.older())
            await eventually(lambda: room.net.counters()["delivered"] >= 50, "old gossip")
            assert pages == [numbers(290, 297), numbers(290), []]
            assert (room.news, room.history()) == (numbers(297, 300), numbers(300))


@asynchronous
async def test_small_events_pass_a_large_one_and_a_restart_still_brings_it(join, tmp_path):
    large = os.urandom(2_000_000)
    async with join() as writer:
        await write(writer, [large, b"passes the upload"])
        await write(writer, [b"passes the download"])
    async with join(state=tmp_path) as room:
        room.on("news", lambda message: message.endswith(b"download") and room.leave())
        await eventually(lambda: not room.net.subclusters, "the room is left")
        assert room.news == [b"passes the upload", b"passes the download"]
        assert room.news[0].cursor.startswith("1-")
    assert await read(join, state=tmp_path) == [large]


@asynchronous
async def test_a_week_old_event_keeps_its_author_and_bad_records_stop_nobody(join, monkeypatch):
    keys, then_s = Encryption.create_key_pair(), int(time.time()) - 7 * 86_400
    with monkeypatch.context() as clock:
        clock.setattr(time, "time_ns", lambda: then_s * 10**9)
        (single,), reply = (
            pack(join, keys, b"old"),
            pack(join, keys, b"re", position=(2, b"p" * 32)),
        )
    bad = [single | {"message": b"noise"}], [single | {"usr1": bytes(32)}], reply[:1], reply[1:]
    async with join() as room:
        for packets in *bad, [reply[0], single], [single], reply:
            await append(room, packets)
        await eventually(lambda: room.news == [b"old", b"re"], "both events")
        assert room.net.counters()["drop_history_record"] == 5
    facts = {(each.verified, each.author, each.sent_s) for each in room.news}
    assert (facts, room.news[1].parent) == ({(True, keys.public_key, then_s)}, b"p" * 32)


@asynchronous
async def test_a_replay_is_not_delivered_after_a_restart(join, tmp_path):
    (packet,) = pack(join, Encryption.create_key_pair(), b"pay")
    async with join() as writer:
        await append(writer, [packet])
        await write(writer, numbers(5))
        assert await read(join, state=tmp_path) == [b"pay", *numbers(5)]
        await append(writer, [packet | {"hops": 3}])
        await write(writer, [b"new"])
    (new,) = await read(join, state=tmp_path)
    assert new.cursor.startswith("8-")


@asynchronous
async def test_a_late_event_below_the_floor_is_delivered_unverified(join, monkeypatch):
    monkeypatch.setattr(ledger, "GENERATION_MAX", 2)
    keys = Encryption.create_key_pair()
    late = [pack(join, keys, b"from an offline device") for _ in range(2)]
    async with join(signing_keys=keys) as writer:
        await write(writer, numbers(5))
        for packets in late:
            await append(writer, packets)
    news = await read(join)
    assert news == [*numbers(5), b"from an offline device", b"from an offline device"]
    assert [each.author for each in news] == [keys.public_key] * 5 + [None] * 2


@asynchronous
async def test_without_history_receipts_confirm(join):
    async with join("other") as writer, join("other") as room:
        await write(writer, [b"plain"])
        await eventually(lambda: room.news, "the event")
        assert (await room.older(), room.has_history) == ([], False)
        with pytest.raises(ValueError, match="latest"):
            await room.net.subcluster(join.key, latest=-1)


@asynchronous
async def test_slow_gossip_delays_no_commit_and_is_reported(join, monkeypatch, caplog):
    monkeypatch.setattr(outbox, "EVENTS_MAX", 10)
    async with join("gossip", publish_per_minute=10) as room:
        census = room._room.census  # copies are kept until it is known that nobody needs them
        await eventually(lambda: not census.is_running(time.monotonic()), "the census")
        await write(room, numbers(50))
        assert room.net.counters()["gossip_skipped"] >= 30
    assert caplog.text.count("gossip cannot keep up") == 1


@asynchronous
async def test_flush_waits_until_a_member_without_history_can_get_every_event(join, monkeypatch):
    monkeypatch.setattr(outbox, "EVENTS_MAX", 10)
    async with join("gossip", history=False, keep_alive_s=2) as old:
        async with join("gossip", publish_per_minute=120) as room:
            await eventually(lambda: room.peers, "#join")
            await write(room, numbers(50))
        await eventually(lambda: sorted(old.news, key=int) == numbers(50), "all events")


@asynchronous
async def test_a_writer_is_told_what_a_member_without_history_misses(join):
    async with join("gossip", history=False) as old:
        async with join("gossip", publish_per_minute=10) as room:
            failures = collect(room, "#undelivered")
            await eventually(lambda: room.peers, "#join")
            for value in numbers(10):
                await room.emit("news", value)
            await eventually(lambda: not room.net._parts.publisher.pending(), "the commits")
            with pytest.raises(StalledError, match="a member without history"):
                await room.flush(0.1)
        assert (b"9", old.net.peer_id) in [(each.value, each.peer_id) for each in failures]


@asynchronous
async def test_without_gossip_a_writer_is_told_of_a_member_without_history(join):
    async with join(history=False), join() as room:
        warnings = collect(room, "#warning")
        await eventually(lambda: room.peers, "#join")
        await write(room, numbers(3))
        assert [error.code for error in warnings] == ["member_without_log"]


@asynchronous
async def test_members_get_events_while_the_log_is_down(site, join):
    async with join() as writer, join() as room, join() as leaving:
        await eventually(lambda: writer.synced and room.synced, "#synced")
        await aside(site.service.end, signal.SIGKILL)
        try:
            await writer.emit("news", b"meanwhile")
            await eventually(lambda: room.news, "gossip")
            with pytest.raises(StalledError, match="history is unavailable"):
                await writer.flush(0.2)
            asyncio.get_running_loop().call_soon(leaving.leave)
            with pytest.raises(ClosedError):
                await leaving.older()
        finally:
            await aside(site.service.start)
        await write(writer, [b"after"])
        await eventually(lambda: room.synced and b"after" in room.news, "the log is back")
        assert room.news == await read(join) == [b"meanwhile", b"after"]


@asynchronous
async def test_a_silent_service_is_noticed_and_commits_each_event_once(site, join, monkeypatch):
    monkeypatch.setattr(connection, "TICK_S", 0.1)
    async with join() as room:
        await room.once("#synced")
        site.service.process.send_signal(signal.SIGSTOP)
        try:
            await room.emit("news", b"once")
            await room.once("#unsynced")
        finally:
            monkeypatch.undo()
            site.service.process.send_signal(signal.SIGCONT)
        await room.flush()
    assert await read(join) == [b"once"]


@asynchronous
async def test_a_refused_client_is_told_why_and_keeps_its_events(site, join):
    async with join(url=site.url.replace("127.0.0.1", "localhost")) as room:
        assert (await room.once("#error")).code == "denied"
        await room.emit("news", b"kept")
        with pytest.raises(StalledError, match=r"history\.hosts"):
            await room.flush(0.2)
        with pytest.raises(HistoryError):
            await room.older()


@asynchronous
async def test_one_connection_serves_all_256_rooms(join):
    keys = [os.urandom(32) for _ in range(255)]
    async with join() as writer:
        for key in keys:
            room = await writer.net.subcluster(key)
            await room.emit("news", key)
            room.leave()
        await writer.net.flush()
    async with join() as reader:
        received = [collect(await reader.net.subcluster(key), "news") for key in keys]
        await eventually(lambda: received == [[key] for key in keys], "each room's event")


def command(site, cluster, *words, data=b""):
    member = f"--via={site.url}", f"--cluster={cluster}", "--subcluster=a-secret-of-enough-length"
    argv = [sys.executable, "-m", "srpnode", *words, *member, f"--timeout={DEADLINE_S}"]
    return subprocess.run(argv, input=data, capture_output=True, timeout=2 * DEADLINE_S)


def test_a_pipe_waits_in_history_for_a_later_listener(site):
    data = os.urandom(8_100_000)
    published = command(site, "quiet", "publish", "file", "--json", data=data)
    assert (json.loads(published.stdout)["committed"], published.stderr) == (True, b"")
    raw = command(site, "quiet", "listen", "--raw", "-n1")
    assert (raw.returncode, raw.stdout == data) == (0, True)
    latest = json.loads(
        command(site, "quiet", "listen", "--latest=1", "-n1").stdout.split(b"\n")[-2]
    )
    assert latest["cursor"].startswith("124-")


def test_publish_reports_a_full_quota_in_one_line(site):
    refused = command(site, "tiny", "publish", "file", data=bytes(200_000))
    (line,) = refused.stderr.decode().splitlines()
    assert refused.returncode == 1
    assert "history_bytes" in line


@asynchronous
async def test_the_owner_of_a_room_has_its_key_in_sessions_too(join):
    key, keys = os.urandom(32), Encryption.create_key_pair()
    async with join() as first, join() as second:
        owned = await first.net.subcluster(key, writer=keys, presence=True)
        room = await second.net.subcluster(key, writer=keys.public_key, presence=True)
        owned.start_server("greeting", lambda _, writer: (writer.write(b"hi"), writer.close()))
        whispers = collect(room, "whisper")

        owner = await room.find(keys.public_key, None)
        await (await owned.find(second.net.public_key, None)).emit("whisper", "psst")
        reader, writer = await owner.open_connection("greeting")

        assert await reader.read() == b"hi"
        writer.close()
        await eventually(lambda: whispers, "the direct message")
        assert (whispers[0].author, whispers[0].id) == (keys.public_key, whispers[0].packet_id)


@asynchronous
async def test_streams_tell_rooms_with_one_key_apart(join):
    key, keys = os.urandom(32), Encryption.create_key_pair()

    def greet(text):
        return lambda _, writer: (writer.write(text), writer.close())

    async def hear(room, member):
        reader, writer = await (await room.find(member, None)).open_connection("greeting")
        with closing(writer):
            return await reader.read()

    async with join() as first, join() as second:
        served = {
            b"ordinary": await first.net.subcluster(key),
            b"owned": await first.net.subcluster(key, writer=keys, presence=True),
        }
        ordinary = await second.net.subcluster(key)
        owned = await second.net.subcluster(key, writer=keys.public_key, presence=True)
        for text, room in served.items():
            room.start_server("greeting", greet(text))
            await room.find(second.net.peer_id, None)

        heard = [await hear(room, first.net.peer_id) for room in (ordinary, owned)]

        assert heard == list(served)
