"""A room's reach ends at its own last loss, also after restarts and steps of the clock."""

import pytest

from srpnode.core import node
from srpnode.daemon.state.cache_records import FORGETTING, CacheRecord
from tests.core.walker import FIRST_VISIT, INCOMPLETE, Walker, tags
from tests.support.core.applications import Host
from tests.support.core.disk import Disk
from tests.support.core.world import CLUSTER, START_MS, SUB, Peer, named

HOUR, DAY = 3_600, 86_400
NOISY, EMPTY = named("noisy"), named("empty")


class Server:
    """Each start is a new boot, with other secret keys."""

    def __init__(self):
        self.disk = Disk(lambda: (self.host.wall_ms, self.host.mono_us), 300_000)
        self.starts = 0
        self.start(START_MS)
        self.wait(DAY)

    def start(self, wall_ms):
        self.starts += 1
        self.host = Host(seed=named(f"start {self.starts}"), wall_ms=wall_ms, mono_us=30_000_000)
        self.host.published = 10_000 * self.starts
        self.disk.start(self.host.node)

    def restart(self, end=Disk.stop, down_s=60):
        end(self.disk)
        self.start(self.host.wall_ms + 1000 * down_s)

    def publish(self, count=1, room=SUB, **fields):
        self.host.publisher = Peer(f"198.51.{room[0]}.200", cluster=None)
        ids = self.host.publish("cluster", count, subcluster_id=room, **fields)
        self.disk.step()
        return ids

    def wait(self, seconds):
        self.host.answers.clear()  # they would be due before the jump
        self.host.pass_time(seconds - min(seconds, 300))
        self.host.advance(min(seconds, 300))
        self.disk.step()

    def set_clock(self, step_s):
        self.host.wall_ms += 1000 * step_s
        self.disk.step()

    @property
    def now_s(self):
        return self.host.wall_ms // 1000

    def has_notice(self, visit_s, room=SUB):
        """For a member that was last here at this time, or with None for a newcomer."""
        walker = Walker(self.host, subcluster=room)
        if visit_s is None:
            return walker.request(flags=FIRST_VISIT).reach_s == INCOMPLETE
        return visit_s < walker.request(visit_s).reach_s


def keep_running(server):
    server.wait(60)


def crash(server):
    server.restart(Disk.crash)


def reboot_after_a_rewrite(server):
    for _ in range(2):
        server.restart()
        server.wait(60)


MISHAPS = [keep_running, crash, reboot_after_a_rewrite]


@pytest.mark.parametrize("mishap", MISHAPS)
def test_only_the_room_that_has_lost_packets_gets_the_notice(mishap):
    server = Server()
    visit_s = server.now_s
    server.wait(DAY)
    server.publish()
    server.wait(DAY)
    server.publish(400, NOISY)
    server.wait(HOUR)
    later_s = server.now_s

    mishap(server)

    assert [server.has_notice(at, NOISY) for at in (None, visit_s, later_s)] == [True, True, False]
    assert not any(server.has_notice(at, room) for at in (None, visit_s) for room in (SUB, EMPTY))


@pytest.mark.parametrize("mishap", MISHAPS)
@pytest.mark.parametrize("is_off", [False, True], ids=["running", "off"])
def test_the_end_of_the_week_is_a_loss_only_for_members_that_lack_the_packet(mishap, is_off):
    server = Server()
    before_s = server.now_s
    server.publish()
    server.wait(60)
    after_s = server.now_s
    if is_off:
        server.restart(down_s=9 * DAY)
    for _ in range(0 if is_off else 3):
        server.wait(3 * DAY)

    mishap(server)

    assert [server.has_notice(at) for at in (before_s, after_s, None)] == [True, False, False]
    assert not server.has_notice(before_s, EMPTY)


@pytest.mark.parametrize("mishap", MISHAPS)
@pytest.mark.parametrize("ttl_s", [60, DAY])
def test_the_end_of_an_own_ttl_is_no_loss(mishap, ttl_s):
    server = Server()
    visit_s = server.now_s
    server.publish(ttl=1000 * ttl_s)
    server.wait(ttl_s + 300)
    server.wait(300)

    mishap(server)

    assert (server.has_notice(visit_s), server.has_notice(None)) == (False, False)


@pytest.mark.parametrize("mishap", MISHAPS)
def test_an_evicted_packet_with_a_ttl_is_missed_until_its_deadline(mishap):
    server = Server()
    visit_s = server.now_s
    server.publish(400, ttl=1000 * HOUR)

    mishap(server)

    assert server.has_notice(visit_s)
    server.wait(HOUR)
    assert not server.has_notice(visit_s)


def test_a_purge_is_no_loss():
    server = Server()
    visit_s = server.now_s
    server.publish()

    assert server.disk.file.purge(FORGETTING.pack(CLUSTER, SUB, True, 0, 0, 0)) == 1

    assert not server.has_notice(visit_s)


def test_after_a_file_without_the_table_each_room_reaches_to_the_last_eviction():
    server = Server()
    times_s = [server.now_s - age_s for age_s in (20 * DAY, 2 * DAY, 2**29)]
    saved = CacheRecord(0, b"".join(each.to_bytes(4) for each in times_s))

    server.host.node.run_command(node.IMPORT_CACHE, bytearray(saved.pack()))

    assert server.has_notice(server.now_s - 3 * DAY)
    assert not server.has_notice(server.now_s - DAY)


# --- a machine without a clock battery


@pytest.mark.parametrize("mishap", MISHAPS)
@pytest.mark.parametrize("behind_s", [0, START_MS // 1000], ids=["its old time", "1970"])
def test_the_correction_of_the_clock_ends_only_the_ttls_that_have_passed(mishap, behind_s):
    server = Server()
    server.publish(ttl=600_000)
    server.publish(ttl=7000 * HOUR)
    until_noon = server.publish(ttl=12_000 * HOUR)
    lasting = server.publish()
    server.restart(down_s=-behind_s)
    server.wait(5)
    new = server.publish(ttl=600_000)

    server.set_clock(behind_s + 10 * HOUR)
    assert Walker(server.host).walk() == tags(until_noon + lasting + new)
    mishap(server)

    assert Walker(server.host).walk() == tags(until_noon + lasting + new)
    server.wait(2 * HOUR)
    assert Walker(server.host).walk() == tags(lasting)


@pytest.mark.parametrize("mishap", MISHAPS)
def test_a_boot_in_1970_causes_no_notice_once_the_clock_is_corrected(mishap):
    server = Server()
    server.publish()
    server.publish(400, NOISY)
    server.wait(HOUR)
    visit_s = server.now_s
    for _ in range(3):
        server.wait(3 * DAY)
    server.publish()
    behind_s = server.now_s - 30
    server.restart(down_s=-behind_s)
    server.wait(20)

    server.set_clock(behind_s + 60)
    mishap(server)

    assert not any(server.has_notice(at, room) for at in (None, visit_s) for room in (SUB, NOISY))
    assert server.host.node.gauges()["cache_reach_s"] == 7 * DAY


def test_a_boot_in_1970_does_not_renew_an_old_loss():
    server = Server()
    server.host.node.run_command(node.NOTE_LOSS, bytearray())
    for _ in range(3):
        server.wait(3 * DAY)
    behind_s = server.now_s - 30
    server.restart(down_s=-behind_s)

    server.set_clock(behind_s)

    assert not server.has_notice(None)


@pytest.mark.parametrize("end", [Disk.stop, Disk.crash])
def test_boots_in_1970_without_a_correction_cost_no_packet(end):
    server = Server()
    ids = server.publish()
    right_s = server.now_s
    for _ in range(2):
        server.restart(end, down_s=30 - server.now_s)
        server.wait(DAY)
        ids += server.publish()

    server.restart(end, down_s=right_s + 3 * DAY - server.now_s)

    assert Walker(server.host).walk() == tags(ids)


def test_after_a_week_the_file_follows_a_clock_that_has_stayed_behind():
    server = Server()
    server.restart(down_s=-100 * DAY)
    for _ in range(3):
        server.wait(3 * DAY)
    server.publish(ttl=600_000)

    server.restart(down_s=HOUR)

    assert Walker(server.host).walk() == []


@pytest.mark.parametrize("mishap", MISHAPS)
@pytest.mark.parametrize("is_off", [False, True], ids=["running", "off"])
def test_after_a_clock_that_was_ahead_a_first_visit_is_told_only_of_real_losses(mishap, is_off):
    server = Server()
    server.publish(room=NOISY)
    server.wait(5 * DAY)
    visit_s = server.now_s
    server.publish()
    server.restart(down_s=3 * DAY)  # in truth at once, so one week ends two days early
    server.wait(60)

    if is_off:
        server.restart(down_s=-3 * DAY)
    else:
        server.set_clock(-3 * DAY)
    mishap(server)

    assert [server.has_notice(None, room) for room in (NOISY, SUB, EMPTY)] == [True, False, False]
    assert server.has_notice(visit_s)


def test_no_step_of_the_clock_costs_a_restored_packet_without_a_ttl():
    server = Server()
    ids = server.publish()
    server.restart()

    server.set_clock(400 * DAY)
    server.restart()

    assert Walker(server.host).walk() == tags(ids)
