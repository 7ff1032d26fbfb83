"""Linked servers repair a cut of any length, and their readers skip nothing meanwhile."""

import itertools
import struct

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec, node
from tests.core.walker import FIRST_VISIT, INCOMPLETE, SOCKET_REQUEST, START, read_listing, tags
from tests.support.core.disk import Disk
from tests.support.core.linked import BOOT_US, Network, make_core
from tests.support.core.world import CLUSTER, START_MS, SUB, named, only

HOUR, DAY = 3_600, 86_400
SMALL_BYTES = 200_000  # about 400 packets
NOISY = named("noisy")
NOISE = {"sender": 9, "subcluster_id": NOISY}


def linked(*sizes):
    """A size of None is the default."""
    net = Network()
    servers = [net.add_server(**{"cache_max_bytes": size} if size else {}) for size in sizes]
    net.link_all()
    net.run(40)
    return net, *servers


def cut(net):
    net.loss = 1
    net.run(5)


def mend(net):
    net.loss = 0.01
    net.run(150)


def post(net, server, count, **values):
    ids = net.publish(server.endpoints[:1], count, **{"subcluster_id": SUB, **values})
    net.run(1)
    return ids


class Reader:
    """Keeps the times and the cursor of one room, as socket-relay.js does."""

    _numbers = itertools.count(100)

    def __init__(self, net, room=SUB):
        self.net, self.room = net, room
        self.since_s = self.read_s = 0
        self.cursor = START
        self.is_told = False

    def visit(self, server, pages=1000):
        """A new start. Returns the tags of the packets that it is offered."""
        self.cursor = START
        return self.walk(server, pages)

    def walk(self, server, pages=1000):
        client, listed, since_s = self.net.client(next(self._numbers)), [], self.since_s
        for _ in range(pages):
            listing = self._request(client, server.endpoints[0], since_s)
            is_first = self.read_s == 0
            self.is_told |= (
                listing.reach_s == INCOMPLETE if is_first else self.read_s < listing.reach_s
            )
            listed += listing.tags
            self.cursor = listing.cursor
            if listing.read_s:
                self.since_s, self.read_s = listing.next_since_s, listing.read_s
            if not listing.has_more:
                break
        client.peer.alive = False
        return listed

    def _request(self, client, to, since_s):
        client.send(to, client.peer.ping())
        self.net.run(0.01)
        cookie = only(client.peer.received, codec.PONG)[-1].frame["clock"]
        message = bytes(8) + self.cursor + struct.pack(">QII", 0, cookie, since_s)
        message += b"" if self.read_s else FIRST_VISIT
        ids = {"cluster_id": CLUSTER, "subcluster_id": self.room}
        client.send(to, codec.encode(codec.SYNC, usr1=SOCKET_REQUEST, message=message, **ids))
        self.net.run(0.01)
        return read_listing(only(client.peer.received, codec.SYNC)[-1].frame["message"])


def regular(net, server, room=SUB):
    reader = Reader(net, room)
    reader.visit(server)
    return reader


# --- the servers


@pytest.mark.parametrize("cut_s", [HOUR, DAY, 6 * DAY])
def test_both_servers_have_all_packets_after_a_cut_until_their_week_ends(cut_s):
    net, a, b = linked(None, None)
    cut(net)
    ids = post(net, a, 300) + post(net, b, 300)
    net.skip(cut_s)

    mend(net)
    assert a.missing(ids) + b.missing(ids) == [0] * 4

    net.skip(7 * DAY - cut_s - 900)
    assert a.missing(ids) + b.missing(ids) == [0] * 4
    net.skip(1200)
    assert a.missing(ids) + b.missing(ids) == [600] * 4


@pytest.mark.parametrize("restarted", [0, 1], ids=["source", "reader"])
def test_a_restart_during_the_cut_loses_nothing(restarted):
    net, *servers = linked(None, None)
    cut(net)
    ids = post(net, servers[0], 50)
    net.skip(DAY)
    servers[restarted].restart()
    net.skip(DAY)

    mend(net)

    assert servers[1].missing(ids) == [0, 0]


def test_the_news_cover_every_reservation():
    names = "first", "plain", "second"
    sizes = 1_000_000, 0, 1_000_000
    applications = [
        Application(name, cluster_id=named(name).hex(), cache_bytes=size)
        for name, size in zip(names, sizes, strict=True)
    ]
    net = Network()
    a, b = net.add_server(*applications), net.add_server()
    net.link_all()
    net.run(40)
    cut(net)
    ids = [each for name in (*names, "none") for each in post(net, a, 70, cluster_id=named(name))]

    mend(net)

    assert b.missing(ids) == [0, 0]


def test_a_lost_packet_reaches_the_members_of_the_other_server_once():
    net, a, b = linked(None, None)
    member = net.client(1)
    net.every(30, lambda: member.join(b.endpoints[0]))
    net.run(5)
    net.alter = lambda _source, _to, data: None if data[4] == codec.PUBLISH else data

    ids = post(net, a, 5)
    net.run(60)

    assert member.got() == ids


def test_siblings_repair_each_other():
    net, server = linked(None)
    own_client = {"port": 9001, "traits": 0}

    ids = [net.publish([at], hops=16, peer=own_client)[0] for at in server.endpoints]
    net.run(20)

    assert server.missing(ids) == [0, 0]


def test_a_small_server_does_not_limit_the_others():
    net, a, b, small = linked(None, None, SMALL_BYTES)
    cut(net)
    ids = post(net, a, 1000)
    net.skip(1800)

    mend(net)

    assert (b.missing(ids), small.missing(ids[-300:])) == ([0, 0], [0, 0])


def test_two_full_servers_keep_the_newest_packets_of_both():
    net, a, b = linked(SMALL_BYTES, SMALL_BYTES)
    cut(net)
    ids = []
    for _ in range(20):
        ids += post(net, a, 25) + post(net, b, 25)
        net.run(60)

    mend(net)

    assert a.missing(ids[-250:]) + b.missing(ids[-250:]) == [0] * 4


def test_servers_compare_no_summaries():
    net, a, b = linked(SMALL_BYTES, None)
    before = a.count("sync_summaries") + b.count("sync_summaries")
    net.every(1, lambda: net.publish(b.endpoints[:1], 2))

    net.run(900)

    assert a.count("sync_summaries") + b.count("sync_summaries") == before


@pytest.mark.parametrize("ttl_s", [1800, 5 * HOUR, 9 * HOUR, 2 * DAY])
def test_a_ttl_counts_from_the_first_arrival_across_a_cut(ttl_s):
    net, a, b = linked(None, None)
    cut(net)
    ids = post(net, a, 1, ttl=1000 * ttl_s)
    net.skip(ttl_s - 900)
    mend(net)

    net.run(735)
    assert Reader(net).visit(b) == tags(ids)
    net.run(15)
    assert Reader(net).visit(b) == []


def test_an_upload_with_the_first_ttl_extends_it_on_neither_server():
    net, a, b = linked(None, None)
    cut(net)
    (packet_id,) = post(net, a, 1, ttl=600_000)
    net.run(200)
    post(net, b, 1, ttl=600_000, packet_id=packet_id)
    mend(net)

    net.run(260)

    assert Reader(net).visit(a) + Reader(net).visit(b) == []


# --- their readers


@pytest.mark.parametrize("later", [0, 1], ids=["from the other", "from the same"])
@pytest.mark.parametrize("restarts", [False, True])
def test_a_reader_that_visits_during_a_cut_gets_the_events_later(later, restarts):
    net, *servers = linked(None, None)
    post(net, servers[1], 1, **NOISE)  # an empty cache does not outlast a restart
    reader = regular(net, servers[1])
    cut(net)
    ids = post(net, servers[0], 20)
    net.skip(DAY)
    if restarts:
        servers[1].restart()
    net.skip(HOUR)
    assert reader.visit(servers[1]) == []

    mend(net)

    assert (reader.visit(servers[later]), reader.is_told) == (tags(ids), False)
    assert reader.visit(servers[later]) == []


def test_a_reader_that_stays_gets_the_events_behind_its_cursor():
    net, a, b = linked(None, None)
    reader = regular(net, b)
    cut(net)
    ids = post(net, a, 20)
    net.skip(DAY)
    recent = post(net, b, 1)
    assert reader.walk(b) == tags(recent)

    mend(net)

    assert reader.walk(b) == tags(ids + recent)


def test_a_reader_that_stays_gets_retained_events_beside_a_short_cache_ttl():
    application = Application("board", cluster_id=CLUSTER.hex(), cache_retention="1d")
    net = Network()
    a, b = (net.add_server(application, cache_ttl=600) for _ in range(2))
    net.link_all()
    net.run(40)
    reader = regular(net, b)
    cut(net)
    ids = post(net, a, 20)
    net.skip(1200)
    recent = post(net, b, 1)
    assert reader.walk(b) == tags(recent)

    mend(net)

    assert reader.walk(b) == tags(ids + recent)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_reader_that_leaves_amid_its_walk_skips_no_late_event(restarts):
    net, a, b = linked(None, None)
    cut(net)
    ids = post(net, a, 20)
    net.skip(DAY)
    ids += post(net, b, 100)
    net.skip(DAY)
    mend(net)
    if restarts:
        b.restart()
        net.run(60)
    reader = Reader(net)

    listed = reader.visit(b, pages=1) + reader.visit(b)

    assert (set(listed), reader.is_told) == (set(tags(ids)), False)


@pytest.mark.parametrize("filled", [0, 1], ids=["the source", "its own server"])
def test_only_the_readers_of_a_room_that_noise_has_shortened_get_the_notice(filled):
    net, *servers = linked(*[SMALL_BYTES if each == filled else None for each in (0, 1)])
    a, b = servers
    quiet, noisy = regular(net, b), regular(net, b, NOISY)
    cut(net)
    lines = post(net, a, 20)
    lost = post(net, a, 20, **NOISE)
    net.skip(DAY)
    post(net, servers[filled], 1000, **NOISE)
    net.skip(HOUR)
    noisy.visit(b)
    noisy.is_told = False

    mend(net)

    assert (quiet.visit(b), quiet.is_told) == (tags(lines), False)
    assert (set(noisy.visit(b)) & set(tags(lost)), noisy.is_told) == (set(), True)


def linked_with_disk():
    """A small server, and one with a single identity and a cache file."""

    def read_time():
        return START_MS + net.now_us // 1000, net.now_us + BOOT_US

    def make_saving_core(**settings):
        core, stepper = make_core(wall_ms=read_time()[0], **settings)
        disk.start(core)
        return core, stepper

    net, disk = Network(), Disk(read_time)
    a = net.add_server(cache_max_bytes=SMALL_BYTES)
    b = net.add_server(ports=[3511], make_core=make_saving_core)
    net.link_all()
    net.run(40)
    return net, a, b, disk


def crash(net, server, disk):
    disk.file.save_all()
    disk.crash()
    server.crash()
    net.run(60)


@pytest.mark.parametrize("crashes", [1, 2])
def test_a_crash_during_the_cut_does_not_hide_what_the_source_has_evicted(crashes):
    net, a, b, disk = linked_with_disk()
    post(net, a, 1000)
    net.run(200)
    earlier, noisy = regular(net, b, SUB), regular(net, b, NOISY)
    newcomer = Reader(net)
    cut(net)
    post(net, a, 1000, **NOISE)
    net.run(200)
    for _ in range(crashes):
        post(net, b, 1)
        crash(net, b, disk)

    mend(net)

    for reader in (earlier, newcomer, noisy):
        reader.visit(b)
    assert (earlier.is_told, newcomer.is_told, noisy.is_told) == (False, False, True)


def is_listing(data):
    return data[4] == codec.SYNC and codec.decode(data)["usr1"] == b"\7"


def test_what_a_small_server_loses_of_our_own_packets_alarms_none_of_our_readers():
    net, large, small = linked(None, SMALL_BYTES)
    reader, newcomer = regular(net, large), Reader(net)
    cut(net)
    ids = post(net, large, 1000)
    net.skip(HOUR)
    net.alter = lambda source, _to, data: (
        None if source in small.endpoints and is_listing(data) else data
    )
    mend(net)  # the small server reads first

    net.alter = lambda _source, _to, data: data
    net.run(60)

    assert (reader.visit(large), newcomer.visit(large)) == (tags(ids), tags(ids))
    assert (reader.is_told, newcomer.is_told) == (False, False)


def test_a_reader_skips_nothing_while_the_other_server_has_yet_to_find_ours():
    net, a, b = linked(None, None)
    post(net, b, 1, **NOISE)
    reader = regular(net, b)
    cut(net)
    ids = post(net, a, 20)
    net.skip(DAY)
    for at in b.endpoints:  # as after a restart during the cut
        a.unlink(at)
    b.restart()
    net.skip(HOUR)
    net.loss = 0
    net.run(70)
    assert reader.visit(b) == []

    a.link(b)
    mend(net)

    assert reader.visit(b) == tags(ids)


def test_a_cut_does_not_count_as_time_in_which_the_other_server_has_removed_us():
    net, a, b = linked(None, None)
    reader = regular(net, b)
    for at in b.endpoints:  # as after a restart
        a.unlink(at)
    net.run(70)
    cut(net)
    ids = post(net, a, 20)
    net.skip(DAY)
    net.loss = 0
    net.run(70)
    assert reader.visit(b) == []

    a.link(b)
    mend(net)

    assert reader.visit(b) == tags(ids)


def test_the_notice_for_what_the_source_has_evicted_outlasts_a_crash():
    net, a, b, disk = linked_with_disk()
    noisy = regular(net, b, NOISY)
    cut(net)
    post(net, a, 1000, **NOISE)
    net.run(200)
    post(net, a, 1)
    mend(net)

    crash(net, b, disk)

    noisy.visit(b)
    assert noisy.is_told


def test_a_server_that_has_lost_its_cache_learns_what_the_other_has_lost():
    net, a, b = linked(SMALL_BYTES, SMALL_BYTES)
    lines = post(net, a, 20)
    noisy = regular(net, b, NOISY)
    net.run(60)
    post(net, a, 1000, **NOISE)

    b.reboot()
    net.run(60)

    noisy.visit(b)
    quiet = Reader(net)
    assert (quiet.visit(b), quiet.is_told, noisy.is_told) == (tags(lines), False, True)


@pytest.mark.parametrize("restarted", [0, 1], ids=["small", "large"])
def test_a_restart_beside_an_unequal_server_fetches_nothing_and_alarms_nobody(restarted):
    net, small, large = linked(SMALL_BYTES, None)
    for _ in range(4):
        post(net, large, 500, **NOISE)
        net.run(40)  # the jump would count as a cut
        net.skip(8 * HOUR)
    lines = post(net, large, 5)
    net.run(60)
    before = small.count("sync_packets"), large.count("sync_packets")

    (small, large)[restarted].restart()
    net.run(120)

    newcomers = Reader(net), Reader(net, NOISY)
    assert set(newcomers[0].visit(small)) == set(tags(lines))
    assert len(newcomers[1].visit(large)) == 2000
    assert [each.is_told for each in newcomers] == [False, False]
    assert large.count("sync_packets") == (0 if restarted else before[1])


def repeats(net, server):
    """Whether a reader gets an event again a day later."""
    post(net, server, 1)
    net.skip(DAY)
    reader = regular(net, server)
    return bool(reader.visit(server))


def test_a_dead_server_causes_repeats_until_it_is_removed():
    net, a, b = linked(None, None)
    assert not repeats(net, b)
    a.stop()
    assert repeats(net, b)

    for at in a.endpoints:
        b.unlink(at)

    assert not repeats(net, b)


def test_a_server_that_has_removed_us_causes_no_repeats():
    net, a, b = linked(None, None)
    for at in b.endpoints:
        a.unlink(at)
    net.run(300)

    assert not repeats(net, b)


def test_a_server_that_was_dead_at_our_start_holds_readers_back():
    net, server = linked(None)

    server.command(node.UNFOUND_SERVER, b"\1")
    assert repeats(net, server)

    server.command(node.UNFOUND_SERVER, b"\0")
    assert not repeats(net, server)


def test_a_server_that_is_dead_for_weeks_causes_no_notice_at_each_visit():
    net, a, b = linked(None, None)
    a.stop()
    post(net, b, 1)
    net.skip(8 * DAY)
    reader = regular(net, b)
    reader.is_told = False

    for _ in range(10):
        post(net, b, 1)
        net.skip(DAY)
        reader.visit(b)

    assert not reader.is_told
