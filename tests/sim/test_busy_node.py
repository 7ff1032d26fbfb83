"""A room costs what it uses, however busy the node is. Default limits, 40 ms round trip."""

import random

import pytest

from srpnode.archive.cores import Arrival
from srpnode.core import codec, node
from srpnode.daemon.health.reached_limits import SETTINGS
from tests.sim.rooms import OTHERS, PEERS, SYMMETRIC, Internet
from tests.support.core.shelf import core_of
from tests.support.core.world import CLUSTER, SUB, named

EVENT_BYTES = 760  # a sealed event of 200 bytes
FULL = 21_000  # events that overfill the cache
LARGE = {"cache_max_bytes": 16_000_000, "gate_entries": 65_536, "sync_jobs": 256, "peers": 2048}


def events(count, rooms=(SUB,)):
    draw = random.Random(rooms[0])
    return [
        codec.encode(
            codec.PUBLISH,
            cluster_id=CLUSTER,
            subcluster_id=rooms[i % len(rooms)],
            message=draw.randbytes(EVENT_BYTES - 150),
        )
        for i in range(count)
    ]


def rooms(count, name="other"):
    return [named(f"{name} {i}") for i in range(count)]


def store(internet, hosts, packets):
    arrivals = [Arrival(0, 0, each) for each in packets]
    for host in hosts:
        core_of(internet.world.node(host)).restore(arrivals, is_news=False)


def holding(packets, **links):
    internet = Internet(**links, **LARGE)
    store(internet, internet.nodes, packets)
    return internet


def node_count(internet, name):
    return sum(internet.world.node(host).counters()[name] for host in internet.nodes)


def reached_limits(internet):
    """The counters that would raise the operator's condition."""
    counters = [internet.world.node(host).counters() for host in internet.nodes]
    return {name for name in SETTINGS for each in counters if each.get(name)}


@pytest.mark.parametrize(
    ("own", "foreign", "loss", "seconds"),
    [
        (0, 3000, 0, 1),
        (20, 3000, 0, 1),
        (20, FULL, 0, 1),
        (3020, 3000, 0, 3),  # after a restart, which empties the client's cache
        pytest.param(10_000, 3000, 0.02, 20, marks=pytest.mark.full),
    ],
)
def test_catching_up_costs_what_the_room_holds(own, foreign, loss, seconds):
    internet = holding(events(foreign, rooms(300)) + events(own), loss=loss)
    reader = internet.peer(**LARGE)

    internet.wait(seconds)

    assert reader.take("synced") == [("synced", SUB, True)]
    assert len(reader.take("packet")) == own
    internet.wait(60)
    assert reader.count("in_bytes") < 1.1 * own * EVENT_BYTES + 30_000


@pytest.mark.parametrize(("cache_ids", "downloads"), [(65_536, 1), (0, 2)])
def test_a_small_cache_gets_a_large_room_without_a_gap(cache_ids, downloads):
    """A client that cannot remember all packet IDs reads both nodes in full."""
    internet = holding(events(1000))
    reader = internet.peer(cache_max_bytes=100_000, cache_ids=cache_ids)

    internet.wait(5)

    assert reader.take("synced") == [("synced", SUB, True)]
    assert len(set(reader.take("packet"))) >= 1000
    internet.wait(300)
    assert reader.count("in_publish") <= downloads * 1000


def test_a_room_that_is_joined_later_is_not_held_up_by_a_large_one():
    later = named("later")
    internet = holding(events(10_000) + events(20, [later]))
    reader = internet.peer(**LARGE)
    internet.wait(2)

    reader.command(node.JOIN, CLUSTER + later)
    internet.wait(0.3)

    assert reader.take("synced") == [("synced", later, True)]
    assert sum(later in event[1] for event in reader.take("packet")) == 20


def test_a_room_is_synced_only_with_the_packets_of_both_nodes():
    internet, packets = holding([]), events(200)
    internet.restrict(internet.nodes[0], internet.nodes[1:])
    store(internet, internet.nodes[:1], packets[:150])
    store(internet, internet.nodes[1:], packets[100:])
    reader = internet.peer()

    internet.wait(2)

    reader.take("ready")
    kinds = [event[0] for event in reader.events if event[0] in ("packet", "synced")]
    assert kinds == ["packet"] * 200 + ["synced"]


def test_packets_that_the_path_cannot_carry_are_reported_and_block_no_others():
    large = codec.encode(codec.PUBLISH, cluster_id=CLUSTER, subcluster_id=SUB, message=bytes(1024))
    internet = holding([large, *events(100)])
    reader = internet.peer()
    internet.restrict(reader.host, internet.nodes, 1000)

    internet.wait(10)

    assert len(reader.take("packet")) == 100
    assert reader.take("synced") == [("synced", SUB, False)]
    assert reader.count("sync_skipped") > 0
    assert reader.take("skipped") == []
    internet.wait(10)
    assert reader.take("skipped") == [("skipped", SUB)]

    internet.world.lift_restrictions()
    internet.world.move(reader.host, internet.world.add_box(SYMMETRIC))
    internet.wait(60)

    assert len(reader.take("packet")) == 1
    assert reader.take("synced")[-1] == ("synced", SUB, True)


@pytest.mark.parametrize("quiet_s", [600, 720])
def test_a_packet_that_is_lost_in_a_quiet_room_arrives_within_a_minute(quiet_s):
    internet = holding([])
    reader = internet.peer()
    internet.wait(quiet_s)

    store(internet, internet.nodes, events(1))
    internet.wait(61)

    assert len(reader.take("packet")) == 1


def test_a_client_of_another_room_carries_an_event_across_a_crash_of_the_nodes():
    internet = holding(events(3000, rooms(300)), separate_rooms=False)
    internet.peer(rooms=rooms(1))
    writer = internet.peer()
    internet.wait(100)
    writer.publish()
    internet.wait(1)
    for host in (writer.host, *internet.nodes):
        internet.world.stop(host)
    for host in internet.nodes:
        internet.start(host, nat_type=31, address=internet.world.endpoint(host)[0])

    reader = internet.peer()
    internet.wait(90)

    assert len(reader.take("packet")) == 1


def test_clients_refill_nodes_that_have_crashed():
    internet = holding(events(100))
    internet.peer()
    internet.wait(100)
    for host in internet.nodes:
        internet.world.stop(host)
        internet.start(host, nat_type=31, address=internet.world.endpoint(host)[0])

    internet.wait(45)

    assert node_count(internet, "cache_inserted") == 200


def test_members_serve_what_the_nodes_lack():
    internet = holding([])
    holder = internet.peer()
    internet.wait(10)
    internet.restrict(holder.host, internet.nodes)
    for packet in events(900, rooms(30)) + events(50):
        holder.command(node.PUBLISH, packet)
    internet.wait(0.1)
    internet.world.lift_restrictions()
    assert node_count(internet, "cache_inserted") == 0
    reader = internet.peer()

    internet.wait(5)

    assert len(reader.take("packet")) == 50
    assert reader.count("in_publish") == reader.count("delivered")


def test_200_clients_start_at_once():
    internet = holding(events(200 * 50, rooms(200)))
    readers = [internet.peer(rooms=[room]) for room in rooms(200)]

    internet.wait(3)

    assert {len(reader.take("packet")) for reader in readers} == {50}
    internet.wait(12)
    assert internet.world.traffic(PEERS)["received_bytes"] < 30e6
    assert reached_limits(internet) == set()


@pytest.mark.full
@pytest.mark.parametrize(("metered", "megabytes"), [(True, 15), (False, 100)])
def test_an_idle_client_beside_100_active_rooms(metered, megabytes):
    internet, draw = holding([], separate_rooms=False), random.Random(1)
    others = [internet.peer(group=OTHERS, rooms=[room]) for room in rooms(100)]
    idle = internet.peer(metered=metered)

    def publish():
        for other in draw.sample(others, 10):
            other.publish(EVENT_BYTES)

    assert internet.megabytes_a_day(publish, seconds=150) < megabytes
    assert (idle.count("in_publish") == 0) == metered


@pytest.mark.parametrize("count", [30, 256])
def test_a_relayed_client_hears_all_its_rooms_at_once(count):
    internet = holding([])
    writers = [internet.peer(SYMMETRIC, rooms=[room]) for room in rooms(count)]
    reader = internet.peer(SYMMETRIC, rooms=rooms(count), subclusters=node.ROOMS_MAX, **LARGE)
    internet.wait(5)

    for writer in writers:
        writer.publish()
    internet.wait(0.1)

    assert len(reader.take("packet")) == len(reader.take("synced")) == count
    assert {event[1] for event in reader.take("join")} == {writer.id for writer in writers}
    assert reached_limits(internet) == set()


def test_100_isolated_members_behind_one_address():
    internet = holding([])
    office = internet.world.add_box(SYMMETRIC)
    members = [internet.peer(box=office) for _ in range(100)]
    internet.wait(10)
    reached = []

    for writer in members:
        writer.publish(EVENT_BYTES)
        internet.wait(0.2)
        reached.append(sum(len(member.take("packet")) for member in members))

    assert set(reached) == {99}
