"""Linked servers of two identities each, in virtual time, on a link with delay and loss.

Each server has an archive and clocks of its own, which start again with a reboot. Clients are
scripted, and reach a server without delay or loss.
"""

import heapq
import itertools
import random
import shutil
import tempfile
from pathlib import Path

from srpnode.archive.archive import Archive
from srpnode.archive.settings import Settings
from srpnode.config.applications import cache_retention_s, cluster_id
from srpnode.core import codec, node
from srpnode.daemon.node.applications import pack_settings
from srpnode.daemon.node.refill import judge
from srpnode.net.stepper import Stepper
from tests.support.core import inside
from tests.support.core.world import CLUSTER, MAIN, START_MS, SUB, Peer, Sent, named, number

PORTS = 3511, 3512
BOOT_US = 20_000_000  # the monotonic clock when the node starts
PAUSE_US = 20_000  # between two commits
IDLE_US = 60_000_000  # between the commits of an archive that has no work
DISK_BYTES = 100_000_000
WARM_BYTES = 16_000_000
LISTS_NEWS = 128  # among the features of a pong
HEADER_BYTES = 28  # IPv4 and UDP
TABLES = {"peers": 4096, "gate_entries": 16_384, "networks": 4096, "queue_datagrams": 4096}


def id_at(endpoint):
    return named(f"node {endpoint}")


def without_news(_source, _to, data):
    """Makes a pong that of a node without an archive, so that the servers compare summaries."""
    if data[4] != codec.PONG:
        return data
    at = data.index(b"srp1") - 1
    return data[:at] + bytes([data[at] & ~LISTS_NEWS]) + data[at + 1 :]


class Identity:
    def __init__(self, server, port):
        self.server, self.net, self.booted_us = server, server.net, server.booted_us
        self.endpoint = server.address, port
        self.due_us = None
        self.node, self.stepper = server.make_core(
            peer_id=id_at(self.endpoint),
            seed=self.net.random.randbytes(32),
            address=number(server.address),
            port=port,
            mono_us=self.net.now_us - self.booted_us,
            indexed_peers=[(*at, id_at(at)) for at in server.endpoints],
            **TABLES | server.settings,
        )

    def step(self, action, *arguments):
        self.stepper.set_time(self.net.now_us - self.booted_us, START_MS + self.net.now_us // 1000)
        result = action(*arguments)
        for _, address, port, data in self.stepper.take_output():
            self.net.send(self.endpoint, (address, port), data)
        due_us = max(self.stepper.due_us() + self.booted_us, self.net.now_us + 1000)
        if self.due_us is None or due_us < self.due_us:
            self.due_us = due_us
            self.net.at(due_us, self.tick, due_us)
        return result

    def tick(self, due_us):
        if due_us == self.due_us and self.net.hosts.get(self.endpoint) is self:
            self.due_us = None
            self.step(self.stepper.tick)

    def receive(self, source, data):
        self.step(self.stepper.receive, data, *source, MAIN, self.server.address)
        self.server.note_datagram(data)

    def command(self, kind, data):
        answer = bytearray(data)
        result = self.step(self.stepper.command, kind, answer)
        assert result >= 0
        if kind == node.QUESTIONS and result:  # more may wait
            self.server.note_question()
        return result, bytes(answer)

    def held(self):
        """The IDs of the packets in its memory, in the order of the cache."""
        return list(inside.packets(self.node))


class Threads:
    """Calls one archive as the daemon's two threads do."""

    def __init__(self, net, archive, now_ms):
        self.net, self.archive, self.now_ms = net, archive, now_ms
        self.is_running = True
        self.is_reading = True  # False: the thread that responds hangs
        self._written_us = net.now_us - PAUSE_US
        self._write_us = self._answer_us = None
        archive.wake_writer = self.wake_writer
        self.wake_writer()

    def wake_writer(self, after_us=0):
        at_us = max(self.net.now_us + after_us, self._written_us + PAUSE_US)
        if self._write_us is None or at_us < self._write_us:
            self._write_us = at_us
            self.net.at(at_us, self._write, at_us)

    def wake_reader(self, after_us=0):
        at_us = self.net.now_us + after_us
        if self._answer_us is None or at_us < self._answer_us:
            self._answer_us = at_us
            self.net.at(at_us, self._answer, at_us)

    def _write(self, at_us):
        if at_us != self._write_us or not self.is_running:
            return
        self._write_us, self._written_us = None, self.net.now_us
        now_ms = self.now_ms()
        due_ms = self.archive.write()
        if due_ms > now_ms and not self.archive.report().failure:
            due_ms = self.archive.follower.find_due_ms()
        self.wake_writer(min(1000 * (due_ms - now_ms), IDLE_US))

    def _answer(self, at_us):
        if at_us != self._answer_us or not self.is_running:
            return
        self._answer_us = None
        if not self.is_reading:
            return
        if self.net.now_us - self._written_us > 1_000_000:  # it would look stalled
            self._write_us = self.net.now_us
            self._write(self._write_us)
        due_ms = self.archive.answer(self.archive.cores)
        if due_ms is not None:
            self.wake_reader(1000 * max(due_ms - self.now_ms(), 1))


class Server:
    """Further settings are those of the cores.

    disk_bytes   the size of its archive
    on_disk      the archive has files in a temporary folder, and so survives a restart
    """

    def __init__(
        self, net, address, *applications, ports=PORTS, disk_bytes=DISK_BYTES, on_disk=False, **rest
    ):
        self.net, self.address = net, address
        self.applications, self.settings, self.disk_bytes = applications, rest, disk_bytes
        self.endpoints = [(address, port) for port in ports]
        self._temporary = tempfile.TemporaryDirectory() if on_disk else None
        self.folder = Path(self._temporary.name, "state") if on_disk else None
        self.remotes = []
        self.boot()

    def make_core(self, **settings):
        core = node.Node(**settings)
        return core, Stepper(core)

    def read_clocks(self):
        return START_MS + self.net.now_us // 1000, (self.net.now_us - self.booted_us) // 1000

    # --- starts and stops ---

    def boot(self):
        self.booted_us = self.net.now_us - BOOT_US
        self._start()

    def _start(self):
        self.identities = [Identity(self, port) for _, port in self.endpoints]
        self.net.hosts |= {identity.endpoint: identity for identity in self.identities}
        self.open()
        # The daemon first has to learn the peer IDs.
        self.net.at(self.net.now_us + 1_000_000, self.link)

    def open(self):
        self.command(node.APPLICATIONS, pack_settings(self.applications))
        clusters = {bytes.fromhex(cluster_id(each)): each for each in self.applications}
        retentions_s = {key: cache_retention_s(each) for key, each in clusters.items()}
        settings = Settings(
            self.disk_bytes,
            self.settings.get("cache_ttl", 21_600),
            own_retention_s={key: seconds for key, seconds in retentions_s.items() if seconds},
            own_bytes={key: a.cache_bytes for key, a in clusters.items() if a.cache_bytes},
        )
        if self.folder:
            self.folder.mkdir(exist_ok=True)
        asks = [identity.command for identity in self.identities]
        warm_bytes = self.settings.get("cache_max_bytes", WARM_BYTES)
        self.archive = Archive(self.folder, settings, asks, self.read_clocks, warm_bytes)
        self.archive.has_unfound_server = bool(self.remotes)
        self.threads = Threads(self.net, self.archive, lambda: self.read_clocks()[1])

    def close(self, *, is_killed):
        self.threads.is_running = False
        if is_killed:
            self.archive.close()
        else:
            self.archive.finish()

    def stop(self, *, is_killed=True):
        for endpoint in self.endpoints:
            del self.net.hosts[endpoint]
        self.close(is_killed=is_killed)

    def restart(self, *, is_killed=False):
        self.stop(is_killed=is_killed)
        self._start()

    def reboot(self, down_s=30):
        """It comes back empty, as a new machine with the same keys does."""
        self.stop()
        if self.folder:
            shutil.rmtree(self.folder)
        self.net.run(down_s)
        self.boot()

    def take_snapshot(self):
        """The files of the running server, as a power cut would leave them."""
        paths = (path for path in self.folder.iterdir() if not path.name.endswith(("shm", "spare")))
        return {path.name: path.read_bytes() for path in paths}

    def return_to(self, snapshot):
        self.stop()
        for path in self.folder.iterdir():
            path.unlink()
        for name, data in snapshot.items():
            (self.folder / name).write_bytes(data)
        self.boot()

    # --- links ---

    def link(self, *others):
        self.remotes += (at for other in others for at in other.endpoints)
        if self.endpoints[0] not in self.net.hosts:
            return
        for at in self.remotes:
            self.command(node.ADD_BOOTSTRAP, node.pack_bootstrap(*at, id_at(at)))
        self.note_links()

    def unlink(self, *endpoints):
        for at in endpoints:
            self.remotes.remove(at)
            self.command(node.REMOVE_BOOTSTRAP, node.pack_bootstrap(*at, id_at(at)))
        self.note_links()

    def note_links(self):
        self.archive.link_ids = frozenset(map(id_at, self.remotes))
        self.archive.has_unfound_server = False
        self.threads.wake_writer()

    def note_datagram(self, data):
        if data[4] == codec.PUBLISH:
            self.threads.wake_writer(PAUSE_US)
        elif data[4] != codec.PING:
            self.note_question()

    def note_question(self):
        self.threads.wake_reader()

    def command(self, kind, data):
        for identity in self.identities:
            identity.command(kind, data)

    def links(self):
        follower = self.archive.follower
        return follower.report(self.read_clocks()[1]) if follower else {}

    def is_ready(self):
        remotes = [
            {"address": at[0], "peerId": id_at(at).hex(), "state": "up"} for at in self.remotes
        ]
        return not judge(remotes, self.links(), was_filled=False).is_delayed

    def wait_until_ready(self, limit_s=800):
        """Returns how many seconds that took."""
        for tenths in range(10 * limit_s):
            if self.is_ready():
                return tenths / 10
            self.net.run(0.1)
        raise AssertionError(f"not ready after {limit_s} s: {self.links()}")

    # --- what it has ---

    def list_datagrams(self):
        """Those in the archive, in the order of their rooms' pages."""
        rows = self.archive.store.db.execute("SELECT data FROM packets ORDER BY place, serial")
        return [data for (data,) in rows]

    def stored(self):
        return [codec.decode(data)["packet_id"] for data in self.list_datagrams()]

    def lacking(self, ids):
        """How many of these packets its archive lacks."""
        return len(set(ids) - set(self.stored()))

    def missing(self, ids):
        """How many of these packets each identity lacks in its memory."""
        return [len(set(ids) - set(identity.held())) for identity in self.identities]

    def count(self, name):
        return sum(identity.node.counters()[name] for identity in self.identities)


class Client:
    """Answers pings while it is `alive`, and keeps all that it gets."""

    def __init__(self, net, peer):
        self.net, self.peer = net, peer
        self.validated_us = {}
        net.hosts[peer.endpoint] = self

    def receive(self, source, data):
        sent = Sent(data, self.peer.endpoint, source[0], MAIN)
        self.peer.received.append(sent)
        if sent.type == codec.PING and self.peer.alive:
            self.net.send(self.peer.endpoint, source, self.peer.pong(sent))

    def send(self, to, data):
        host = self.net.hosts.get(to)
        if self.validated_us.get(host, -1) < self.net.now_us:
            self.validated_us[host] = self.net.now_us + 20_000_000
            self.net.send(self.peer.endpoint, to, self.peer.ping())
        self.net.at(self.net.now_us + 1, self.net.deliver, self.peer.endpoint, to, data)

    def join(self, to):
        self.send(to, self.peer.connection_ping())
        self.send(to, self.peer.join())

    def got(self):
        publishes = (sent for sent in self.peer.received if sent.type == codec.PUBLISH)
        return [sent.frame["packet_id"] for sent in publishes]


class Network:
    def __init__(self, loss=0.01, round_trip_ms=60, jitter_ms=0, seed=1):
        self.loss, self.delay_us, self.jitter_us = loss, 500 * round_trip_ms, 1000 * jitter_ms
        self.random = random.Random(seed)
        self.now_us = 0
        self.hosts = {}
        self.servers = {}
        self.link_bytes = 0
        self.alter = lambda _source, _to, data: data  # on the link; None loses the datagram
        self._events = []
        self._order = itertools.count()
        self._packets = itertools.count()

    def add_server(self, *applications, kind=Server, **settings):
        address = f"203.0.113.{len(self.servers) + 1}"
        settings = {"replicated_per_minute": 0, **settings}
        self.servers[address] = kind(self, address, *applications, **settings)
        return self.servers[address]

    def link_all(self):
        for server in self.servers.values():
            server.link(*(other for other in self.servers.values() if other is not server))

    def client(self, number=0, **values):
        peer = Peer(f"198.51.{number % 250}.{number // 250 + 1}", **{"subcluster": SUB, **values})
        return self.hosts.get(peer.endpoint) or Client(self, peer)

    def publish(self, endpoints, count=1, size=300, sender=0, peer=None, **fields):
        """Returns the packet IDs."""
        client = self.client(sender, **peer or {})
        ids = [named(f"packet {next(self._packets)}") for _ in range(count)]
        for packet_id in ids:
            values = {"cluster_id": CLUSTER, "packet_id": packet_id, **fields}
            data = client.peer.publish(bytes(size), **values)
            for to in endpoints:
                client.send(to, data)
        return ids

    def fill(self, servers, count, **values):
        """Gives each identity the same packets, with too many hops to be relayed.

        They come from our own client, because a node refuses such packets from a Socket peer.
        """
        endpoints = [at for server in servers for at in server.endpoints]
        ids = self.publish(endpoints, count, hops=16, peer={"port": 9001, "traits": 0}, **values)
        self.run(0.05)  # until their commit
        return ids

    def every(self, seconds, action):
        action()
        self.at(self.now_us + round(seconds * 1e6), self.every, seconds, action)

    def at(self, at_us, action, *arguments):
        heapq.heappush(self._events, (at_us, next(self._order), action, arguments))

    def send(self, source, to, data):
        delay_us = 0
        if source[0] != to[0] and source[0] in self.servers and to[0] in self.servers:
            self.link_bytes += len(data) + HEADER_BYTES
            data = self.alter(source, to, data)
            if data is None or self.random.random() < self.loss:
                return
            delay_us = self.delay_us + int(self.jitter_us * self.random.random())
        self.at(self.now_us + delay_us, self.deliver, source, to, data)

    def deliver(self, source, to, data):
        if to in self.hosts:
            self.hosts[to].receive(source, data)

    def run(self, seconds):
        end_us = self.now_us + round(seconds * 1e6)
        while self._events and self._events[0][0] <= end_us:
            at_us, _, action, arguments = heapq.heappop(self._events)
            self.now_us = max(self.now_us, at_us)
            action(*arguments)
        self.now_us = end_us

    def skip(self, seconds):
        """Jumps ahead, and then lets the nodes sweep their caches and find each other again."""
        self.now_us += (seconds - 300) * 1_000_000
        self.run(300)
