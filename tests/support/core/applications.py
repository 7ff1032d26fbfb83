"""A node that hosts several applications."""

from srpnode.config.schema import Application
from srpnode.core import codec, node
from srpnode.daemon.node.applications import pack_settings, unpack_usage, usage_bytes
from tests.support.core import inside
from tests.support.core.world import SUB, Peer, World, named, only


class Host(World):
    def __init__(self, *applications, **settings):
        super().__init__(**{"replicated_per_minute": 0, "cache_max_bytes": 300_000, **settings})
        self.configure(*applications)
        self.publisher = Peer("198.51.100.200", cluster=None)
        self.published = 0

    def configure(self, *applications):
        self.node.run_command(node.APPLICATIONS, bytearray(pack_settings(applications)))
        self.applications = applications

    def usage(self):
        data = bytearray(usage_bytes(self.applications))
        self.node.run_command(node.USAGE, data)
        return unpack_usage(self.applications, data)

    def publish(self, cluster, count, size=1000, prefix=b"", **fields):
        self.prove(self.publisher)
        ids = [(prefix + named(str(self.published + i)))[:32] for i in range(count)]
        self.published += count
        for packet_id in ids:
            fields |= {"cluster_id": named(cluster), "packet_id": packet_id}
            self.send(self.publisher, self.publisher.publish(bytes(size), **fields))
        return ids

    def held(self, cluster):
        """The IDs of a cluster's cached packets, oldest first."""
        frames = map(codec.decode, inside.packets(self.node).values())
        return [frame["packet_id"] for frame in frames if frame["cluster_id"] == named(cluster)]

    def join(self, cluster, number):
        peer = self.prove(Peer(f"198.51.{number}.1", cluster=named(cluster), subcluster=SUB))
        self.send(peer, peer.join())
        return peer


CHAT, GAME = Application("chat", cache_bytes=100_000), Application("game", cache_bytes=100_000)


def crowded():
    host = Host(Application("chat", peers=2))
    host.members = [host.join("chat", number) for number in range(3)]
    return host


def relay(host, cluster, network):
    sender, receiver = host.connect_many(2, network=network, cluster=named(cluster))
    for _ in range(50):
        host.send(sender, sender.stream(receiver.peer_id, bytes(800)))
    return sum(len(sent.data) for sent in only(receiver.received, codec.STREAM))


def saturated():
    host = Host(Application("chat", bytes_per_second=10_000))
    assert 9_000 < relay(host, "chat", "198.51.100") <= 10_000
    return host
