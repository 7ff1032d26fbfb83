"""Linked servers of two identities each, in virtual time, on a link with delay and loss.

Each server has clocks of its own, which start again with a reboot. Clients are scripted, and reach
a server without delay or loss.
"""

import heapq
import io
import itertools
import random

from srpnode.core import codec, node
from srpnode.daemon.node.applications import pack_settings
from srpnode.daemon.node.refill import REPORT, judge, unpack_links
from srpnode.daemon.state import cache_records
from srpnode.daemon.state.handover import read_cache
from srpnode.net.stepper import Stepper
from tests.support.core.disk import write_cache
from tests.support.core.world import CLUSTER, MAIN, START_MS, SUB, Peer, Sent, named, number

PORTS = 3511, 3512
BOOT_US = 20_000_000  # the monotonic clock when the node starts
LISTS_NEWS = 128  # among the features of a pong
HEADER_BYTES = 28  # IPv4 and UDP
TABLES = {"peers": 4096, "gate_entries": 16_384, "networks": 4096, "queue_datagrams": 4096}


def id_at(endpoint):
    return named(f"node {endpoint}")


def without_news(_source, _to, data):
    """Makes a pong that of 0.19.0, so that the servers compare summaries."""
    if data[4] != codec.PONG:
        return data
    at = data.index(b"srp1") - 1
    return data[:at] + bytes([data[at] & ~LISTS_NEWS]) + data[at + 1 :]


def make_core(**settings):
    core = node.Node(**settings)
    return core, Stepper(core)


class Identity:
    def __init__(self, server, port):
        self.net, self.address, self.booted_us = server.net, server.address, server.booted_us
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
        self.command(node.APPLICATIONS, pack_settings(server.applications))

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
        self.step(self.stepper.receive, data, *source, MAIN, self.address)

    def command(self, kind, data):
        answer = bytearray(data)
        result = self.step(self.stepper.command, kind, answer)
        assert result >= 0
        return result, bytes(answer)

    def links(self):
        count, answer = self.command(node.LINKS, bytes(64 * REPORT.size))
        return unpack_links(answer, count)

    def records(self):
        size, answer = self.command(node.EXPORT_CACHE, bytes(1 << 20))
        while size:
            yield from cache_records.unpack(answer[:size])
            size, answer = self.command(node.EXPORT_CACHE, answer)

    def held(self):
        """The IDs of its packets, in the order of the cache."""
        return [codec.decode(record.datagram)["packet_id"] for record in self.records()]


class Server:
    def __init__(self, net, address, applications, settings):
        self.net, self.address = net, address
        self.applications, self.settings = applications, settings
        self.endpoints = [(address, port) for port in settings.pop("ports", PORTS)]
        self.make_core = settings.pop("make_core", make_core)
        self.remotes = []
        self.boot()

    def boot(self):
        self.booted_us = self.net.now_us - BOOT_US
        self._start([])

    def restart(self):
        """As `systemctl restart`, which hands the caches over."""
        files = [io.BytesIO() for _ in self.endpoints]
        for identity, file in zip(self.identities, files, strict=True):
            write_cache(identity.node, file)
        self._start(files)

    def crash(self):
        """Starts again at once, with whatever `make_core` restores."""
        self._start([])

    def _start(self, files):
        self.identities = [Identity(self, port) for _, port in self.endpoints]
        for identity, file in zip(self.identities, files, strict=False):
            assert read_cache(identity.node, file)[1] == ""
        self.net.hosts |= {identity.endpoint: identity for identity in self.identities}
        # The daemon first has to learn the peer IDs.
        self.net.at(self.net.now_us + 1_000_000, self.link)

    def stop(self):
        for endpoint in self.endpoints:
            del self.net.hosts[endpoint]

    def reboot(self, down_s=30):
        self.stop()
        self.net.run(down_s)
        self.boot()

    def link(self, *others):
        self.remotes += (at for other in others for at in other.endpoints)
        for at in self.remotes:
            self.command(node.ADD_BOOTSTRAP, node.pack_bootstrap(*at, id_at(at)))

    def unlink(self, at):
        self.remotes.remove(at)
        self.command(node.REMOVE_BOOTSTRAP, node.pack_bootstrap(*at, id_at(at)))

    def command(self, kind, data):
        for identity in self.identities:
            identity.command(kind, data)

    def links(self):
        return [link for identity in self.identities for link in identity.links().values()]

    def is_ready(self):
        remotes = [
            {"address": at[0], "peerId": id_at(at).hex(), "state": "up"} for at in self.remotes
        ]
        tables = [identity.links() for identity in self.identities]
        return not judge(remotes, tables, was_filled=False).is_delayed

    def wait_until_ready(self, limit_s=800):
        """Returns how many seconds that took."""
        for tenths in range(10 * limit_s):
            if self.is_ready():
                return tenths / 10
            self.net.run(0.1)
        raise AssertionError(f"not ready after {limit_s} s: {self.links()}")

    def missing(self, ids):
        """How many of these packets each identity lacks."""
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

    def add_server(self, *applications, **settings):
        address = f"203.0.113.{len(self.servers) + 1}"
        settings = {"replicated_per_minute": 0, **settings}
        self.servers[address] = Server(self, address, applications, settings)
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
        self.run(0.01)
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
