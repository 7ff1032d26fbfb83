"""A member that can explain its room's digest by the packets that it has heard lacks nothing."""

import pytest

from srpnode.core import codec
from tests.support.core.archived import DAY_S, HOUR_S, SOUND, STALLED, Server
from tests.support.core.linking import cut, linked, mend, post
from tests.support.core.polls import ROSTERS_LABEL, add_to_digest, encode_poll, read_digests
from tests.support.core.world import SUB, Peer, named, only


class Member:
    def __init__(self, server):
        self.server, self.peer = server, Peer("198.51.100.1", subcluster=SUB)

    def poll(self):
        """It joins first, so that its membership outlasts the jumps of the clock."""
        self.server.connect(self.peer)
        (pong,) = only(self.server.send(self.peer, self.peer.ping()), codec.PONG)
        return find_digest(self.server.send(self.peer, encode_poll([SUB], pong.frame["clock"])))


def find_digest(sent):
    *_, rosters = (each for each in only(sent, codec.SYNC) if each.frame["usr1"] == ROSTERS_LABEL)
    return read_digests(rosters.frame["message"])[0]


def test_the_packets_of_a_room_explain_its_digest_whatever_the_cache_evicts():
    server = Server()
    member = Member(server)
    before = member.poll()

    ids = server.publish(3)
    server.publish_copies(ids)
    server.publish(400, named("noise"), size=1000)

    assert server.count("cache_ejected") > 3
    assert member.poll() == add_to_digest(before, ids)


def test_a_missed_packet_still_shows_after_its_end():
    server = Server()
    member = Member(server)
    before = member.poll()

    ids = server.publish(ttl=1000)
    server.save()
    server.advance(100)

    assert server.list_stored() == []
    assert member.poll() == add_to_digest(before, ids) != before


def test_no_choice_of_ids_turns_a_digest_back():
    server = Server()
    member = Member(server)
    before = member.poll()

    server.publish_copies([b"\0\0\1".ljust(32, b"a"), b"\xff\xff\xff".ljust(32, b"\0")])

    assert member.poll() != before


def test_nobody_can_explain_a_digest_while_a_listing_would_lack_a_packet():
    server = Server()
    member = Member(server)
    before = member.poll()
    server.disk_state = STALLED
    ids = server.publish()

    unsaved = member.poll()

    server.disk_state = SOUND
    server.save()
    assert len({before, unsaved, add_to_digest(before, ids)}) == 3
    assert member.poll() == add_to_digest(before, ids)


@pytest.mark.parametrize("mishap", ["restart", "loss", "absence"])
def test_a_digest_changes_with_what_no_arrival_shows(mishap):
    server = Server()
    member = Member(server)
    before = member.poll()

    if mishap == "restart":
        server.restart(down_s=1)
    elif mishap == "loss":
        server.archive.submit(lambda store: store.note_loss_anywhere(store.clock.now_s()))
        server.save()
    else:
        server.wait(DAY_S)
        server.publish()

    assert member.poll() != before


def poll_linked(net, server):
    client, to = net.client(77), server.endpoints[0]
    client.join(to)
    client.send(to, client.peer.ping())
    net.run(0.1)
    cookie = only(client.peer.received, codec.PONG)[-1].frame["clock"]
    client.send(to, encode_poll([SUB], cookie))
    net.run(0.1)
    return find_digest(client.peer.received)


@pytest.mark.parametrize(("late_s", "is_explained"), [(0, True), (600, False)])
def test_a_digest_changes_with_a_packet_that_a_link_brings_late(late_s, is_explained):
    """A packet that is over a minute late lies behind the cursors, so all members must list."""
    net, a, b = linked(None, None)
    net.every(30, lambda: net.client(77).join(b.endpoints[0]))
    cut(net)
    ids = post(net, a, 1)
    net.run(late_s)
    before = poll_linked(net, b)
    assert poll_linked(net, b) == before

    mend(net)

    assert b.lacking(ids) == 0
    after = poll_linked(net, b)
    assert (after == before, after == add_to_digest(before, ids)) == (False, is_explained)


def test_a_digest_changes_with_an_expired_packet_that_a_link_brings_to_the_end_of_a_room():
    """No cache takes it, and it lies behind no cursor."""
    net, a, b = linked(None, None)
    post(net, a, 1)
    cut(net)
    ids = post(net, a, 1)
    net.skip(7 * HOUR_S)
    net.every(30, lambda: net.client(77).join(b.endpoints[0]))
    before = poll_linked(net, b)

    mend(net)

    assert b.lacking(ids) == 0
    assert poll_linked(net, b) != before
