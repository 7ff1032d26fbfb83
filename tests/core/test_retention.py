"""cache_retention: new plain members get old packets, and everybody else sees the usual cache."""

import io

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec, node
from srpnode.daemon.state.cache_records import FORGETTING
from srpnode.daemon.state.handover import read_cache
from tests.core.syncing import got
from tests.support.core import inside
from tests.support.core.applications import Host
from tests.support.core.disk import write_cache
from tests.support.core.world import CLUSTER, SUB, Peer, named, only, with_cookie

HOUR, DAY = 3_600, 86_400
WEEK = Application("cluster", cache_retention="7d")
FETCHES_ROOMS = 8
SWEEP_S = 200  # every entry is looked at, and a fading one leaves the summaries


def publish(host, count, room=SUB, **fields):
    return host.publish("cluster", count, **{"size": 100, "subcluster_id": room, **fields})


def wait(host, seconds):
    """Jumps, so connected peers are gone afterwards."""
    host.pass_time(seconds - SWEEP_S)
    host.advance(SWEEP_S)


def join(host, number=1, room=SUB, **values):
    peer = host.prove(Peer(f"198.51.{number}.1", subcluster=room, **values))
    host.send(peer, peer.join())
    return peer


def newcomer_gets(host, number=1, room=SUB, seconds=2, **values):
    peer = join(host, number, room, **values)
    host.advance(seconds)
    return got(peer)


def offer_again(host, packet_id, **fields):
    peer = host.prove(Peer("192.0.2.9", subcluster=SUB))
    fields |= {"packet_id": packet_id}
    return host.send(peer, peer.publish(bytes(100), **fields))


def restarted(host, *applications):
    write_cache(host.node, file := io.BytesIO())
    new = Host(*applications, seed=b"s" * 32, mono_us=host.mono_us + 1_000_000)
    assert read_cache(new.node, file)[1] == ""
    return new


def purge(host, age_s):
    question = bytearray(FORGETTING.pack(CLUSTER, b"", 0, age_s, 0, 0))
    while host.node.run_command(node.FORGET, question):
        pass
    return FORGETTING.unpack(question)[-1]


def test_a_new_member_gets_its_room_after_six_days_and_nothing_after_seven():
    host = Host(WEEK)
    publish(host, 30, ttl=1000)
    wait(host, 2 * SWEEP_S)  # frees entries, so that their order is not that of arrival
    old = publish(host, 40)
    publish(host, 5, named("other room"))
    wait(host, 6 * DAY)
    current = publish(host, 3)

    member = join(host)
    host.advance(100)

    assert got(member) == current + old
    copies = [each.frame for each in only(member.received, codec.PUBLISH)][3:]
    assert {(each["hops"], each["ttl"]) for each in copies} == {(16, 60_000)}
    assert host.count("cache_retained") == 45
    inside.check(host.node)
    wait(host, DAY)
    assert newcomer_gets(host, 2) == current


def test_only_the_default_lifetime_of_that_application_is_retained():
    host = Host(WEEK, Application("plain"), cache_retention=0)
    retained = publish(host, 1)
    retained += publish(host, 1, ttl=codec.TTL_MS - 600_000)  # as from another node's cache
    publish(host, 1, ttl=5 * HOUR * 1000)
    host.publish("plain", 1)
    host.publish("unnamed", 1)
    wait(host, 7 * HOUR)
    assert (host.held("cluster"), host.cached()) == (retained, 2)


def test_a_peer_without_a_room_gets_the_packets_of_its_cluster():
    host = Host(WEEK)
    old = publish(host, 3, None)
    wait(host, DAY)
    assert newcomer_gets(host, room=None, seconds=35) == old


def test_a_client_that_fetches_its_rooms_gets_none():
    host = Host(WEEK)
    publish(host, 3)
    wait(host, DAY)
    assert newcomer_gets(host, seconds=70, traits=FETCHES_ROOMS) == []
    assert host.cached() == 3


def test_summaries_pages_and_answers_are_those_of_a_node_without_retention():
    def observe(host):
        (old, *_) = publish(host, 50)
        wait(host, DAY)
        current = publish(host, 2)
        host.advance(5)
        peer = join(host, traits=FETCHES_ROOMS)
        pong = only(host.send(peer, peer.ping()), codec.PONG)[0]
        digest = sum(int.from_bytes(each[:4]) for each in current) % 2**32
        pages = [bytes(16) + b"\xff" * 8 + each.to_bytes(4) for each in (0, digest)]
        room = {"cluster_id": CLUSTER, "subcluster_id": SUB, "usr1": b"\1"}
        for question in (
            *(codec.encode(codec.SYNC, message=page, **room) for page in pages),
            peer.query(old, named("query"), host.wall_ms),
            peer.summary([]),
            peer.summary([old], old.hex()[0]),
        ):
            host.send(peer, with_cookie(question, pong))
        host.advance(5)
        assert set(got(peer)) == set(current)
        sent = only(peer.received, codec.SYNC, codec.QUERY, codec.PUBLISH)
        return host.node.gauges()["summary"], [each.frame["message"] for each in sent]

    assert observe(Host(WEEK)) == observe(Host())


def test_a_member_and_a_linked_node_that_stay_get_nothing_more():
    def observe(*applications):
        linked = Peer("203.0.113.6")
        host = Host(*applications, siblings=(linked,), cache_ttl=300)
        host.advance(1)
        member = join(host)
        ids, summaries = publish(host, 5), []
        for _ in range(40):
            host.send(member, member.join())
            host.advance(30)
            summaries.append(host.node.gauges()["summary"])
        return ids, got(member), got(linked), summaries

    ids, to_member, to_linked, summaries = observe(Application("cluster", cache_retention="15min"))
    assert to_member == to_linked == ids
    assert summaries == observe()[-1]


def test_a_reference_peer_whose_joins_go_to_other_nodes_gets_them_once():
    host = Host(WEEK)
    old = publish(host, 3)
    wait(host, DAY)
    member = join(host)
    host.advance(20 * host.keep_alive)
    host.send(member, member.join())
    host.advance(35)
    assert got(member) == old


def test_after_a_restart_members_get_only_what_they_have_not_had():
    host, other = Host(WEEK), named("other room")
    old, elsewhere = publish(host, 3), publish(host, 2, other)
    wait(host, DAY)
    assert newcomer_gets(host, 1) == old
    assert got(join(host, 2)) == []

    host = restarted(host, WEEK)
    host.advance(600)

    assert newcomer_gets(host, 1, seconds=35) == []
    assert newcomer_gets(host, 1, other) == elsewhere
    assert newcomer_gets(host, 2) == old
    assert newcomer_gets(host, 3) == old


def test_a_new_peer_at_the_endpoint_of_a_member_gets_them_too():
    host = Host(WEEK)
    old = publish(host, 3)
    wait(host, DAY)
    assert newcomer_gets(host) == old

    successor = join(host, peer_id=named("successor"))
    host.advance(35)
    host.send(successor, successor.join())
    host.advance(35)

    assert got(successor) == old


def test_a_member_that_gets_its_name_back_does_not_get_them_again():
    host = Host(WEEK)
    old = publish(host, 3)
    wait(host, DAY)
    member = join(host)
    host.advance(2)
    assert got(member) == old
    member.received.clear()
    thief = Peer("192.0.2.7", peer_id=member.peer_id)
    to_thief = only(host.send(thief, thief.ping()), codec.PING)[0]
    host.send(thief, thief.pong(to_thief))
    host.pass_time(0.7)
    (to_member,) = only(host.send(thief, thief.pong(to_thief)), codec.PING)
    assert host.holder(member.peer_id) == thief.endpoint

    host.send(member, member.pong(to_member))
    host.advance(35)
    host.send(member, member.join())
    host.advance(35)

    assert (host.holder(member.peer_id), got(member)) == (member.endpoint, [])


def test_more_newcomers_than_jobs_all_get_everything_once_at_their_rate():
    host = Host(WEEK, sync_jobs=2, sync_per_minute=20)
    old = publish(host, 30)
    wait(host, DAY)
    members = [join(host, number) for number in range(3)]
    host.advance(5)
    assert 0 < len(got(members[0])) < len(old)
    host.advance(200)
    assert [got(member) for member in members] == [old] * 3


def test_no_copy_renews_the_age_and_the_last_copy_does_not_come_back():
    host = Host(WEEK)
    (old,) = publish(host, 1)
    for seconds in (5 * HOUR, 6 * DAY):
        wait(host, seconds)
        offer_again(host, old)
    host = restarted(host, WEEK)
    wait(host, 18 * HOUR)
    assert host.cached() == 1
    wait(host, HOUR + SWEEP_S)
    offer_again(host, old, hops=16, ttl=60_000)
    assert host.cached() == 0
    wait(host, 7 * HOUR)
    offer_again(host, old)
    assert host.cached() == 1, "the ID is not remembered for ever"


def test_a_purge_takes_the_true_age_and_holds_for_the_whole_retention():
    host = Host(WEEK)
    (old,) = publish(host, 1)
    wait(host, 2 * DAY)
    (young,) = publish(host, 1)
    wait(host, DAY)
    (current,) = publish(host, 1)

    assert purge(host, 2 * DAY) == 1
    assert host.held("cluster") == [young, current]
    assert purge(host, 0) == 2
    wait(host, 3 * DAY)
    for each in (old, young, current):
        offer_again(host, each)

    assert newcomer_gets(host) == []
    assert host.node.gauges()["summary"] == Host().node.gauges()["summary"]
    inside.check(host.node)


@pytest.mark.parametrize("change", ["reload", "restart"])
@pytest.mark.parametrize(
    ("retention", "left"), [("30d", 2), ("2d", 1), ("off", 0), (None, 0)], ids=str
)
def test_a_new_retention_applies_to_retained_packets(change, retention, left):
    host = Host(WEEK)
    ids = publish(host, 1)
    wait(host, 5 * DAY)
    ids += publish(host, 1)
    wait(host, DAY)
    applications = [Application("cluster", cache_retention=retention)] if retention else []

    if change == "reload":
        host.configure(*applications)
    else:
        host = restarted(host, *applications)
    wait(host, 2 * DAY if retention == "30d" else SWEEP_S)

    assert newcomer_gets(host) == ids[2 - left :]
    assert host.node.gauges()["summary"] == Host().node.gauges()["summary"]


@pytest.mark.parametrize("change", ["reload", "restart"])
def test_turning_it_on_retains_what_is_cached(change):
    host = Host()
    ids = publish(host, 2)
    wait(host, HOUR)
    if change == "reload":
        host.configure(WEEK)
    else:
        host = restarted(host, WEEK)
    wait(host, 6 * DAY)
    assert newcomer_gets(host) == ids


def fill_with_retained(host):
    """From many addresses, none of which has a large share."""
    for number in range(300):
        host.publisher = Peer(f"198.{number // 200 + 18}.{number % 200}.1", cluster=None)
        publish(host, 1, named(f"room {number}"), size=1000)
    wait(host, DAY)
    host.publisher = Peer("192.0.2.1", cluster=None)
    return host.held("cluster")


def test_a_full_cache_evicts_retained_packets_first_and_relays_none():
    host = Host(WEEK)
    old = fill_with_retained(host)
    member = join(host, room=named("no packets"))
    current = host.publish("unnamed", 40)
    assert host.held("unnamed") == current
    assert host.held("cluster") == old[40:]
    assert not set(got(member)) & set(old)
    inside.check(host.node)


def test_a_flood_from_one_address_leaves_most_retained_packets():
    host = Host(WEEK)
    old = fill_with_retained(host)
    host.publish("unnamed", 1000)
    assert len(host.held("cluster")) > 0.7 * len(old)


def test_a_busy_room_gives_up_its_own_retained_packets_first():
    host = Host(Application("cluster", cache_retention="7d", cache_bytes=100_000))
    quiet, old = publish(host, 2, named("quiet")), publish(host, 20, size=1000)
    wait(host, DAY)
    current = publish(host, 70, size=1000)
    host.publish("unnamed", 400)
    evicted = 92 - len(host.held("cluster"))
    assert 0 < evicted < 20
    assert host.held("cluster") == quiet + old[evicted:] + current


RESERVED = Application("cluster", cache_retention="7d", cache_bytes=250_000)
FRESH = named("fresh room")


def fill_from_one_address(host, rooms=20):
    """Retains packets of the usual publisher, in rooms that are each smaller than a busy one."""
    for number in range(rooms):
        publish(host, 300 // rooms, named(f"room {number}"), size=1000)
    wait(host, DAY)
    return host.held("cluster")


def lost(host, ids, cluster="cluster"):
    return len(set(ids) - set(host.held(cluster)))


@pytest.mark.parametrize("change", [None, "reload", "restart"])
@pytest.mark.parametrize("application", [WEEK, RESERVED], ids=["shared", "reserved"])
@pytest.mark.parametrize("rooms", [1, 20])
def test_an_address_loses_its_retained_packets_before_its_current_ones(rooms, application, change):
    host = Host(application)
    old = fill_from_one_address(host, rooms)
    if change == "reload":
        host.configure(Application("new", cache_bytes=2000), application)
    elif change == "restart":
        host = restarted(host, application)
        host.published = 1000

    current = publish(host, 180, FRESH, size=1000)

    assert lost(host, current) == 0
    assert lost(host, old) > 150


def test_that_holds_across_applications_and_while_others_publish():
    host = Host(WEEK)
    fill_from_one_address(host)
    current = host.publish("unnamed", 130)
    host.publisher = Peer("192.0.2.1", cluster=None)
    current += host.publish("unnamed", 50, subcluster_id=FRESH)
    assert lost(host, current, "unnamed") == 0
    inside.check(host.node)


def test_a_smaller_reservation_keeps_the_current_packets():
    host = Host(RESERVED)
    fill_from_one_address(host)
    current = publish(host, 70, FRESH, size=1000)
    host.configure(Application("cluster", cache_retention="7d", cache_bytes=100_000))
    assert lost(host, current) == 0


def test_retained_packets_go_first_even_if_a_current_one_is_older():
    host = Host(WEEK, separate_rooms=False)  # or else the copy is an upload, which renews nothing
    (renewed,) = publish(host, 1)
    for number in range(200):
        host.publisher = Peer(f"198.18.{number}.1", cluster=None)
        publish(host, 1, named(f"room {number}"), size=1000)
    wait(host, 5 * HOUR)
    offer_again(host, renewed)
    wait(host, 2 * HOUR)

    current = [renewed]
    for number in range(100):
        host.publisher = Peer(f"198.19.{number}.1", cluster=None)
        current += publish(host, 1, named(f"new room {number}"), size=1000)

    assert host.count("cache_ejected") > 0
    assert lost(host, current) == 0


def test_a_flood_into_one_room_of_an_address_leaves_most_of_its_other_rooms():
    host = Host(WEEK)
    old = fill_from_one_address(host)
    publish(host, 1, FRESH)
    host.publisher = Peer("192.0.2.1", cluster=None)
    publish(host, 1000, FRESH, size=1000)
    assert lost(host, old) < 0.55 * len(old)


def test_a_flood_through_another_node_leaves_most_packets_that_came_that_way():
    linked = Peer("203.0.113.6", cluster=None)
    host = Host(WEEK, siblings=(linked,), introducer_per_minute=0)
    host.publisher = linked
    old = fill_from_one_address(host)
    host.advance(60)
    host.publish("unnamed", 1000)
    assert 0 < lost(host, old) < 0.55 * len(old)
