"""Linked servers keep every packet if one loses its archive. The link loses 1 % and has a delay."""

import random

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec, node
from tests.support.core.linked import Network, without_news
from tests.support.core.linked_reader import Reader
from tests.support.core.linking import (
    DAY,
    HOUR,
    OTHER,
    SMALL_BYTES,
    WEEK,
    among,
    count_copies,
    linked,
)
from tests.support.core.walker import tags
from tests.support.core.world import CLUSTER, MARK_RELAYS, named


def unchanged(_source, _to, data):
    return data


def lose_large_ones(_source, _to, data):
    return data if len(data) < 1250 else None


def start_traffic(net, endpoints=None, **fields):
    """Publishes twice a second, at two identities. Returns the growing list of packet IDs."""
    ids, draws = [], random.Random(1)
    endpoints = endpoints or [at for server in net.servers.values() for at in server.endpoints]

    def publish():
        up = [at for at in endpoints if at in net.hosts]
        ids.extend(net.publish(draws.sample(up, 2), **{"subcluster_id": named("live"), **fields}))

    net.every(0.5, publish)
    return ids


def reboot_in_turn(*servers, down_s=30):
    for server in servers:
        server.reboot(down_s)
        server.wait_until_ready()


# --- rolling reboots


@pytest.mark.parametrize(("count", "down_s"), [(2, 30), (2, 200), (3, 30)])
def test_the_week_survives_a_rolling_reboot_in_its_order(count, down_s):
    net, *servers = linked(*[None] * count)
    old = net.fill(servers, 600)
    net.skip(DAY)
    live = start_traffic(net)

    for server in servers:
        server.reboot(down_s)
        published = old + live
        server.wait_until_ready()
        assert server.lacking(published) == 0

    assert Reader(net).visit(servers[0]) == tags(old)


def test_a_packet_keeps_its_ttl_and_its_retention_through_reboots_and_a_restart():
    net, a, b = linked(None, None, on_disk=True)
    kept = net.fill([a, b], 5)
    brief = net.fill([a, b], 5, ttl=4 * HOUR * 1000)
    net.skip(3 * HOUR)
    reboot_in_turn(a, b)
    a.restart()
    b.stop()

    net.skip(HOUR - 300)
    assert Reader(net).visit(a) == tags(kept + brief)
    net.skip(600)
    assert Reader(net).visit(a) == tags(kept)
    net.skip(7 * DAY - 5 * HOUR)
    assert Reader(net).visit(a) == tags(kept)
    net.skip(HOUR)
    assert Reader(net).visit(a) == []


def test_rooms_keep_their_payers_although_one_client_brings_copies_of_all():
    net, a, b = linked(1_000_000, 1_000_000)
    rooms = [{"sender": number, "subcluster_id": named(str(number))} for number in range(50)]
    ids = [net.fill([a, b], 10, **room) for room in rooms]
    net.run(100)
    b.reboot()
    for room, packets in zip(rooms, ids, strict=True):
        net.fill([b], 1, packet_id=packets[-1], subcluster_id=room["subcluster_id"])
    b.wait_until_ready()

    net.fill([b], 1500, sender=200)

    assert b.lacking([each for packets in ids for each in packets]) == 0


def test_plain_peers_get_the_current_packets_from_the_rebooted_server():
    net, a, b = linked(None, None)
    ids = net.fill([a, b], 300)

    reboot_in_turn(b)

    assert b.missing(ids) == [0, 0]


def test_older_packets_evict_none_of_a_burst_that_only_the_rebooted_server_has():
    net, a, b = linked(SMALL_BYTES, SMALL_BYTES)
    net.fill([a, b], 600)
    net.run(100)
    b.reboot()
    burst = net.fill([b], 200)
    b.wait_until_ready()
    assert among(b.stored(), burst) == burst


def test_a_flood_during_the_refill_loses_its_own_oldest_packets():
    net, a, b = linked(SMALL_BYTES, SMALL_BYTES)
    quiet = net.fill([a, b], 100)
    b.reboot()
    flood = net.fill([b], 1000, sender=1, subcluster_id=OTHER)
    b.wait_until_ready()
    kept = among(b.stored(), flood)
    assert (b.lacking(quiet), kept) == (0, flood[-len(kept) :])


@pytest.mark.parametrize("outage_s", [70, 200])
def test_a_server_is_not_ready_while_its_link_has_failed(outage_s):
    net, a, b = linked(None, None)
    ids = net.fill([a, b], 2000)
    live = start_traffic(net, a.endpoints)
    b.reboot()
    net.run(2.5)

    net.loss = 1
    net.run(outage_s)
    assert b.lacking(ids) > 500
    assert not b.is_ready()

    net.loss = 0.01
    published = ids + live
    b.wait_until_ready()
    assert b.lacking(published) == 0


@pytest.mark.parametrize(("count", "packets"), [(2, 1000), (3, 400)])
def test_newly_linked_servers_are_ready_with_the_packets_of_all(count, packets):
    net = Network()
    servers = [net.add_server() for _ in range(count)]
    ids = [each for server in servers for each in net.fill([server], packets)]
    live = start_traffic(net)
    net.run(60)
    published = ids + live
    net.link_all()

    for server in servers:
        server.wait_until_ready()
        assert server.lacking(published) == 0


def test_a_quiet_room_gets_into_an_archive_that_a_younger_busy_room_has_filled():
    net = Network()
    a, b = (net.add_server(disk_bytes=SMALL_BYTES) for _ in range(2))
    quiet = net.fill([a], 50)
    net.skip(DAY)
    net.fill([a, b], 1000, sender=1, subcluster_id=OTHER)
    net.run(100)
    net.link_all()
    b.wait_until_ready()
    assert b.lacking(quiet) == 0


def test_each_packet_crosses_once_for_both_identities():
    net, a, b = linked(None, None, net=Network(loss=0))
    ids = net.fill([a, b], 1000)
    copies = count_copies(net)

    reboot_in_turn(b)
    net.run(60)

    assert (b.stored(), copies) == (ids, [b.address] * 1000)


def test_a_restarted_server_reads_only_what_it_has_missed():
    net, a, b = linked(None, None, on_disk=True)
    net.fill([a, b], 2000)
    net.run(60)
    b.restart()
    net.link_bytes = 0

    b.wait_until_ready()

    assert net.link_bytes < 2000 * 10


@pytest.mark.parametrize(
    "link", [{"loss": 0.2}, {"jitter_ms": 20}, {"round_trip_ms": 600}, {"round_trip_ms": 0}]
)
def test_the_order_survives_other_links(link):
    net, a, b = linked(None, None, net=Network(**link))
    ids = net.fill([a, b], 600)
    net.run(60)
    reboot_in_turn(b)
    assert b.stored() == ids


# --- what the receiver takes


@pytest.mark.parametrize("on_disk", [False, True])
def test_a_smaller_archive_ends_with_the_newest_packets(on_disk):
    net, large, small = linked(None, SMALL_BYTES, on_disk=on_disk)
    ids = []
    for _ in range(15):
        ids += net.fill([large], 100)
        net.run(10)

    reboot_in_turn(small)
    net.run(300)

    assert small.lacking(ids[-250:]) == 0


def test_a_refill_that_never_ends_becomes_overdue_and_continues():
    net, a, b = linked(None, None)
    large = net.fill([a, b], 1, size=1024, sig=OTHER * 2)
    net.alter = lose_large_ones
    b.reboot()
    net.run(850)
    assert not b.is_ready()
    net.run(60)
    assert (b.is_ready(), {link.is_read for link in b.links().values()}) == (True, {False})

    net.alter = unchanged
    net.run(400)

    assert (b.stored(), {link.is_read for link in b.links().values()}) == (large, {True})


@pytest.mark.parametrize(
    "change",
    [lambda message: message[:20], lambda message: b"guessed!" + message[8:]],
    ids=["short", "forged"],
)
def test_a_useless_listing_ends_no_refill(change):
    def spoil(_source, _to, data):
        frame = codec.decode(data)
        if frame["type"] != codec.SYNC or frame["usr1"] != b"\7":
            return data
        fields = {"clock": frame["clock"], "usr1": b"\7", "message": change(frame["message"])}
        return codec.encode(codec.SYNC, **fields)

    net, a, b = linked(None, None)
    ids = net.fill([a, b], 10)
    net.alter = spoil
    b.reboot()
    net.run(60)
    assert (b.is_ready(), b.stored()) == (False, [])

    net.alter = unchanged
    b.wait_until_ready()
    assert b.stored() == ids


@pytest.mark.parametrize(
    ("rules", "refused"),
    [({"denied": [OTHER]}, OTHER), ({"clusters": [CLUSTER], "clusters_allow": True}, None)],
)
def test_access_rules_apply_to_fetched_packets(rules, refused):
    net, a, b = linked(None, None)
    net.fill([a, b], 400, cluster_id=refused)
    allowed = net.fill([a, b], 10)
    b.settings["rules"] = node.pack_rules(**rules)
    reboot_in_turn(b)
    assert b.stored() == allowed


def test_the_receiver_retains_only_what_its_configuration_retains():
    net, a, b = linked(None, None, applications=[WEEK])
    net.fill([a, b], 300)
    net.skip(2 * DAY)
    recent = net.fill([a, b], 10)
    net.skip(DAY)
    b.applications = [Application("cluster", cache_retention="2d")]
    reboot_in_turn(b)
    assert b.stored() == recent


def test_a_new_link_does_not_undo_a_purge():
    net = Network()
    a, b = net.add_server(), net.add_server()
    net.fill([a, b], 300)
    b.archive.purge(CLUSTER, None, 0, lambda _count: None)
    net.run(1)
    net.link_all()
    b.wait_until_ready()
    assert b.stored() == []


def test_an_invented_packet_does_not_hide_the_one_with_its_id():
    net, a, b = linked(None, None)
    (packet_id,) = net.fill([a, b], 1)
    b.reboot()
    net.fill([b], 1, packet_id=packet_id, usr2=b"invented")
    b.wait_until_ready()
    assert b.stored() == [packet_id, packet_id]


def test_a_copy_that_a_client_brings_first_costs_no_retention():
    net, a, b = linked(None, None, applications=[WEEK])
    ids = net.fill([a, b], 3)
    net.skip(2 * HOUR)
    b.reboot()
    net.fill([b], 1, packet_id=ids[1], ttl=4 * HOUR * 1000)
    b.wait_until_ready()
    net.skip(DAY)
    assert sorted(Reader(net).visit(b)) == sorted(tags(ids))


def test_a_full_datagram_crosses():
    net, a, b = linked(None, None)
    fields = dict.fromkeys(("previous_id", "next_id", "usr2", "usr3", "usr4"), OTHER)
    net.fill([a, b], 1, size=1024, sig=OTHER * 2, **fields)
    reboot_in_turn(b)
    (original,), (copy,) = (server.list_datagrams() for server in (a, b))
    assert codec.decode(copy)["size"] == 1421
    assert copy == original


def test_a_packet_that_the_link_cannot_carry_blocks_no_other_and_stays_awaited():
    net, a, b = linked(None, None)
    large = net.fill([a, b], 1, size=1024, sig=OTHER * 2)
    small = net.fill([a, b], 500)
    net.alter = lose_large_ones
    b.reboot()
    net.run(30)
    assert (b.lacking(small), {link.has_skipped for link in b.links().values()}) == (0, {True})
    assert not b.is_ready()

    net.alter = unchanged
    b.wait_until_ready(200)
    assert b.lacking(large) == 0


# --- a source that changes


def interrupted(count=2):
    net, a, b, *others = linked(*[None] * count, on_disk=True)
    ids = net.fill([a, b, *others], 1500)
    b.reboot()
    net.run(2)
    assert 0 < b.lacking(ids) < 1500
    return net, ids, a, b, *others


def test_a_source_may_restart():
    _, ids, a, b = interrupted()
    a.restart()
    b.wait_until_ready(60)
    assert b.stored() == ids


def test_a_source_may_reboot():
    net, _, a, b = interrupted()
    reboot_in_turn(a, down_s=3)
    b.wait_until_ready(60)
    net.run(20)  # its queue may have had packets that the source's refill did not see yet
    assert a.lacking(b.stored()) == 0


def test_a_source_may_evict_faster_than_it_is_read():
    net, a, b = linked(SMALL_BYTES, SMALL_BYTES)
    quiet = net.fill([a, b], 10, sender=5, subcluster_id=OTHER)
    b.reboot()
    net.every(0.2, lambda: net.publish(a.endpoints[:1], 300, hops=16, peer={"traits": 0}))
    b.wait_until_ready(20)
    assert b.lacking(quiet) == 0


def test_a_dead_source_suspends_neither_the_other_sources_nor_repairs():
    net, ids, a, b, c = interrupted(count=3)
    a.stop()
    net.run(40)
    assert b.lacking(ids) == 0

    lost = net.fill([c], 5) + net.publish(
        b.endpoints[:1], hops=16, peer={"port": 9001, "traits": 0}
    )
    net.run(70)
    assert b.lacking(lost) == 0
    assert not b.is_ready()


@pytest.mark.parametrize(
    "limit",
    [
        {"bandwidth_out_bytes_per_second": 100_000},
        {"address_out_bytes_per_second": 100_000},
        {"introducer_per_minute": 2000},
    ],
)
def test_live_traffic_goes_first(limit):
    limited = Application("cluster", bytes_per_second=20_000)
    net, a, b = linked(None, None, applications=[limited], **limit)
    ids = net.fill([a, b], 1500)
    start_traffic(net, a.endpoints)
    reboot_in_turn(b)
    assert b.lacking(ids) == 0
    drops = "bandwidth", "address_bandwidth", "application_bandwidth", "sync_share"
    assert [a.count(f"drop_{name}") for name in drops] == [0] * 4


# --- servers that supply no archive


def hide_relay_mark(_source, _to, data):
    if data[4] != codec.PONG:
        return data
    at = data.index(b"srp1") + 5
    return data[:at] + bytes([data[at] & ~MARK_RELAYS]) + data[at + 1 :]


def test_each_identity_of_a_server_that_may_not_relay_gets_live_packets():
    net = Network(loss=0)
    net.alter = hide_relay_mark
    _, a, b = linked(None, None, net=net)
    receivers = []
    net.alter = lambda _source, to, _data: receivers.append(to)

    net.publish(a.endpoints[:1])
    net.run(0.001)

    assert sorted(receivers) == b.endpoints


def test_a_server_without_an_archive_is_compared_with_and_read_after_its_upgrade():
    net = Network(loss=0)
    net.alter = without_news
    _, a, b = linked(None, None, net=net)
    old = net.fill([a], 20, subcluster_id=OTHER)
    net.skip(DAY)
    current = net.fill([a], 200)
    reboot_in_turn(b)
    net.run(60)
    assert (b.lacking(current), b.lacking(old)) == (0, 20)

    net.alter = unchanged
    net.run(40)
    assert b.lacking(old) == 0


def test_silence_after_the_first_pong_does_not_end_the_wait():
    net, a, b = linked(None, None)
    ids = net.fill([a, b], 300)
    b.reboot(190)
    net.run(1.065)
    net.loss = 1
    net.run(70)
    assert (bool(b.links()), b.is_ready()) == (True, False)
    net.loss = 0.01
    b.wait_until_ready()
    assert b.lacking(ids) == 0


def test_a_server_that_lists_us_late_is_read_then():
    net = Network()
    a, b = net.add_server(), net.add_server()
    ids = net.fill([a], 300)
    net.skip(DAY)
    b.link(a)
    net.run(200)
    assert (b.is_ready(), b.lacking(ids)) == (True, 300)

    a.link(b)
    net.run(70)

    assert b.lacking(ids) == 0
