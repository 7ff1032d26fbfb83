"""cache_retention: new plain members get old packets, and everybody else sees the usual cache."""

import pytest

from srpnode.archive import pushes
from srpnode.config.schema import Application
from srpnode.core import codec
from tests.support.core.archived import DAY_S, HOUR_S, SWEEP_S, Server
from tests.support.core.world import CLUSTER, SUB, Peer, named, only, with_cookie

WEEK = Application("cluster", cache_retention="7d")
FETCHES_ROOMS = 8


def got(peer):
    return [each.frame["packet_id"] for each in only(peer.received, codec.PUBLISH)]


class Program(Peer):
    """Its pongs have its uptime, as those of the reference peer do."""

    def start(self, server, uptime_s=0):
        self.server, self.started_ms = server, server.wall_ms - 1000 * uptime_s
        return self

    def pong(self, ping, **message):
        return super().pong(ping, uptime=self.server.wall_ms - self.started_ms, **message)


def join(server, number=1, room=SUB, uptime_s=0, **values):
    peer = Program(f"198.51.{number}.1", subcluster=room, **values).start(server, uptime_s)
    server.prove(peer)
    server.send(peer, peer.join())
    return peer


def newcomer_gets(server, number=1, room=SUB, seconds=5, **values):
    peer = join(server, number, room, **values)
    server.advance(seconds)
    return got(peer)


def test_a_new_member_gets_its_room_after_six_days_and_nothing_after_seven():
    server = Server(WEEK)
    server.publish(30, ttl=1000)
    server.wait(2 * SWEEP_S)
    old = server.publish(40)
    server.publish(5, named("other room"))
    server.wait(6 * DAY_S)
    current = server.publish(3)

    member = join(server)
    server.advance(100)

    assert got(member) == current + old
    copies = [each.frame for each in only(member.received, codec.PUBLISH)][3:]
    assert {(each["hops"], each["ttl"]) for each in copies} == {(16, 60_000)}
    server.wait(DAY_S)
    assert sorted(newcomer_gets(server, 2)) == sorted(current)


def test_only_the_packets_of_that_application_without_a_ttl_are_sent():
    server = Server(WEEK, Application("plain"))
    retained = server.publish()
    retained += server.publish(ttl=codec.TTL_MS - 600_000)  # as from another node's cache
    server.publish(ttl=5 * HOUR_S * 1000)
    server.publish(cluster="plain")
    server.wait(7 * HOUR_S)

    assert newcomer_gets(server) == retained
    assert newcomer_gets(server, 2, cluster=named("plain")) == []


def test_a_peer_without_a_room_gets_the_packets_of_its_cluster():
    server = Server(WEEK)
    old = server.publish(3, None)
    server.wait(DAY_S)
    assert newcomer_gets(server, room=None, seconds=35) == old


def test_a_client_that_fetches_its_rooms_gets_none():
    server = Server(WEEK)
    server.publish(3)
    server.wait(DAY_S)
    assert newcomer_gets(server, seconds=70, traits=FETCHES_ROOMS) == []
    assert len(server.read()) == 3


def test_summaries_pages_and_answers_are_those_of_a_node_without_retention():
    def observe(server):
        (old, *_) = server.publish(50)
        server.wait(DAY_S)
        current = server.publish(2)
        server.advance(5)
        peer = join(server, traits=FETCHES_ROOMS)
        pong = only(server.send(peer, peer.ping()), codec.PONG)[0]
        digest = sum(int.from_bytes(each[:4]) for each in current) % 2**32
        pages = [bytes(16) + b"\xff" * 8 + each.to_bytes(4) for each in (0, digest)]
        room = {"cluster_id": CLUSTER, "subcluster_id": SUB, "usr1": b"\1"}
        for question in (
            *(codec.encode(codec.SYNC, message=page, **room) for page in pages),
            peer.query(old, named("query"), server.wall_ms),
            peer.summary([]),
            peer.summary([old], old.hex()[0]),
        ):
            server.send(peer, with_cookie(question, pong))
        server.advance(5)
        assert set(got(peer)) == set(current)
        sent = only(peer.received, codec.SYNC, codec.QUERY, codec.PUBLISH)
        return server.node.gauges()["summary"], [len(each.frame["message"]) for each in sent]

    assert observe(Server(WEEK)) == observe(Server())


def test_a_reference_peer_whose_joins_go_to_other_nodes_gets_them_once():
    server = Server(WEEK)
    old = server.publish(3)
    server.wait(DAY_S)
    member = join(server)
    server.advance(20 * server.keep_alive)
    server.send(member, member.join())
    server.advance(35)
    assert got(member) == old


@pytest.mark.parametrize("is_killed", [False, True])
def test_after_a_restart_members_get_only_what_they_have_not_had(is_killed):
    server, other = Server(WEEK, on_disk=True), named("other room")
    old, elsewhere = server.publish(3), server.publish(2, other)
    server.wait(DAY_S)
    assert newcomer_gets(server, 1) == old
    assert got(join(server, 2)) == []
    server.save()

    server.restart(is_killed=is_killed)
    server.advance(600)

    assert newcomer_gets(server, 1, seconds=35, uptime_s=605) == []
    assert newcomer_gets(server, 1, other, uptime_s=640) == elsewhere
    assert newcomer_gets(server, 2, uptime_s=640) == old
    assert newcomer_gets(server, 3) == old


def test_a_program_that_starts_again_with_its_peer_id_gets_them_again():
    server = Server(WEEK)
    old = server.publish(3)
    server.wait(DAY_S)
    assert newcomer_gets(server) == old
    server.wait(300)

    program = join(server)
    server.advance(2 * server.keep_alive)  # until a pong has shown its uptime
    server.send(program, program.join())
    server.advance(5)

    assert got(program) == old


def test_a_new_peer_at_the_endpoint_of_a_member_gets_them_too():
    server = Server(WEEK)
    old = server.publish(3)
    server.wait(DAY_S)
    assert newcomer_gets(server) == old

    successor = join(server, peer_id=named("successor"))
    server.advance(35)
    server.send(successor, successor.join())
    server.advance(35)

    assert got(successor) == old


def test_a_member_that_gets_its_name_back_does_not_get_them_again():
    server = Server(WEEK)
    old = server.publish(3)
    server.wait(DAY_S)
    member = join(server)
    server.advance(2)
    assert got(member) == old
    member.received.clear()
    thief = Peer("192.0.2.7", peer_id=member.peer_id)
    to_thief = only(server.send(thief, thief.ping()), codec.PING)[0]
    server.send(thief, thief.pong(to_thief))
    server.pass_time(0.7)
    (to_member,) = only(server.send(thief, thief.pong(to_thief)), codec.PING)
    assert server.holder(member.peer_id) == thief.endpoint

    server.send(member, member.pong(to_member))
    server.advance(35)
    server.send(member, member.join())
    server.advance(35)

    assert (server.holder(member.peer_id), got(member)) == (member.endpoint, [])


def test_more_newcomers_than_jobs_all_get_everything_once_at_their_rate(monkeypatch):
    monkeypatch.setattr(pushes, "JOBS_MAX", 2)
    server = Server(WEEK, sync_per_minute=20)
    old = server.publish(30)
    server.wait(DAY_S)
    members = [join(server, number) for number in range(3)]
    server.advance(5)
    assert 0 < len(got(members[0])) < len(old)

    for _ in range(10):
        for member in members:
            server.send(member, member.join())
        server.advance(30)

    assert [got(member) for member in members] == [old] * 3


def test_a_member_gets_only_as_many_of_all_its_rooms_as_it_can_remember(monkeypatch):
    monkeypatch.setattr(pushes, "HORIZON_PACKETS", 30)
    server, other = Server(WEEK), named("other room")
    ids = server.publish(20)
    server.wait(HOUR_S)
    ids += server.publish(20, other)
    server.wait(DAY_S)

    member = join(server)
    member.subcluster = other
    server.send(member, member.join())
    server.advance(10)

    assert got(member) == ids[-30:]


def test_a_purge_takes_the_true_age_and_holds_for_the_whole_retention():
    server = Server(WEEK)
    ids = server.publish()
    server.wait(2 * DAY_S)
    ids += server.publish()
    server.wait(DAY_S)
    ids += server.publish()

    assert server.purge(CLUSTER, age_s=2 * DAY_S) == 1
    assert server.list_stored() == ids[1:]
    assert server.purge(CLUSTER) == 2
    server.wait(3 * DAY_S)
    server.publish_copies(ids)

    assert newcomer_gets(server) == []


@pytest.mark.parametrize(("retention", "left"), [("30d", 2), ("4d", 1), ("off", 0), (None, 0)])
def test_a_new_retention_applies_to_retained_packets(retention, left):
    server = Server(WEEK)
    ids = server.publish()
    server.wait(5 * DAY_S)
    ids += server.publish()
    server.wait(DAY_S)

    server.configure(*[Application("cluster", cache_retention=retention)] if retention else [])
    server.wait(2 * DAY_S)

    assert newcomer_gets(server) == ids[2 - left :]


def test_turning_it_on_sends_what_already_waits():
    server = Server()
    ids = server.publish(2)
    server.wait(DAY_S)

    server.configure(WEEK)

    assert newcomer_gets(server) == ids
