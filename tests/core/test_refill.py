"""Linked servers keep every packet through reboots. The link has a delay and loses 1 %."""

import random

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec, node
from srpnode.daemon.node.applications import pack_settings
from srpnode.daemon.node.refill import Outcome
from srpnode.daemon.state.cache_records import FORGETTING
from tests.support.core.linked import Network
from tests.support.core.world import CLUSTER, MARK_RELAYS, SUB, named

HOUR, DAY = 3_600, 86_400
WEEK = Application("cluster", cache_retention="7d")
OTHER = named("other")
MARK_SUPPLIES = 8
FETCHED, COMPARED = (Outcome.DONE, True), (Outcome.DONE, False)


def linked(*applications, count=2, net=None, **settings):
    net = net or Network()
    servers = [net.add_server(*applications, **settings) for _ in range(count)]
    net.link_all()
    net.run(10)
    return net, *servers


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


def newcomer_gets(net, server, number=1, seconds=40):
    member = net.client(number)
    member.join(server.endpoints[0])
    net.run(seconds)
    return member.got()


def outcomes(server):
    return {(link.outcome, link.uses_listings) for link in server.links()}


def among(ids, wanted):
    wanted = set(wanted)
    return [each for each in ids if each in wanted]


# --- rolling reboots


@pytest.mark.parametrize(("count", "down_s"), [(2, 30), (2, 200), (3, 30)])
def test_retained_packets_survive_a_rolling_reboot_in_their_order(count, down_s):
    net, *servers = linked(WEEK, count=count, sync_per_minute=0)
    old = net.fill(servers, 2000)
    net.skip(DAY)
    live = start_traffic(net)

    for server in servers:
        server.reboot(down_s)
        published = old + live
        server.wait_until_ready()
        assert server.missing(published) == [0, 0]

    assert among(newcomer_gets(net, servers[0]), old) == old


def test_a_packet_keeps_its_expiry_and_its_retention_through_reboots_and_a_restart():
    net, a, b = linked(WEEK)
    kept = net.fill([a, b], 5)
    brief = net.fill([a, b], 5, ttl=4 * HOUR * 1000)
    net.skip(3 * HOUR)
    reboot_in_turn(a, b)
    a.restart()
    b.stop()

    net.skip(HOUR - 300)
    assert a.identities[0].held() == kept + brief
    net.skip(600)
    assert a.identities[0].held() == kept
    net.skip(7 * DAY - 5 * HOUR)
    assert a.identities[0].held() == kept
    net.skip(HOUR)
    assert a.identities[0].held() == []


def run_short_lived_rooms(cache_bytes, reboots, seed=1):
    """The packets of each identity, half an hour after the time for the reboots."""
    net, a, b = linked(net=Network(seed=seed), cache_max_bytes=cache_bytes)
    draws = random.Random(seed)

    def publish():
        room = net.now_us // 10_000_000 + draws.randrange(10)
        endpoints = random.Random(room).sample(a.endpoints + b.endpoints, 4)
        up = [at for at in endpoints if at in net.hosts]
        net.publish(up[:2], size=900, sender=room, subcluster_id=named(f"room {room}"))
        net.client(net.now_us // 10_000_000 - 1).peer.alive = False

    net.every(0.5, publish)
    net.run(cache_bytes // 2000)
    assert a.count("cache_ejected") > 0
    end_us = net.now_us + 2000 * 1_000_000
    if reboots:
        reboot_in_turn(a, b)
    net.run((end_us - net.now_us) / 1e6)
    return [set(at.held()) for at in a.identities + b.identities]


@pytest.mark.long
def test_full_caches_go_on_evicting_as_without_reboots():
    """Even without reboots the four caches differ, by their payers, so the nearest one counts."""
    usual = run_short_lived_rooms(16_000_000, reboots=False)
    rebooted = run_short_lived_rooms(16_000_000, reboots=True)
    differences = [[len(ours - theirs) for theirs in usual] for ours in rebooted]
    assert max(min(row) for row in differences) < len(usual[0]) / 100


def test_rooms_keep_their_payers_although_one_client_brings_copies_of_all():
    net, a, b = linked(cache_max_bytes=1_000_000)
    rooms = [{"sender": number, "subcluster_id": named(str(number))} for number in range(150)]
    ids = [net.fill([a, b], 10, **room) for room in rooms]
    b.reboot()
    for room, packets in zip(rooms, ids, strict=True):
        net.fill([b], 1, packet_id=packets[-1], subcluster_id=room["subcluster_id"])
    b.wait_until_ready()

    net.fill([b], 1500, sender=200)

    assert b.missing([each for packets in ids for each in packets]) == [0, 0]


def test_a_full_cache_has_the_newest_packets_at_readiness():
    net, a, b = linked(cache_max_bytes=2_000_000)
    net.fill([a, b], 5000)
    live = start_traffic(net, a.endpoints, subcluster_id=SUB)
    b.reboot()
    only_here = net.fill([b], 20)
    net.run(3)
    published = only_here + live
    b.wait_until_ready()
    assert b.missing(published) == [0, 0]
    assert b.missing(a.identities[0].held()[30:-10]) == [0, 0]


def test_older_packets_evict_none_of_a_burst_that_only_the_rebooted_server_has():
    net, a, b = linked(cache_max_bytes=2_000_000)
    net.fill([a, b], 5000)
    b.reboot()
    burst = net.fill([b], 1500)
    b.wait_until_ready()
    assert [among(at.held(), burst) for at in b.identities] == [burst, burst]


@pytest.mark.parametrize("burst", [0, 100])
@pytest.mark.parametrize("count", [2, pytest.param(3, marks=pytest.mark.full)])
def test_packets_that_are_published_during_a_rolling_reboot_leave_last(count, burst):
    net, *servers = linked(count=count, cache_max_bytes=2_000_000)
    old = net.fill(servers, 5000)
    live = start_traffic(net, subcluster_id=SUB)
    for server in servers:
        server.reboot()
        net.run(2)
        live += net.publish(server.endpoints, burst)
        server.wait_until_ready()
        net.run(0.01)  # a publish may be on its way to the next server alone
    published = list(live)
    net.run(70)

    net.fill(servers, len(among(servers[0].identities[0].held(), old)) - 20)

    assert [server.missing(published) for server in servers] == [[0, 0]] * count


def test_packets_from_before_a_late_link_move_behind_the_fetched_ones():
    net, a, b = linked(cache_max_bytes=500_000)
    old = net.fill([a, b], 1100)
    net.loss = 1
    b.reboot()
    early = net.fill([b], 50)
    net.run(100)
    net.loss = 0.01
    b.wait_until_ready()
    assert b.missing(old[-900:] + early) == [0, 0]


def test_a_link_soon_after_the_start_replaces_no_packet_by_an_older_one():
    """All these packets have arrived since the start, so all count as recent."""
    net = Network()
    a, b = (net.add_server(cache_max_bytes=500_000) for _ in range(2))
    ids = {}
    for server in a, b:
        rooms = (named(f"{server.address} {room}") for room in range(600))
        ids[server] = [net.fill([server], 1, size=554, subcluster_id=room)[0] for room in rooms]
        net.run(100)

    net.link_all()
    b.wait_until_ready()
    net.run(100)

    assert b.missing(ids[b][-500:]) == [0, 0]


def test_a_flood_during_the_refill_loses_its_own_oldest_packets():
    net, a, b = linked(cache_max_bytes=500_000)
    quiet = net.fill([a, b], 400)
    b.reboot()
    flood = net.fill([b], 2000, sender=1, subcluster_id=OTHER)
    b.wait_until_ready()
    kept = among(b.identities[0].held(), flood)
    assert (b.missing(quiet), kept) == ([0, 0], flood[-len(kept) :])


@pytest.mark.parametrize("outage_s", [70, 200])
def test_a_server_is_not_ready_while_its_link_has_failed(outage_s):
    net, a, b = linked()
    ids = net.fill([a, b], 10_000)
    live = start_traffic(net, a.endpoints)
    b.reboot()
    net.run(3)

    net.loss = 1
    net.run(outage_s)
    assert min(b.missing(ids)) > 5000
    assert not any(link.has_ended() for link in b.links())

    net.loss = 0.01
    published = ids + live
    b.wait_until_ready()
    assert b.missing(published) == [0, 0]


@pytest.mark.parametrize(("count", "packets"), [(2, 9000), (3, 2000)])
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
        assert server.missing(published) == [0, 0]


def test_a_quiet_room_gets_into_a_cache_that_a_younger_busy_room_has_filled():
    net = Network()
    a, b = (net.add_server(WEEK, cache_max_bytes=500_000) for _ in range(2))
    quiet = net.fill([a], 50)
    net.skip(DAY)
    net.fill([a, b], 2000, sender=1, subcluster_id=OTHER)
    net.run(100)
    net.link_all()
    b.wait_until_ready()
    assert b.missing(quiet) == [0, 0]


def test_each_packet_crosses_once_for_each_identity_and_is_not_relayed():
    net, a, b = linked()
    ids = net.fill([a, b], 5000, size=800)
    start_traffic(net)
    b.reboot()
    member = net.client(1)
    member.join(b.endpoints[0])
    net.link_bytes = 0

    b.wait_until_ready()

    assert net.link_bytes < 2.5 * 5000 * len(member.peer.publish(bytes(800)))
    assert [among(at.held(), ids) for at in b.identities] == [ids, ids]
    assert among(member.got(), ids) == []


def test_only_listings_cross_between_equal_caches():
    net, a, b = linked()
    net.fill([a, b], 5000, size=800)
    b.restart()
    net.link_bytes = 0
    b.wait_until_ready()
    assert a.count("sync_packets") == 0
    assert net.link_bytes < 5000 * 120


@pytest.mark.parametrize(
    "link", [{"loss": 0.2}, {"jitter_ms": 20}, {"round_trip_ms": 600}, {"round_trip_ms": 0}]
)
def test_the_order_survives_other_links(link):
    net, a, b = linked(net=Network(**link))
    ids = net.fill([a, b], 2000)
    net.run(60)
    reboot_in_turn(b)
    assert [at.held() for at in b.identities] == [ids, ids]


# --- what the receiver takes


def test_a_smaller_cache_ends_with_the_newest_packets():
    net, a, b = linked()
    ids = []
    for _ in range(30):
        ids += net.fill([a, b], 100)
        net.run(10)
    b.settings["cache_max_bytes"] = 300_000
    reboot_in_turn(b)
    assert b.missing(ids[-500:]) == [0, 0]


def unequal_caches(ratio, rooms=1):
    """Both are full. The smaller one holds 625 packets."""
    net = Network()
    large, small = (net.add_server(cache_max_bytes=500_000 * each) for each in (ratio, 1))
    net.link_all()
    ids = []
    for number in range(130 * ratio):
        room = number % rooms
        ids += net.fill([large, small], 5, size=554, subcluster_id=named(str(room)))
        net.run(6)
    return net, large, small, ids


@pytest.mark.parametrize("action", ["restart", "reboot"])
@pytest.mark.parametrize(("ratio", "rooms"), [(2, 1), (3, 1), (2, 5)])
def test_a_smaller_cache_keeps_its_newest_packets_through_later_comparisons(ratio, rooms, action):
    net, _, small, ids = unequal_caches(ratio, rooms)

    getattr(small, action)()
    ids += net.fill([small], 10, subcluster_id=named("0"))
    net.run(1500)

    assert small.missing(ids[-500:]) == [0, 0]


def test_a_refill_that_never_ends_becomes_overdue_and_leaves_older_packets_in_place():
    net, a, b = linked()
    net.fill([a, b], 1, size=1024, sig=OTHER * 2)
    net.alter = lambda _source, _to, data: data if len(data) < 1250 else None
    b.reboot()
    net.run(850)
    assert not b.is_ready()
    net.run(60)
    assert (b.is_ready(), outcomes(b)) == (True, {(Outcome.OVERDUE, True)})
    older = net.fill([a, b], 5)
    net.run(1000)

    net.alter = lambda _source, _to, data: None if data[4] == codec.PUBLISH else data
    net.run(400)

    assert (outcomes(b), b.identities[0].held()[:5]) == ({FETCHED}, older)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda message: message, "drop_duplicate"),
        (lambda message: message[:20], "drop_summary"),
        (lambda message: b"guessed!" + message[8:], "drop_forged"),
    ],
    ids=["late", "short", "forged"],
)
def test_a_useless_listing_is_counted_by_its_reason(change, reason):
    net, crossed = Network(), []
    net.alter = lambda *datagram: crossed.append(datagram) or datagram[2]
    linked(net=net)
    frames = [(source, to, codec.decode(data)) for source, to, data in crossed]
    source, to, listing = next(each for each in reversed(frames) if each[2]["usr1"] == b"\7")
    before = net.servers[to[0]].count(reason)
    assert net.servers[to[0]].count("drop_forged") == 0

    fields = {"clock": listing["clock"], "usr1": b"\7", "message": change(listing["message"])}
    net.deliver(source, to, codec.encode(codec.SYNC, **fields))

    assert net.servers[to[0]].count(reason) == before + 1


@pytest.mark.parametrize(
    ("rules", "refused"),
    [({"denied": [OTHER]}, OTHER), ({"clusters": [CLUSTER], "clusters_allow": True}, None)],
)
def test_access_rules_apply_to_fetched_packets(rules, refused):
    net, a, b = linked()
    net.fill([a, b], 400, cluster_id=refused)
    allowed = net.fill([a, b], 10)
    b.settings["rules"] = node.pack_rules(**rules)
    reboot_in_turn(b)
    assert b.identities[0].held() == allowed


def test_the_receiver_retains_only_what_its_configuration_retains():
    net, a, b = linked(WEEK)
    net.fill([a, b], 300)
    net.skip(2 * DAY)
    recent = net.fill([a, b], 10)
    net.skip(DAY)
    b.applications = [Application("cluster", cache_retention="2d")]
    reboot_in_turn(b)
    assert b.identities[0].held() == recent


def test_a_new_link_does_not_undo_a_purge():
    net = Network()
    a, b = net.add_server(), net.add_server()
    net.fill([a, b], 300)
    b.command(node.FORGET, FORGETTING.pack(CLUSTER, b"", 0, 0, 0, 0))
    net.link_all()
    b.wait_until_ready()
    assert b.identities[0].held() == []


def test_an_invented_packet_does_not_hide_the_one_with_its_id():
    net, a, b = linked()
    (packet_id,) = net.fill([a, b], 1)
    b.reboot()
    net.fill([b], 1, packet_id=packet_id, usr2=b"invented")
    b.wait_until_ready()
    assert b.identities[0].held() == [packet_id, packet_id]


def test_a_copy_that_a_client_brings_first_costs_no_retention():
    net, a, b = linked(WEEK)
    ids = net.fill([a, b], 3)
    net.skip(2 * HOUR)
    b.reboot()
    net.fill([b], 1, packet_id=ids[1], ttl=4 * HOUR * 1000)
    b.wait_until_ready()
    net.skip(DAY)
    assert b.identities[0].held() == ids


def test_a_full_datagram_crosses():
    net, a, b = linked()
    fields = dict.fromkeys(("previous_id", "next_id", "usr2", "usr3", "usr4"), OTHER)
    net.fill([a, b], 1, size=1024, sig=OTHER * 2, **fields)
    reboot_in_turn(b)
    (original,), (copy,) = (server.identities[0].records() for server in (a, b))
    assert codec.decode(copy.datagram)["size"] == 1421
    assert copy.datagram[:1421] == original.datagram[:1421]


def test_a_packet_that_the_link_cannot_carry_blocks_no_other_and_stays_awaited():
    net, a, b = linked()
    large = net.fill([a, b], 1, size=1024, sig=OTHER * 2)
    small = net.fill([a, b], 500)
    unchanged = net.alter
    net.alter = lambda _source, _to, data: data if len(data) < 1250 else None
    b.reboot()
    net.run(30)
    assert (b.missing(small), {link.skipped for link in b.links()}) == ([0, 0], {1})
    assert not b.is_ready()

    net.alter = unchanged
    b.wait_until_ready(90)
    assert b.missing(large) == [0, 0]


# --- members


def newcomer_in_outage():
    """The link fails in a refill, and client 1 gets the retained packets that have come."""
    net, a, b = linked(WEEK, sync_per_minute=0)
    old = net.fill([a, b], 3000)
    last = net.fill([a, b], 5, subcluster_id=OTHER)
    net.skip(DAY)
    b.reboot()
    net.run(2.5)
    net.loss = 1
    assert 0 < len(newcomer_gets(net, b)) < 3000
    return net, b, old, last


@pytest.mark.parametrize("outage_s", [260, 2000])
def test_a_newcomer_gets_what_is_here_during_an_outage_and_the_rest_afterwards(outage_s):
    net, b, old, last = newcomer_in_outage()
    other = net.client(2, subcluster=OTHER)
    net.every(30, lambda: other.join(b.endpoints[0]))
    net.run(outage_s)
    net.loss = 0.01
    net.run(120)
    assert (set(net.client(1).got()), other.got()) == (set(old), last)


def test_a_member_that_joins_before_the_source_responds_gets_the_week():
    net, a, b = linked(WEEK)
    old = net.fill([a, b], 200)
    net.skip(DAY)
    net.loss = 1
    b.reboot()
    member = net.client(1)
    net.every(30, lambda: member.join(b.endpoints[0]))
    net.run(70)
    net.loss = 0.01
    net.run(200)
    assert member.got() == old


def test_repeated_readings_do_not_interrupt_a_newcomer():
    net, a, b = linked(WEEK)
    old = net.fill([a, b], 3000)
    net.fill([a, b], 1, size=1024, sig=OTHER * 2, subcluster_id=OTHER)
    net.skip(DAY)
    net.alter = lambda _source, _to, data: data if len(data) < 1250 else None
    b.reboot()
    net.run(30)
    assert newcomer_gets(net, b, seconds=400) == old


@pytest.mark.parametrize("join_s", [0.2, 20])
def test_a_member_with_a_part_of_the_week_gets_the_rest_after_a_restart(join_s):
    net, b, old, _ = newcomer_in_outage()
    net.loss = 0.01
    b.restart()
    net.run(join_s)
    assert set(newcomer_gets(net, b, seconds=80)) == set(old)


def test_a_fetch_that_brings_no_retained_packet_neither_delays_nor_repeats_them():
    net, a, b = linked(WEEK, sync_per_minute=0)
    old = net.fill([a, b], 20)
    net.skip(DAY)
    net.fill([a], 4000, subcluster_id=OTHER)
    b.restart()
    net.run(2)

    assert newcomer_gets(net, b, seconds=1) == old
    assert not b.is_ready()
    net.run(120)
    assert among(net.client(1).got(), old) == old


def test_a_new_link_delays_no_retained_packet_that_is_here_and_adds_the_others():
    net = Network()
    a, b = (net.add_server(WEEK, sync_per_minute=0) for _ in range(2))
    theirs, ours = net.fill([a], 4000), net.fill([b], 20)
    net.skip(DAY)
    net.link_all()
    net.run(1)

    assert newcomer_gets(net, b, seconds=1)[:20] == ours
    assert not b.is_ready()
    net.run(120)
    assert set(net.client(1).got()) == set(ours + theirs)


def test_connected_members_do_not_get_the_week_again_but_newcomers_get_all_of_it():
    net, a, b = linked(WEEK, sync_per_minute=0)
    net.fill([a, b], 3000, subcluster_id=OTHER)
    old = net.fill([a, b], 20)
    net.skip(DAY)
    members = [net.client(number) for number in range(1, 61)]
    for number, member in enumerate(members):
        member.join(a.endpoints[number % 2])
    b.reboot()
    early, late = net.client(100), net.client(101, subcluster=OTHER)

    for member in (*members, early):
        member.join(b.endpoints[0])
    net.run(3)
    late.join(b.endpoints[0])
    assert not b.is_ready()
    net.run(100)

    assert [member.got() for member in (*members, early)] == [old] * 61
    assert len(late.got()) == len(set(late.got())) == 3000


def test_a_member_is_offered_a_comparison_after_the_fetch():
    net, a, b = linked(separate_rooms=False)
    net.fill([a, b], 100)
    b.reboot()
    member = net.client(1)
    member.join(b.endpoints[0])
    b.wait_until_ready()
    member.peer.received.clear()
    net.run(120)
    assert [sent.type for sent in member.peer.received].count(codec.SYNC) == 1


# --- a source that changes


def interrupted(*applications, **settings):
    net, a, b, *others = linked(*applications, **settings)
    ids = net.fill([a, b, *others], 4000)
    b.reboot()
    net.run(2.5)
    assert 0 < min(b.missing(ids)) < 4000
    return net, ids, a, b, *others


def test_a_source_may_restart():
    _, ids, a, b = interrupted()
    a.restart()
    b.wait_until_ready(60)
    assert [at.held() for at in b.identities] == [ids, ids]


def test_a_source_may_reboot():
    _, _, a, b = interrupted()
    reboot_in_turn(a, down_s=3)
    b.wait_until_ready(60)
    assert [a.missing(at.held()) for at in b.identities] == [[0, 0], [0, 0]]


def test_a_source_may_reorder_its_cache():
    net, ids, a, b = interrupted()
    ids += net.fill([a], 10, cluster_id=OTHER)
    b.reboot(0)
    net.run(2.5)
    b.unlink(a.endpoints[1])
    a.command(node.APPLICATIONS, pack_settings([Application("cluster", cache_bytes=8_000_000)]))
    b.wait_until_ready(60)
    assert b.missing(ids) == [0, 0]


def test_a_source_may_evict_faster_than_it_is_read():
    net, a, b = linked(cache_max_bytes=1_000_000)
    quiet = net.fill([a, b], 10, sender=5, subcluster_id=OTHER)
    b.reboot()
    net.every(0.1, lambda: net.publish(a.endpoints, 300, hops=16))
    b.wait_until_ready(20)
    assert b.missing(quiet) == [0, 0]


def test_a_dead_source_suspends_neither_the_other_sources_nor_repairs():
    net, ids, a, b, c = interrupted(count=3)
    a.stop()
    net.run(40)
    assert b.missing(ids) == [0, 0]

    lost = net.fill([c], 5) + net.publish(
        b.endpoints[:1], hops=16, peer={"port": 9001, "traits": 0}
    )
    net.run(70)
    assert b.missing(lost) == [0, 0]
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
    net, a, b = linked(Application("cluster", bytes_per_second=20_000), **limit)
    ids = net.fill([a, b], 3000)
    start_traffic(net, a.endpoints)
    reboot_in_turn(b)
    assert b.missing(ids) == [0, 0]
    drops = "bandwidth", "address_bandwidth", "application_bandwidth", "sync_share"
    assert [a.count(f"drop_{name}") for name in drops] == [0] * 4


# --- servers that supply no cache


def hide_mark(_source, _to, data):
    """Makes a pong that of 0.12.0."""
    if data[4] != codec.PONG:
        return data
    at = data.index(b"srp1") + 5
    return data[:at] + bytes([data[at] & ~(MARK_SUPPLIES | MARK_RELAYS)]) + data[at + 1 :]


def test_each_identity_of_a_released_server_gets_live_packets():
    net = Network(loss=0)
    net.alter = hide_mark
    _, a, b = linked(net=net)
    net.run(30)  # until siblings have told each other that they reach the link
    receivers = []
    net.alter = lambda _source, to, _data: receivers.append(to)

    net.publish(a.endpoints[:1])
    net.run(0.001)

    assert sorted(receivers) == b.endpoints


def test_a_released_server_is_compared_with_and_fetched_after_its_upgrade():
    net = Network(loss=0)
    unchanged, net.alter = net.alter, hide_mark
    _, a, b = linked(net=net)
    ids = net.fill([a, b], 900)
    reboot_in_turn(b)
    assert (outcomes(b), b.missing(ids)) == ({COMPARED}, [0, 0])

    net.alter = unchanged
    net.run(40)
    assert outcomes(b) == {FETCHED}


def test_silence_does_not_mean_a_released_server():
    net, _, b = linked()
    net.loss = 1
    b.reboot()
    net.run(1000)
    assert not any(link.has_responded for link in b.links())


def test_silence_after_the_first_pong_does_not_end_the_wait():
    net, a, b = linked()
    ids = net.fill([a, b], 300)
    b.reboot(190)
    net.run(1.045)
    net.loss = 1
    net.run(70)
    assert (Outcome.WAITING, True) in outcomes(b)
    net.loss = 0.01
    b.wait_until_ready()
    assert b.missing(ids) == [0, 0]


@pytest.mark.parametrize(("per_second", "has_ended"), [(0, True), (5, True), (50, False)])
def test_the_wait_for_summaries_ends_when_few_packets_arrive(per_second, has_ended):
    net = Network()
    a, b = net.add_server(), net.add_server()
    net.every(1, lambda: net.publish(b.endpoints, per_second, hops=16))
    b.link(a)
    net.run(44)
    assert not b.is_ready()
    net.run(36)
    assert b.is_ready() == has_ended


def test_a_server_that_lists_us_late_is_fetched_then():
    net = Network()
    a, b = net.add_server(separate_rooms=False), net.add_server()  # b is a stranger to a at first
    ids = net.fill([a], 3000)
    b.link(a)
    net.run(10)
    assert 0 < min(b.missing(ids)) < 3000
    a.link(b)
    b.wait_until_ready()
    assert (outcomes(b), b.missing(ids)) == ({FETCHED}, [0, 0])
