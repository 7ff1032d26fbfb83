"""A World whose node has an archive, as a real server does.

A sound disk takes no time: a request finds all earlier packets committed, and `send` returns the
archive's response. A test makes the disk slow or bad with `disk_state`.
"""

from dataclasses import replace
from pathlib import Path

from srpnode.config.applications import cache_retention_s, cluster_id
from srpnode.core import codec, node
from srpnode.daemon.node.applications import pack_settings
from srpnode.net.stepper import Stepper
from tests.support.core import inside
from tests.support.core.disk import Disk
from tests.support.core.walker import Walker
from tests.support.core.world import MAIN, START_US, SUB, Peer, Sent, World, named

SOUND, STALLED, READ_ONLY = "sound", "stalled", "read-only"
HOUR_S, DAY_S, WEEK_S = 3600, 86_400, 604_800
SWEEP_S = 200  # the cache has then found its expired packets, and silent peers are gone
BATCH_PACKETS = 32  # in one commit, at most
IDLE_US = 60_000_000  # between the commits of a node that nobody asks
WAKES_MAX = 3  # in a row, for one request
NEVER_US = 2**62


class ArchivedWorld(World):
    """Further `settings` are those of the core.

    applications   rows of [[application]], for the core and the archive
    on_disk        the archive has files in a temporary folder, and so survives `restart`
    """

    def __init__(
        self, *applications, disk_bytes=100_000_000, retention_s=WEEK_S, on_disk=False, **settings
    ):
        super().__init__(**settings)
        self.disk_state = SOUND
        self.is_reading = True  # False: the thread that responds hangs
        self.disk = Disk(self._read_clocks, self.arguments, on_disk)
        self.applications = applications
        self.archive_settings = {"max_bytes": disk_bytes, "retention_s": retention_s}
        self._starts = 0
        self._start()

    @property
    def archive(self):
        return self.disk.archive

    @property
    def folder(self):
        return Path(self.disk._folder.name)

    def _read_clocks(self):
        return self.wall_ms, self.mono_us // 1000

    def _start(self):
        self._stepper = Stepper(self.node)
        self._unsaved, self._ticked_us = 0, self.mono_us
        self._written_us, self._answer_us = self.mono_us, NEVER_US
        self._is_woken = False
        self._starts += 1
        self.disk.start([self._stepper], frozenset())
        self.archive.wake_writer = self._wake
        self.configure(*self.applications)

    def _wake(self):
        self._is_woken = True

    # --- what the operator does ---

    def configure(self, *applications, **archive_settings):
        """A reload. `archive_settings` are fields of the archive's Settings."""
        self.applications = applications
        self.archive_settings |= archive_settings
        self.node.run_command(node.APPLICATIONS, bytearray(pack_settings(applications)))
        named_ones = {bytes.fromhex(cluster_id(each)): each for each in applications}
        retentions_s = {key: cache_retention_s(each) for key, each in named_ones.items()}
        self.archive.settings = replace(
            self.archive.settings,
            own_retention_s={key: seconds for key, seconds in retentions_s.items() if seconds},
            own_bytes={key: a.cache_bytes for key, a in named_ones.items() if a.cache_bytes},
            **self.archive_settings,
        )
        self.save()

    def restart(self, down_s=0, *, is_killed=False, is_reboot=False, clock_step_s=0, **settings):
        """Peers must prove their endpoints again. `settings` change those of the core.

        is_killed      the node saves nothing more, and loses what a bad disk has not taken
        is_reboot      the uptime begins again
        clock_step_s   the wall clock is off by this much more than before
        """
        if is_killed or self.disk_state == STALLED:
            self.disk.crash()
        else:
            self._spoil_disk()
            self.disk.stop()
        World.pass_time(self, down_s)
        self.wall_ms += round(1000 * clock_step_s)
        if is_reboot:
            self.mono_us = START_US
        self.arguments |= {"mono_us": self.mono_us, "wall_ms": self.wall_ms, **settings}
        self.arguments["seed"] = named(f"start {self._starts}")
        self.node = inside.HandDriven(**self.arguments)
        self.answers.clear()
        self.disk_state, self.is_reading = SOUND, True
        self._start()

    def purge(self, cluster, room=None, age_s=0):
        """Returns the number of packets, or None while the disk keeps the purge from ending."""
        counts = []
        self.save()
        for core in self.archive.cores:
            core.forget(cluster, room, age_s)
        self.archive.purge(cluster, room, age_s, counts.append)
        self.save()
        return counts[0] if counts else None

    def step_clock(self, seconds):
        """Sets the wall clock forward or back, as NTP does."""
        self.save()
        self.wall_ms += round(1000 * seconds)
        self.save()

    # --- the archive's two threads ---

    def _spoil_disk(self):
        if store := self.archive.store:
            store.db.execute(f"PRAGMA query_only = {int(self.disk_state == READ_ONLY)}")

    def save(self):
        """Lets the archive commit until it has nothing left to do, if its disk allows that."""
        self._unsaved, self._written_us, self._is_woken = 0, self.mono_us, False
        if self.disk_state == STALLED:
            return
        self._spoil_disk()
        for _ in range(10_000):
            if self.archive.write() > self.mono_us // 1000:
                return
        raise AssertionError("the archive never comes to rest")

    def _respond(self):
        if not self.is_reading:
            self._answer_us = NEVER_US
            return
        due_ms = self.archive.answer(self.archive.cores)
        for _ in range(WAKES_MAX):
            if not self._is_woken:
                break
            self.save()
            due_ms = self.archive.answer(self.archive.cores)
        self._answer_us = NEVER_US if due_ms is None else 1000 * due_ms

    # --- as in a World ---

    def pass_time(self, seconds):
        if self._unsaved:
            self.save()
        super().pass_time(seconds)

    def next_due_us(self):
        return min(super().next_due_us(), self._answer_us)

    def tick(self):
        self._ticked_us = self.mono_us
        if self.mono_us - self._written_us >= IDLE_US:
            self.save()
        return super().tick()

    def prove(self, peer):
        if self._ticked_us != self.mono_us:  # or else the node misses that a proof has lapsed
            self.tick()
        return super().prove(peer)

    def send(self, source: Peer, data, **options):
        kind = data[4] if len(data) > 4 else None
        is_behind = self._unsaved or self._written_us != self.mono_us
        if is_behind and kind in (codec.SYNC, codec.QUERY, codec.JOIN):
            self.save()
        sent = super().send(source, data, **options)
        self._unsaved += kind == codec.PUBLISH
        if self._unsaved == BATCH_PACKETS:
            self.save()
        return sent

    def take(self):
        sent = super().take()
        self._respond()
        output = self._stepper.take_output()
        late = [Sent(data, (host, port), self.address, MAIN) for _, host, port, data in output]
        return sent + self.deliver(late)

    def list_stored(self):
        """The IDs of the packets that a reader would get."""
        self.save()
        return [codec.decode(data)["packet_id"] for data in self.disk.list_packets()]


class Server(ArchivedWorld):
    """With a publisher, which tests may replace. Clusters are given by name."""

    def __init__(self, *applications, **settings):
        defaults = {"replicated_per_minute": 0, "cache_max_bytes": 300_000}
        super().__init__(*applications, **defaults | settings)
        self.publisher = Peer("198.51.100.200", cluster=None)
        self.published = 0

    @property
    def now_s(self):
        return self.wall_ms // 1000

    def publish(self, count=1, room=SUB, cluster="cluster", size=100, **fields):
        """Returns the IDs. `fields` are further arguments of codec.encode()."""
        ids = [named(str(self.published + n)) for n in range(count)]
        self.published += count
        self.publish_copies(ids, room, cluster, size, **fields)
        return ids

    def publish_copies(self, ids, room=SUB, cluster="cluster", size=100, **fields):
        self.prove(self.publisher)
        fields |= {"cluster_id": named(cluster), "subcluster_id": room}
        for each in ids:
            self.send(self.publisher, self.publisher.publish(bytes(size), packet_id=each, **fields))

    def wait(self, seconds):
        """Jumps over most of the time, so connected peers are gone afterwards."""
        self.pass_time(max(seconds - SWEEP_S, 0))
        self.advance(min(seconds, SWEEP_S))

    def read(self, room=SUB, cluster="cluster"):
        """The tags of all packets that a new reader finds in a room."""
        return Walker(self, subcluster=room, cluster=named(cluster)).walk()
