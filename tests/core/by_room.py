"""A node, and a reference peer that keeps to its rooms. Its cache responds as the real one does."""

from dataclasses import replace

from srpnode.config.schema import Application
from srpnode.core import codec
from srpnode.core.access_settings import AccessSettings
from tests.core.syncing import Reader
from tests.support.core.archived import ArchivedWorld
from tests.support.core.private import SHOP, Holder, configure, mint
from tests.support.core.shelf import Shelved
from tests.support.core.world import CLUSTER, KEEP_ALIVE, SUB, Peer, named, only
from tests.support.wire import summaries

OTHER = named("another room")
HOPS_MAX = 16
STEP_S = 0.25
PLAIN, CONFINED, MODULE = "plain", "confined", "module"
METERED = "metered"  # it keeps to its rooms, but requests no pages


class Device(Reader):
    """`cache` has the datagram of each packet ID.

    For a packet ID, `losses` counts the copies that will be lost, and `lost_summaries` the
    summaries.
    """

    def __init__(self, kind, address="198.51.100.1"):
        super().__init__(address, subcluster=SUB)
        self.kind = kind
        self.cache = {}
        self.losses = {}
        self.lost_summaries = {}
        self._summary_times = {}

    @property
    def ids(self):
        return list(self.cache)

    def pong(self, ping):
        fields = {"message": codec.decode(super().pong(ping))["message"]}
        if self.kind == CONFINED:
            proof = codec.decode(Holder(self.address, token=mint()).pong(ping))
            fields |= {"sig": proof["sig"], "usr1": proof["usr1"]}
        if self.kind in (METERED, MODULE):
            fields["usr4"] = b"\2"
        if self.kind == MODULE:
            fields["next_id"] = b"\1"
        return codec.encode(codec.PONG, **fields)

    def keep(self, name, count, **fields):
        """Caches packets that the node has not sent it."""
        texts = [f"{name} {number}".encode() for number in range(count)]
        self.cache |= {codec.sha256(text): self.publish(text, **fields) for text in texts}
        return [codec.sha256(text) for text in texts]

    def take(self, item):
        packet_id = item.frame["packet_id"]
        if self.losses.get(packet_id):
            self.losses[packet_id] -= 1
        else:
            self.cache.setdefault(packet_id, item.data)

    def reads(self, summary_id, prefix, now_us):
        """Whether a summary is neither lost, nor ignored because of a recent one with its ID."""
        for packet_id, count in self.lost_summaries.items():
            if count and packet_id.hex().startswith(prefix):
                self.lost_summaries[packet_id] -= 1
                return False
        if now_us < self._summary_times.get(summary_id, 0):
            return False
        self._summary_times[summary_id] = now_us + KEEP_ALIVE * 1_000_000
        return True

    def respond(self, prefix, buckets):
        """Returns its packets of the empty buckets, and its summaries of the others."""
        ids = [each for each in self.cache if each.hex().startswith(prefix)]
        if summaries.summarize(ids, prefix)[1] == buckets:
            return []
        packets = [self.cache[each] for each in ids if not buckets[digit(each, len(prefix))]]
        below = [f"{prefix}{number:x}" for number in range(16) if buckets[number]]
        return packets + [self.summary(ids, each) for each in below]


def digit(packet_id, place):
    return int(packet_id.hex()[place], 16)


class Scene:
    """One identity with `cached` packets of the room, and one of another. The device can start.

    `packets`, `asked` and `invited` have what the device has got in the last `run()`.
    """

    def __init__(self, kind=METERED, cached=20, **limits):
        self._limits = {"replicated_per_minute": 0, **limits}
        self._boot()
        self.publish("another room", 1, OTHER)
        self.ids = self.publish("cached", cached)
        self.device = Device(kind)
        self.world.advance(5)

    def _boot(self, shelf=None, **clocks):
        self.world = Shelved(shelf, checks_access=1, **self._limits, **clocks)
        shop = replace(SHOP, clusters=frozenset([CLUSTER]))
        configure(self.world, AccessSettings(issuers=(shop,)))
        self.writer = Peer("192.0.2.1", subcluster=SUB)

    def _commit(self):
        self.world.shelf.commit()

    def restart(self, keeps_cache):
        """The device has to start again too."""
        old = self.world
        old.shelf.commit()
        shelf = old.shelf if keeps_cache else None
        self._boot(shelf, mono_us=old.mono_us + 1_000_000, wall_ms=old.wall_ms + 1000)

    def publish(self, name, count, room=SUB):
        self.world.prove(self.writer)
        texts = [f"{name} {number}".encode() for number in range(count)]
        for text in texts:
            self.world.send(self.writer, self.writer.publish(text, subcluster_id=room))
        self._commit()
        return [codec.sha256(text) for text in texts]

    def start(self):
        self.world.prove(self.device)
        self.send(self.device.connection_ping(cacheSize=len(self.device.ids)))
        self.join()
        return self

    def join(self, room=SUB):
        self.device.subcluster = room
        self.send(self.device.join())

    def send(self, data):
        return self.world.send(self.device, data)

    def miss(self, name, count, room=SUB):
        """Publishes packets whose relayed copies are lost."""
        ids = self.publish(name, count, room)
        self.device.received.clear()
        return ids

    def leave(self, seconds):
        """The device is away, and the node forgets it."""
        self._commit()
        self.device.alive = self.writer.alive = False
        self.world.advance(seconds)
        self.device.alive = self.writer.alive = True
        self.device.received.clear()

    def run(self, seconds):
        """Returns the IDs of the packets that the node sends, also of those that are lost."""
        self.packets, self.asked, self.invited, self.pings = [], [], [], 0
        for _ in range(round(seconds / STEP_S)):
            self.world.advance(STEP_S)
            while self.device.received:
                self._read_input()
                self._commit()
        return self.packets

    def _read_input(self):
        received = self.device.received[:]
        self.device.received.clear()
        self.pings += len(only(received, codec.PING))
        for item in only(received, codec.PUBLISH):
            self.packets.append(item.frame["packet_id"])
            self.device.take(item)
        for item in only(received, codec.SYNC):
            prefix, _, buckets = summaries.decode(item.frame["message"])
            assert len(prefix) >= 8 or (len(prefix) == 1 and not any(buckets)), "a comparison"
            (self.asked if len(prefix) > 1 else self.invited).append(prefix)
            if self.device.reads(item.frame["packet_id"], prefix, self.world.mono_us):
                for data in self.device.respond(prefix, buckets):
                    self.send(data)

    def count_new(self, seconds):
        """Runs, and returns the number of packets that the node takes as new."""
        before = self.world.count("cache_inserted")
        self.run(seconds)
        return self.world.count("cache_inserted") - before


class RetainingScene(Scene):
    """With a real archive, and `cache_retention` for the cluster."""

    def _boot(self):
        self.world = ArchivedWorld(Application("cluster", cache_retention="7d"), **self._limits)
        self.writer = Peer("192.0.2.1", subcluster=SUB)

    def _commit(self):
        self.world.save()
