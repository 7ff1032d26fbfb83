"""A packet is confirmed only once it is on the disk, and from there it survives any restart."""

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec
from tests.support.core.archived import DAY_S, HOUR_S, READ_ONLY, SOUND, STALLED, Server
from tests.support.core.walker import Walker, tags
from tests.support.core.world import SUB, Peer, named, only

LACKING, WITHHELD, CONFIRMED = 1, 2, 3
OUTBOX_LIST = b"\x09"
FETCHES_ROOMS = 8


def ask(server, packet_id):
    peer = server.prove(Peer("198.51.100.9"))
    request = codec.encode(codec.SYNC, usr1=OUTBOX_LIST, message=packet_id[:6] + b"\0")
    sent = server.send(peer, request) + server.advance(2)
    (response,) = [each for each in only(sent, codec.SYNC) if each.to == peer.endpoint]
    return response.frame["message"][6]


@pytest.fixture
def server():
    return Server(on_disk=True)


@pytest.mark.parametrize("is_killed", [False, True])
def test_every_saved_packet_survives_in_order(is_killed):
    server = Server(Application("chat", cache_bytes=100_000), on_disk=True)
    ids = {"chat": [], "unnamed": []}
    for _ in range(3):
        for cluster, held in ids.items():
            held += tags(server.publish(10, cluster=cluster))
        server.save()
        server.restart(1, is_killed=is_killed, is_reboot=True)

    assert {cluster: server.read(cluster=cluster) for cluster in ids} == ids


def test_a_stop_saves_the_packets_that_nobody_has_asked_about(server):
    ids = server.publish(3)

    server.restart()

    assert server.read() == tags(ids)


@pytest.mark.parametrize("state", [STALLED, READ_ONLY])
def test_a_packet_is_confirmed_only_once_a_kill_would_keep_it(server, state):
    assert ask(server, named("0")) == LACKING
    server.disk_state = state
    (packet_id,) = server.publish()
    server.advance(100)
    assert ask(server, packet_id) == WITHHELD

    server.disk_state = SOUND
    server.advance(5)

    assert ask(server, packet_id) == CONFIRMED
    server.restart(is_killed=True)
    assert (server.read(), ask(server, packet_id)) == (tags([packet_id]), CONFIRMED)


def test_an_outbox_can_send_a_packet_again_that_a_stalled_disk_has_cost(server):
    server.publisher.traits = FETCHES_ROOMS
    server.disk_state = STALLED
    first, *_ = server.publish(400, size=1000)
    assert ask(server, first) != CONFIRMED
    server.disk_state = SOUND
    server.advance(5)
    assert ask(server, first) == LACKING

    server.publish_copies([first], size=1000)

    assert ask(server, first) == CONFIRMED
    assert first[:8] in server.read()


def test_a_packet_is_still_confirmed_after_days(server):
    (packet_id,) = server.publish()

    server.restart(3 * DAY_S, is_reboot=True)

    assert ask(server, packet_id) == CONFIRMED


def test_a_node_without_files_confirms_from_memory():
    server = Server(on_disk=False)

    assert ask(server, *server.publish()) == CONFIRMED


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_restart_brings_no_notice_and_a_reader_continues_without_a_gap(server, is_killed):
    started_s = server.now_s
    server.publish(3)
    server.wait(DAY_S)
    before = Walker(server).request()
    missed = server.publish(3)
    server.save()

    server.restart(HOUR_S, is_killed=is_killed, is_reboot=True)

    walker = Walker(server)
    assert walker.walk(before.next_since_s, before.cursor) == tags(missed)
    assert walker.last.reach_s == started_s


def test_a_plain_peer_gets_the_current_packets_after_a_restart(server):
    server.publish(3)
    server.wait(5 * HOUR_S)
    current = server.publish(3)
    server.restart(2 * HOUR_S, is_reboot=True)

    member = server.prove(Peer("198.51.100.9", subcluster=SUB))
    server.send(member, member.join())
    server.advance(5)

    copies = [each.frame for each in only(member.received, codec.PUBLISH)]
    assert [each["packet_id"] for each in copies] == current
    assert {each["ttl"] for each in copies} == {4000 * HOUR_S}


@pytest.mark.parametrize("state", [STALLED, READ_ONLY])
def test_the_operator_sees_a_disk_that_takes_no_write_until_it_does_again(server, state):
    def is_unsaved():
        report = server.archive.report()
        return bool(report.failure) or report.is_slow

    server.disk_state = state
    server.publish()
    server.wait(5)
    assert is_unsaved()

    server.disk_state = SOUND
    server.wait(5)
    server.save()

    assert not is_unsaved()
