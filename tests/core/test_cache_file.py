"""The cache's file, in virtual time. tests/daemon/test_cache_file.py has the real process."""

import errno
import os
import random
import shutil
import tracemalloc
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec
from srpnode.daemon.state import cache_export, cache_file, cache_rewrite, chunk_file
from srpnode.daemon.state.cache_records import FORGETTING, unpack
from srpnode.daemon.state.chunk_file import Chunk, ChunkFile, Clocks
from tests.core.walker import Walker
from tests.support.core.applications import CHAT, GAME, Host
from tests.support.core.disk import Disk, export
from tests.support.core.world import START_MS, SUB, Peer, named, only
from tests.support.wire import summaries

HOUR_S = 3600
DAY_S = 24 * HOUR_S
MB = 1_000_000


class Server:
    """One identity with its file. Each start is a new boot, with other secret keys."""

    def __init__(self, *applications, cache_bytes=300_000):
        self.applications = applications
        self.cache_bytes = cache_bytes
        self.lag_s = 0  # of the core's clocks
        self.disk = Disk(self.read_time, cache_bytes)
        self.path = Path(self.disk.path)
        self.starts = 0
        self.start(START_MS)

    def read_time(self):
        return self.host.wall_ms + 1000 * self.lag_s, self.host.mono_us + MB * self.lag_s

    def start(self, wall_ms):
        published = self.host.published if self.starts else 0
        self.starts += 1
        self.host = Host(
            *self.applications,
            cache_max_bytes=self.cache_bytes,
            seed=named(f"start {self.starts}"),
            wall_ms=wall_ms,
            mono_us=30 * MB,
        )
        self.host.published = published
        return self.disk.start(self.host.node)[1]

    def crash(self, down_s=1):
        """Returns what the next start has found wrong."""
        self.disk.crash()
        return self.start(self.host.wall_ms + 1000 * down_s)

    def reboot(self, down_s=1):
        self.disk.stop()
        return self.start(self.host.wall_ms + 1000 * down_s)

    def publish(self, count=1, cluster="chat", **fields):
        """Returns the IDs, once a step has saved them."""
        ids = self.host.publish(cluster, count, **fields)
        self.disk.step()
        return ids

    def wait(self, seconds):
        self.host.pass_time(max(seconds - 300, 0))
        self.host.advance(min(seconds, 300))
        self.disk.step()

    def held(self):
        records = (each for chunk in export(self.host.node) for each in unpack(chunk))
        return [codec.decode(each.datagram)["packet_id"] for each in records]

    def reach_s(self):
        """The age of the oldest visit after which a program gets no notice."""
        reach_s = Walker(self.host).request().reach_s
        return self.host.wall_ms // 1000 - reach_s

    def purge(self, cluster, age_s=0):
        return self.disk.file.purge(FORGETTING.pack(named(cluster), b"", False, age_s, 0, 0))

    def ask(self, packet_id):
        """The response to an outbox: "has", "lacks" or "silent"."""
        peer = self.host.connect(Peer("198.51.100.9"))
        self.host.advance(1.1)  # the node ignores a repeated question for a second
        digits = packet_id.hex()
        buckets = [bytes(20) if f"{digit:x}" == digits[11] else None for digit in range(16)]
        question = peer.sync(summaries.encode(digits[:11], bytes(20), buckets))
        responses = only(self.host.send(peer, question), codec.SYNC)
        if not responses:
            return "silent"
        return "has" if len(responses[0].frame["message"]) > 1 + 6 + 20 else "lacks"

    def accepts(self, packet_id, cluster="chat"):
        """Whether a copy counts as a new packet."""
        peer = self.host.prove(Peer("198.51.100.10"))
        before = self.host.count("cache_inserted")
        copy = peer.publish(bytes(1000), cluster_id=named(cluster), packet_id=packet_id)
        self.host.send(peer, copy)
        return self.host.count("cache_inserted") > before


@pytest.fixture
def space(monkeypatch):
    """A disk with `space.total` bytes, of which only the files of the cache use any."""
    space = SimpleNamespace(total=1000 * MB)

    def disk_usage(folder):
        used = sum(each.stat().st_size for each in Path(folder).iterdir())
        return SimpleNamespace(free=space.total - used)

    monkeypatch.setattr(shutil, "disk_usage", disk_usage)
    return space


@pytest.mark.parametrize("end", [Server.reboot, Server.crash])
def test_every_saved_packet_survives_in_order(end):
    server = Server(CHAT, GAME)
    ids = {name: [] for name in ("chat", "game", "unnamed")}
    for _ in range(3):
        for name, held in ids.items():
            held += server.publish(10, name)
        assert end(server) == ""

    assert {name: server.host.held(name) for name in ids} == ids


def test_a_packet_is_confirmed_only_once_a_crash_would_keep_it():
    server = Server()
    assert server.ask(named("0")) == "lacks"
    (packet_id,) = server.host.publish("chat", 1)
    assert server.ask(packet_id) == "silent"

    server.disk.step()

    assert server.ask(packet_id) == "has"
    server.crash()
    assert server.held() == [packet_id]
    assert server.ask(packet_id) == "has"


def test_a_stalled_disk_gets_no_confirmation_even_after_the_packet_is_evicted():
    server = Server()
    (packet_id,) = server.host.publish("chat", 1)
    server.host.advance(100)
    assert server.ask(packet_id) == "silent"

    server.host.publish("chat", 400)
    assert packet_id not in server.held()
    assert server.ask(packet_id) == "silent"

    server.disk.step()
    assert server.ask(packet_id) == "has"
    server.crash()
    assert server.host.node.gauges()["cache_reach_s"] < 200


def test_a_node_without_a_file_confirms_from_memory():
    server = Server()
    server.host = Host()
    assert server.ask(*server.host.publish("chat", 1)) == "has"


def test_a_packet_is_still_confirmed_after_days():
    server = Server()
    (packet_id,) = server.publish()
    server.reboot(3 * DAY_S)
    assert server.ask(packet_id) == "has"


def test_packets_age_while_the_machine_is_off():
    server = Server()
    old = server.publish()
    server.wait(2 * DAY_S)
    new = server.publish()
    server.publish(ttl=60_000)

    server.reboot(4 * DAY_S)
    assert server.held() == old + new
    server.reboot(2 * DAY_S)
    assert server.held() == new
    server.wait(DAY_S + 300)
    server.wait(300)
    assert server.held() == []


def test_a_clock_that_is_behind_at_the_start_loses_nothing_and_renews_nothing():
    server = Server()
    ids = server.publish(ttl=600_000)

    server.reboot(-400 * DAY_S)

    assert server.held() == ids
    server.wait(700)
    assert server.held() == []


def test_a_clock_that_is_behind_at_the_start_brings_back_no_expired_packet():
    server = Server()
    server.publish(ttl=60_000)
    server.wait(HOUR_S)

    server.reboot(-DAY_S)

    assert server.held() == []


def test_a_slow_start_with_a_clock_that_is_behind_makes_no_spare_packet_current():
    """The core counts from its creation, and the file's clocks are read later."""
    server = Server()
    ids = server.publish()
    server.reboot(2 * DAY_S)
    server.disk.step()
    server.disk.stop()
    server.lag_s = 3

    server.start(server.host.wall_ms - DAY_S * 1000)

    (record,) = unpack(*export(server.host.node))
    assert server.held() == ids
    assert record.expires_s <= server.host.mono_us // MB


def test_a_step_of_the_clock_while_the_node_runs_ages_no_packet():
    server = Server()
    ids = server.publish()
    server.host.wall_ms += 30 * DAY_S * 1000
    server.disk.step()

    server.crash()

    assert server.held() == ids


@pytest.mark.parametrize(
    ("fields", "lifetime_s"), [({"ttl": 60_000}, 60), ({}, 7 * DAY_S)], ids=["ttl", "week"]
)
def test_a_packet_leaves_the_disk_within_a_day_of_its_end(fields, lifetime_s):
    server = Server()
    server.publish(usr2=b"the secret", **fields)
    server.wait(lifetime_s - 30)
    assert b"the secret" in server.path.read_bytes()

    server.wait(400)
    server.wait(DAY_S - 400)

    assert b"the secret" not in server.path.read_bytes()


def test_a_purge_reaches_the_disk_and_copies_are_refused_after_restarts():
    server = Server()
    (purged,) = server.host.publish("chat", 1, usr2=b"the secret")
    kept = server.publish(cluster="game")

    assert server.purge("chat") == 1
    server.disk.step()

    assert b"the secret" not in server.path.read_bytes()
    for _ in range(2):
        server.reboot(DAY_S)
        server.disk.step()
    assert server.held() == kept
    assert not server.accepts(purged)


def test_a_crash_right_after_a_purge_brings_back_nothing_and_loses_nothing():
    server = Server()
    server.publish()
    server.wait(2 * HOUR_S)
    young = server.publish()
    server.purge("chat", age_s=HOUR_S)

    server.crash(DAY_S)

    assert server.held() == young


def test_a_purge_during_a_rewrite_survives_a_crash_and_gets_its_own_rewrite(monkeypatch):
    monkeypatch.setattr(cache_rewrite, "STEP_BYTES", 4 * cache_export.COMMAND_BYTES)
    server = Server(cache_bytes=2 * MB)
    server.publish(usr2=b"the secret")
    kept = server.publish(400, "game")
    server.reboot()
    server.disk.step()
    assert server.path.with_suffix(".cache.new").exists()

    server.purge("chat")
    kept += server.publish(cluster="game")
    server.crash()

    assert server.held() == kept
    for _ in range(3):
        server.disk.step()
    assert b"the secret" not in server.path.read_bytes()


def test_a_full_cache_keeps_its_packets_and_evicted_ids_in_a_bounded_file():
    server = Server()
    ids, sizes = [], []
    for _ in range(60):
        ids += server.publish(40)
        sizes.append(server.path.stat().st_size)
    held = server.held()
    server.host.advance(5)
    summary = server.host.node.gauges()["summary"]

    server.reboot()
    server.host.advance(5)

    assert max(sizes) < 2 * server.cache_bytes
    assert server.held() == held
    assert server.host.node.gauges()["summary"] == summary
    assert not server.accepts(ids[-1000])


def test_a_restarted_node_forgets_ids_in_the_same_order_as_one_that_kept_running():
    restarted, running = Server(), Server()
    for number in range(60):
        if number == 45:
            restarted.reboot(0)
        for server in (restarted, running):
            server.publish(40)

    for server in (restarted, running):
        server.host.advance(5)

    assert restarted.host.node.gauges()["summary"] == running.host.node.gauges()["summary"]


def test_a_flood_that_outruns_the_disk_costs_no_other_packet_and_repeats_none(monkeypatch):
    monkeypatch.setattr(cache_file, "APPEND_BYTES", cache_file.COMMAND_BYTES)
    server = Server(CHAT)
    chat = server.host.publish("chat", 5)
    for _ in range(5):
        server.publish(300, "flood")
    for _ in range(10):
        server.disk.step()
    held = server.held()

    server.crash()

    assert server.host.held("chat") == chat
    assert server.held() == held


def test_a_removed_reservation_hides_no_new_packet_from_the_file():
    server = Server(CHAT)
    ids = server.publish(3) + server.host.publish("unnamed", 3)
    server.host.configure()
    server.disk.step()

    server.crash()

    assert sorted(server.held()) == sorted(ids)


def test_a_smaller_cache_keeps_the_newest_packets():
    server = Server(cache_bytes=3 * MB)
    ids = [each for _ in range(20) for each in server.publish(100)]
    server.cache_bytes = server.disk.cache_bytes = 100_000

    assert server.reboot() == ""

    assert server.held() == ids[-server.host.cached() :]
    assert server.host.cached() > 70


def test_damage_costs_only_the_chunks_that_it_hits():
    server = Server(cache_bytes=2 * MB)
    ids = [each for _ in range(400) for each in server.publish()]
    server.disk.stop()
    sound = server.path.read_bytes()
    dice = random.Random(1)
    for size in (1, 1, 4096, 4096, 300_000):
        at = dice.randrange(chunk_file.START, len(sound) - size)
        server.path.write_bytes(sound[:at] + dice.randbytes(size) + sound[at + size :])

        assert "damaged bytes" in server.crash()

        assert set(server.held()) < set(ids)
        assert len(server.held()) >= len(ids) - size // 1000 - 2


@pytest.mark.parametrize("end", [Disk.stop, Disk.crash])
@pytest.mark.parametrize(("at", "size"), [(0, 1), (chunk_file.START - 1, 1), (0, 4096)])
def test_damage_to_the_start_costs_only_the_chunks_that_it_hits(end, at, size):
    server = Server()
    ids = [each for _ in range(10) for each in server.publish()]
    end(server.disk)
    data = bytearray(server.path.read_bytes())
    data[at : at + size] = bytes(byte ^ 0xFF for byte in data[at : at + size])
    server.path.write_bytes(data)

    server.crash()
    server.disk.step()

    assert server.held() == ids[4 if size > 1 else 0 :]
    assert server.path.read_bytes().startswith(chunk_file.MAGIC)


@pytest.mark.parametrize("rest", [b"", bytes(9000), b"garbage" * 99], ids=["cut", "zeros", "other"])
def test_an_unfinished_last_write_is_no_loss_and_the_file_goes_on(aged, rest):
    ids = aged.held() + aged.publish(3)
    aged.publish(usr2=b"unconfirmed")
    aged.path.write_bytes(aged.path.read_bytes().partition(b"unconfirmed")[0] + rest)

    assert aged.crash() == ""
    assert aged.reach_s() >= 2 * DAY_S

    ids += aged.publish()
    assert aged.crash() == ""
    assert aged.held() == ids


@pytest.mark.parametrize("end", [Disk.stop, Disk.crash])
def test_a_lost_end_that_was_synced_is_a_loss(aged, end):
    aged.publish(usr2=b"confirmed")
    aged.wait(5)
    end(aged.disk)
    aged.path.write_bytes(aged.path.read_bytes().partition(b"confirmed")[0])

    assert f"{aged.path} has" in aged.crash()
    assert aged.reach_s() < 5
    aged.crash()  # before any rewrite
    assert aged.reach_s() < 10


def test_a_rewrite_repairs_damage_from_memory(aged):
    ids = aged.held() + aged.publish(usr2=b"the victim") + aged.publish()
    aged.path.write_bytes(aged.path.read_bytes().replace(b"the victim", b"the damage"))

    aged.wait(DAY_S)

    assert aged.crash() == ""
    assert aged.held() == ids


def test_a_rewrite_takes_no_memory_for_a_copy_of_the_packets():
    server = Server(cache_bytes=3 * MB)
    server.publish(2000)
    server.crash()
    inode = server.path.stat().st_ino

    tracemalloc.start()
    server.disk.step()
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert server.path.stat().st_ino != inode
    assert peak_bytes < MB < server.path.stat().st_size / 2


def test_a_flood_cannot_keep_a_rewrite_from_ending_nor_cost_a_confirmed_packet(monkeypatch):
    monkeypatch.setattr(cache_rewrite, "STEP_BYTES", cache_export.COMMAND_BYTES)
    server = Server(CHAT)
    chat = server.publish(3)
    server.publish(300, "flood")
    server.reboot()
    inode = server.path.stat().st_ino

    for _ in range(30):
        chat += server.host.publish("chat", 1)
        server.publish(100, "flood")
        if server.path.stat().st_ino != inode:
            break

    assert server.path.stat().st_ino != inode
    assert server.crash() == ""
    assert server.host.held("chat") == chat


def test_a_reservation_that_a_reload_adds_during_a_rewrite_costs_no_packet(monkeypatch):
    monkeypatch.setattr(cache_rewrite, "STEP_BYTES", cache_export.COMMAND_BYTES)
    server = Server(cache_bytes=2 * MB)
    ids = server.publish(70) + server.publish(70, "unnamed")
    server.reboot()
    server.disk.step()

    server.applications = (CHAT,)
    server.host.configure(CHAT)
    for _ in range(10):
        server.disk.step()

    server.crash()
    assert sorted(server.held()) == sorted(ids)


def test_zeros_after_the_last_chunk_cost_nothing():
    server = Server()
    ids = server.publish(3)
    server.path.write_bytes(server.path.read_bytes() + bytes(4096))
    server.crash()
    assert server.held() == ids


@pytest.mark.parametrize(
    "make",
    [
        lambda path: path.write_bytes(b""),
        lambda path: path.write_bytes(b"srpnode-cache-file\x02" + bytes(100)),
        lambda path: path.write_bytes(random.Random(1).randbytes(5000)),
        lambda path: path.symlink_to("/dev/zero"),
        os.mkfifo,
    ],
    ids=["empty", "newer", "random", "link", "pipe"],
)
def test_a_foreign_file_is_replaced(make):
    server = Server()
    server.path.unlink()
    make(server.path)

    assert "is replaced" in server.crash()

    ids = server.publish()
    server.crash()
    assert server.held() == ids


@pytest.mark.parametrize(
    ("kind", "lag_s"),
    [(chunk_file.PURGE, 0), (chunk_file.RECORDS, 0), (chunk_file.RECORDS, 2**31 + 9), (b"?", 0)],
)
def test_a_chunk_with_a_sound_checksum_and_wrong_contents_is_skipped(kind, lag_s):
    server = Server()
    ids = server.publish()
    server.disk.stop()
    wall_ms, mono_us = server.read_time()
    with closing(ChunkFile.open(str(server.path))) as file:
        list(file.read())
        file.append([Chunk(kind, Clocks(wall_ms // 1000, mono_us // MB + lag_s), b"nonsense")])
        file.append([Chunk(chunk_file.END, Clocks(wall_ms // 1000, mono_us // MB), b"")])
    server.crash()
    ids += server.publish()

    server.crash()

    assert server.held() == ids


def test_a_file_that_the_operator_deletes_is_written_again():
    server = Server()
    ids = server.publish(3)
    server.path.unlink()
    server.disk.step()
    server.crash()
    assert server.held() == ids


def test_a_full_disk_keeps_the_file_and_the_node_confirms_from_memory_until_there_is_room(space):
    server = Server()
    ids = server.publish()
    space.total = 0
    server.reboot()
    ids += server.publish()
    assert "less than 16 MB" in server.disk.file.explain_unsaved().reason
    assert server.ask(ids[-1]) == "has"
    assert ids[0] in server.path.read_bytes()

    space.total = 1000 * MB
    server.wait(5)

    assert not server.disk.file.explain_unsaved()
    assert server.ask(*server.host.publish("chat", 1)) == "silent"
    server.crash()
    assert server.held() == ids


def test_a_reboot_after_days_with_a_full_disk_keeps_the_packets_and_the_reach(aged, space):
    ids = aged.held()
    space.total = 0
    aged.wait(DAY_S)
    aged.wait(DAY_S)

    assert aged.reboot() == ""

    assert aged.held() == ids
    assert aged.reach_s() >= 4 * DAY_S


def downgrade(server):
    """Stops the server, and leaves its file as 0.19.0 would: without a seal."""
    server.disk.stop()
    data = server.path.read_bytes()
    start = chunk_file.START
    server.path.write_bytes(data[:start] + data[start + chunk_file.SEAL_BYTES :])


def test_an_upgrade_on_a_full_disk_confirms_from_memory_and_tells_only_of_a_real_loss(aged, space):
    ids = aged.held()
    downgrade(aged)
    space.total = 0
    assert aged.crash() == ""
    aged.wait(HOUR_S)
    assert aged.reboot() == ""

    assert aged.ask(*aged.publish()) == "has"

    for _ in range(2):
        assert "some may be lost" in aged.crash()
        aged.wait(5)
    assert aged.held() == ids


@pytest.mark.parametrize("spare_bytes", [50_000, 300_000], ids=["appends", "one copy"])
def test_an_upgrade_without_room_for_a_second_copy_saves_new_packets(space, spare_bytes):
    server = Server()
    ids = server.publish(200)
    downgrade(server)
    space.total = 0
    server.crash()
    ids += server.publish()

    space.total = cache_file.RESERVE_BYTES + server.path.stat().st_size + spare_bytes
    server.wait(cache_file.REWRITE_RETRY_S)
    ids += server.publish()

    assert not server.disk.file.explain_unsaved()
    assert server.crash() == ""
    assert server.held() == ids


def fail(*_):
    raise OSError(errno.EIO, os.strerror(errno.EIO))


def test_a_failed_write_is_not_confirmed_but_repeated_and_leaves_no_damage(monkeypatch):
    server = Server()
    with monkeypatch.context() as patch:
        patch.setattr(os, "fdatasync", fail)
        ids = server.publish(3)
        server.wait(HOUR_S)
    assert server.disk.file.explain_unsaved() == ("Input/output error", True)
    assert server.ask(ids[0]) == "silent"
    server.wait(5)

    assert server.ask(ids[0]) == "has"
    assert server.crash() == ""
    assert server.held() == ids


def test_a_purge_on_a_read_only_disk_confirms_nothing_and_is_made_up_for(monkeypatch):
    server = Server()
    server.publish(usr2=b"the secret")
    with monkeypatch.context() as patch:
        for call in ("pwrite", "unlink", "ftruncate"):
            patch.setattr(os, call, fail)
        server.purge("chat")
        kept = server.publish()
        server.wait(HOUR_S)
        assert server.ask(*kept) == "silent"

    server.wait(HOUR_S)

    assert b"the secret" not in server.path.read_bytes()
    assert server.crash() == ""
    assert server.held() == kept


@pytest.mark.parametrize("restart", [lambda _: None, Server.reboot], ids=["running", "restarted"])
def test_a_full_disk_keeps_purged_packets_for_half_an_hour_at_most(space, restart):
    server = Server()
    server.publish()
    kept = server.publish(cluster="game")
    space.total = 0
    server.purge("chat")
    restart(server)
    server.disk.step()
    assert server.held() == kept
    assert server.path.exists()

    server.wait(cache_file.PURGED_S)

    assert not server.path.exists()
    assert server.ask(*server.publish()) == "has"


def test_a_file_that_takes_no_write_goes_after_a_week(space):
    server = Server()
    server.publish()
    space.total = 0
    server.wait(7 * DAY_S - 10)
    assert server.path.exists()
    server.wait(20)
    assert not server.path.exists()


@pytest.mark.parametrize("number", range(4))
def test_one_read_error_at_the_start_costs_nothing(aged, monkeypatch, number):
    def pread(*arguments, real=os.pread):
        calls.append(arguments)
        return fail() if len(calls) == number + 1 else real(*arguments)

    calls = []
    ids = aged.held() + aged.publish(200)
    monkeypatch.setattr(os, "pread", pread)

    assert aged.reboot() == ""

    assert len(calls) > number
    assert aged.held() == ids


@pytest.mark.parametrize(("bad_offset", "answer"), [(0, "silent"), (20_000, "has")])
def test_what_one_start_cannot_read_is_left_for_the_next(aged, monkeypatch, bad_offset, answer):
    def pread(fd, size, offset, real=os.pread):
        return fail() if offset <= bad_offset < offset + size else real(fd, size, offset)

    ids = aged.held() + [each for _ in range(30) for each in aged.publish()]
    with monkeypatch.context() as patch:
        patch.setattr(os, "pread", pread)
        assert f"{aged.path} cannot be read" in aged.reboot()
    assert len(aged.held()) < len(ids)
    assert aged.reach_s() < 5
    (new,) = aged.publish()
    aged.wait(2 * DAY_S)
    assert aged.ask(new) == answer

    aged.reboot()

    assert aged.held() == ids + [new] * (answer == "has")


def test_a_disk_without_room_for_a_second_copy_still_gets_the_cache(space):
    server = Server()
    space.total = cache_file.RESERVE_BYTES + 500_000
    server.publish(300)
    for _ in range(20):
        server.publish(40)
    server.disk.step()
    held, saved = server.held(), server.path.read_bytes()

    server.disk.step()
    server.disk.step()

    assert server.path.read_bytes() == saved
    server.crash()
    assert server.held() == held


def test_the_file_only_stops_growing_before_history_runs_short_of_space(space):
    server = Server(Application("chat", history="7d"))
    server.disk.file.yields_to_history = True
    ids = server.publish(10)

    space.total = 100 * MB
    server.publish()
    server.wait(DAY_S)

    assert "less than 320 MB" in server.disk.file.explain_unsaved().reason
    server.crash()
    assert server.held() == ids


def test_the_reach_survives_rewrites_and_restarts():
    server = Server()
    server.publish(200)
    server.wait(DAY_S)
    server.publish(200)
    assert server.host.node.gauges()["cache_reach_s"] == DAY_S

    server.crash(HOUR_S)
    server.disk.step()
    server.reboot(HOUR_S)

    assert server.host.count("cache_inserted") == server.host.cached()
    assert server.host.node.gauges()["cache_reach_s"] == DAY_S + 2 * HOUR_S


@pytest.fixture
def aged():
    """A server whose room has a packet of two days ago."""
    server = Server()
    server.publish(cluster="cluster", subcluster_id=SUB)
    server.wait(2 * DAY_S)
    return server


def damage_the_file(server, *_):
    server.publish(usr2=b"the victim")
    server.publish()
    server.disk.stop()
    server.path.write_bytes(server.path.read_bytes().replace(b"the victim", b"the damage"))


def fill_the_disk(server, space, _):
    space.total = 0
    server.publish()
    server.disk.stop()
    space.total = 1000 * MB


def interrupt_the_catching_up(server, space, monkeypatch):
    space.total = 0
    server.publish(200)
    space.total = 1000 * MB
    with monkeypatch.context() as patch:
        patch.setattr(cache_file, "APPEND_BYTES", cache_export.COMMAND_BYTES)
        server.host.advance(5)
        server.disk.file.save()


@pytest.mark.parametrize("lose", [damage_the_file, fill_the_disk, interrupt_the_catching_up])
def test_lost_packets_end_the_reach_also_of_a_room_with_older_ones(aged, space, monkeypatch, lose):
    lose(aged, space, monkeypatch)

    assert "some may be lost" in aged.crash()
    assert aged.reach_s() < 5

    aged.disk.step()
    assert aged.reboot(HOUR_S) == ""
    assert aged.reach_s() == pytest.approx(HOUR_S, abs=5)


def test_a_crash_after_the_file_has_caught_up_keeps_the_reach(aged, space):
    space.total = 0
    aged.publish()
    space.total = 1000 * MB
    aged.wait(5)

    assert not aged.disk.file.explain_unsaved()
    assert aged.crash() == ""
    assert aged.reach_s() >= 2 * DAY_S


@pytest.mark.parametrize("ahead_s", [7 * HOUR_S, 3 * DAY_S, 400 * DAY_S])
def test_a_clock_that_was_ahead_at_the_start_ends_the_reach_once_it_is_set_back(aged, ahead_s):
    aged.reboot(ahead_s)

    aged.host.wall_ms -= 1000 * ahead_s
    aged.host.advance(1)
    aged.disk.step()

    assert aged.reach_s() < 5
    aged.crash(HOUR_S)
    assert aged.reach_s() == pytest.approx(HOUR_S, abs=5)


def test_a_clock_that_is_right_again_only_at_the_next_start_ends_the_reach_too(aged):
    aged.reboot(3 * DAY_S)
    aged.disk.step()

    aged.reboot(-3 * DAY_S)

    assert aged.reach_s() < 5


@pytest.mark.parametrize("step_s", [-5 * HOUR_S, 3 * DAY_S])
def test_a_clock_that_is_set_ahead_or_a_few_hours_back_keeps_the_reach(aged, step_s):
    aged.host.wall_ms += 1000 * step_s
    aged.disk.step()

    assert aged.reach_s() >= 2 * DAY_S


def test_a_stalled_disk_is_reported(monkeypatch):
    def stall(_):
        server.host.advance(19)
        reasons.append(server.disk.file.explain_unsaved())

    server, reasons = Server(), []
    monkeypatch.setattr(os, "fdatasync", stall)

    server.publish()

    assert reasons == [("the disk is stalled or too slow", True)]
    assert not server.disk.file.explain_unsaved()
