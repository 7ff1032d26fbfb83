"""Under a bandwidth limit, the heaviest users lose first."""

import random

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec, node
from srpnode.daemon.node.applications import pack_settings
from srpnode.daemon.state.volume import THROTTLED_BYTES_PER_SECOND
from tests.support.core.world import CLUSTER, SUB, Peer, World, named, only, with_cookie

LIMIT = 50_000
SECONDS = 10
WARM_UP_S = 2
PAYLOAD = bytes(800)
BUSY = named("busy")


class Scene:
    """A light pair beside users who each ask for `load` times the limit."""

    def __init__(self, kind, users, load, limit=LIMIT, world=None):
        self.world = world or World(bandwidth_out_bytes_per_second=limit)
        self.light = self.world.connect_many(2, network="192.0.2", subcluster=SUB)
        self.heavy = self.world.connect_many(users, subcluster=BUSY)
        self.sink = self.world.connect(Peer("203.0.113.77", subcluster=BUSY))
        self.make = getattr(self, kind)
        self.rate = users * load * limit / 1000  # each datagram has about a kilobyte
        self.serial = 0
        self.sent_bytes = 0
        self.lost = []
        self.dice = random.Random(1)

    def stream(self, peer):
        return peer.stream(self.sink.peer_id, PAYLOAD)

    def publish(self, peer):
        return peer.publish(b"%d" % self.serial + PAYLOAD)

    def query(self, peer):
        return peer.query(codec.sha256(PAYLOAD), named(str(self.serial)), self.world.wall_ms)

    def ping(self, peer):
        return peer.ping()

    def send(self, peer, data):
        sent = self.world.send(peer, data)
        self.sent_bytes += sum(len(item.data) for item in sent)
        return sent

    def load(self, seconds):
        for _ in range(round(self.rate * seconds)):
            self.serial += 1
            peer = self.dice.choice(self.heavy)
            self.world.pass_time(1 / self.rate)
            self.send(peer, self.make(peer))

    def expect(self, name, peer, data, receiver):
        if receiver.endpoint not in {item.to for item in self.send(peer, data)}:
            self.lost.append(name)

    def run(self):
        first, second = self.light
        self.load(WARM_UP_S)
        self.sent_bytes = 0
        for turn in range(SECONDS):
            newcomer = Peer(f"192.0.3.{turn + 1}")
            self.load(0.5)
            self.expect("stream", first, first.stream(second.peer_id, b"hello"), second)
            self.expect("ping", first, first.ping(), first)
            self.load(0.5)
            self.expect("event", second, second.publish(b"%d" % turn), first)
            self.expect("newcomer", newcomer, newcomer.ping(), newcomer)
        return self


@pytest.mark.parametrize(
    ("kind", "users", "load", "limit"),
    [
        ("stream", 1, 5, LIMIT),
        ("stream", 1, 5, THROTTLED_BYTES_PER_SECOND),
        ("stream", 4, 1, LIMIT),
        ("stream", 16, 0.12, 4 * LIMIT),
        ("publish", 3, 0.3, LIMIT),
        ("query", 4, 0.4, LIMIT),
        ("ping", 1, 5, LIMIT),
    ],
)
def test_light_users_lose_nothing_and_the_limit_is_used_and_holds(kind, users, load, limit):
    scene = Scene(kind, users, load, limit)
    scene.send(scene.sink, scene.sink.publish(PAYLOAD, hops=16))

    scene.run()

    assert scene.lost == []
    assert scene.world.count("drop_bandwidth") > 0
    assert 0.95 < scene.sent_bytes / (SECONDS * limit) < 1.05


def test_the_limit_of_an_application_spares_its_light_users():
    world = World()
    chat = Application("chat", cluster_id=CLUSTER.hex(), bytes_per_second=LIMIT)
    world.node.run_command(node.APPLICATIONS, bytearray(pack_settings([chat])))

    scene = Scene("stream", 1, 5, world=world).run()

    assert scene.lost == []
    assert world.count("drop_application_bandwidth") > 0


def test_unvalidated_sources_count_as_one_user():
    scene = Scene("ping", 1, 5)
    scene.heavy = [Peer(f"198.18.{i % 250}.{i // 250 + 1}") for i in range(2000)]

    scene.run()

    assert set(scene.lost) <= {"newcomer"}
    assert 0.95 < scene.sent_bytes / (SECONDS * LIMIT) < 1.05


def test_the_pings_of_a_heavy_user_are_answered():
    scene = Scene("stream", 1, 5).run()
    (caller,) = scene.heavy
    scene.load(0.5)

    pongs = [only(scene.send(caller, caller.ping()), codec.PONG) for _ in range(5)]

    assert all(pongs)


def test_a_busy_room_of_another_server_does_not_cost_a_quiet_room_its_events():
    server = Peer("203.0.113.9", 3511, subcluster=BUSY)
    world = World(bandwidth_out_bytes_per_second=LIMIT, siblings=(server,))
    world.advance(1)
    scene = Scene("publish", 1, 3, world=world)
    scene.heavy = [server]
    writer, reader = scene.light
    scene.load(WARM_UP_S)

    for turn in range(5):
        scene.load(0.5)
        scene.expect("event", server, writer.publish(b"%d" % turn + PAYLOAD, hops=2), reader)

    assert scene.lost == []
    assert world.count("drop_bandwidth") > 0


def test_a_reader_of_the_cache_gets_its_room_while_light_users_go_on():
    scene = Scene("stream", 1, 0)
    world, (first, second) = scene.world, scene.light
    for i in range(400):
        world.send(scene.sink, scene.sink.publish(b"%d" % i + PAYLOAD, hops=16))
    reader = world.prove(Peer("198.51.101.1", subcluster=BUSY))
    (pong,) = only(world.send(reader, reader.ping()), codec.PONG)

    world.send(reader, with_cookie(reader.join(), pong))
    for _ in range(12):
        world.advance(1)
        scene.expect("stream", first, first.stream(second.peer_id, PAYLOAD), second)
        scene.expect("ping", reader, reader.ping(), reader)

    assert scene.lost == []
    assert len({item.frame["packet_id"] for item in only(reader.received, codec.PUBLISH)}) == 400


def test_a_single_user_keeps_a_burst_of_one_second():
    scene = Scene("stream", 1, 0)
    scene.world.pass_time(1)

    for _ in range(100):
        scene.send(scene.heavy[0], scene.stream(scene.heavy[0]))

    assert LIMIT - 1100 < scene.sent_bytes <= LIMIT


def test_any_number_of_light_users_overdraws_half_a_second_at_most():
    scene = Scene("ping", 1, 0)
    users = []
    for i in range(250):
        scene.world.pass_time(0.05)
        users.append(scene.world.connect(Peer(f"198.18.{i}.1")))
    scene.world.pass_time(2)

    for user in 2 * users:
        scene.send(user, user.ping())

    assert LIMIT < scene.sent_bytes <= 1.5 * LIMIT
