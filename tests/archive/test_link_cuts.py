"""Linked servers repair a cut of any length, and their readers skip nothing meanwhile."""

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec
from tests.support.core.linked import Network
from tests.support.core.linked_reader import Reader
from tests.support.core.linking import (
    DAY,
    HOUR,
    NOISE,
    NOISY,
    SMALL_BYTES,
    count_copies,
    cut,
    linked,
    mend,
    post,
    regular,
)
from tests.support.core.walker import tags
from tests.support.core.world import CLUSTER, SUB, named

# --- the servers


@pytest.mark.parametrize("cut_s", [HOUR, DAY, 6 * DAY])
def test_both_servers_have_all_packets_after_a_cut_until_their_week_ends(cut_s):
    net, a, b = linked(None, None)
    cut(net)
    ids = post(net, a, 300) + post(net, b, 300)
    net.skip(cut_s)

    mend(net)
    assert (a.lacking(ids), b.lacking(ids)) == (0, 0)

    net.skip(7 * DAY - cut_s - 900)
    assert [len(Reader(net).visit(each)) for each in (a, b)] == [600, 600]
    net.skip(1200)
    assert [Reader(net).visit(each) for each in (a, b)] == [[], []]


@pytest.mark.parametrize("restarted", [0, 1], ids=["source", "reader"])
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_restart_during_the_cut_loses_nothing(restarted, is_killed):
    net, *servers = linked(None, None, on_disk=True)
    cut(net)
    ids = post(net, servers[0], 50)
    net.skip(DAY)
    servers[restarted].restart(is_killed=is_killed)
    net.skip(DAY)

    mend(net)

    assert servers[1].lacking(ids) == 0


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

    assert b.lacking(ids) == 0


def test_a_lost_packet_reaches_the_members_of_the_other_server_once():
    net, a, b = linked(None, None)
    member = net.client(1)
    net.every(30, lambda: member.join(b.endpoints[0]))
    net.run(5)
    net.alter = lambda _source, _to, data: None if data[4] == codec.PUBLISH else data

    ids = post(net, a, 5)
    net.run(60)

    assert member.got() == ids


def test_siblings_share_the_packets_that_they_have_not_relayed():
    net, server = linked(None)
    own_client = {"port": 9001, "traits": 0}

    ids = [net.publish([at], hops=16, peer=own_client)[0] for at in server.endpoints]
    net.run(20)

    assert Reader(net).visit(server) == tags(ids)


def test_a_small_server_does_not_limit_the_others():
    net, a, b, small = linked(None, None, SMALL_BYTES)
    cut(net)
    ids = post(net, a, 1000)
    net.skip(1800)

    mend(net)

    assert (b.lacking(ids), small.lacking(ids[-250:])) == (0, 0)


def test_two_full_servers_keep_the_newest_packets_of_both():
    net, a, b = linked(SMALL_BYTES, SMALL_BYTES)
    cut(net)
    ids = []
    for _ in range(20):
        ids += post(net, a, 25) + post(net, b, 25)
        net.run(60)

    mend(net)

    assert (a.lacking(ids[-250:]), b.lacking(ids[-250:])) == (0, 0)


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


@pytest.mark.parametrize("later", [10, 150])
def test_no_link_skips_a_new_event_after_its_source_returns_to_a_snapshot(later):
    net, a, b = linked(None, None, on_disk=True)
    ids = post(net, a, 20)
    snapshot = a.take_snapshot()
    ids += post(net, a, 100)
    net.run(60)
    cut(net)
    a.return_to(snapshot)
    ids += post(net, a, later)

    mend(net)

    assert (a.lacking(ids), b.lacking(ids)) == (0, 0)
    assert (len(a.stored()), len(b.stored())) == (len(ids), len(ids))


def test_a_small_server_fetches_nothing_again_after_its_source_returns_to_a_snapshot():
    net, large, _ = linked(None, SMALL_BYTES, on_disk=True)
    post(net, large, 1500, **NOISE)
    net.run(60)
    snapshot = large.take_snapshot()
    post(net, large, 1)
    net.run(60)
    copies = count_copies(net)

    large.return_to(snapshot)
    net.run(150)

    assert set(copies) == {large.address}


# --- their readers


@pytest.mark.parametrize("later", [0, 1], ids=["from the other", "from the same"])
@pytest.mark.parametrize("restarts", [False, True])
def test_a_reader_that_visits_during_a_cut_gets_the_events_later(later, restarts):
    net, *servers = linked(None, None, on_disk=restarts)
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
    net, a, b = linked(None, None, on_disk=restarts)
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
    assert (set(tags(lost)) <= set(noisy.visit(b)), noisy.is_told) == (False, True)


def crash(net, server):
    server.restart(is_killed=True)
    net.run(60)


@pytest.mark.parametrize("crashes", [1, 2])
def test_a_crash_during_the_cut_does_not_hide_what_the_source_has_evicted(crashes):
    net, a, b = linked(SMALL_BYTES, None, on_disk=True)
    post(net, a, 1000)
    net.run(200)
    earlier, noisy = regular(net, b, SUB), regular(net, b, NOISY)
    newcomer = Reader(net)
    cut(net)
    post(net, a, 1000, **NOISE)
    net.run(200)
    for _ in range(crashes):
        post(net, b, 1)
        crash(net, b)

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
    net, a, b = linked(None, None, on_disk=True)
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
    net, a, b = linked(SMALL_BYTES, None, on_disk=True)
    noisy = regular(net, b, NOISY)
    cut(net)
    post(net, a, 1000, **NOISE)
    net.run(200)
    post(net, a, 1)
    mend(net)

    crash(net, b)

    noisy.visit(b)
    assert noisy.is_told


def test_a_server_that_has_lost_its_archive_learns_what_the_other_has_lost():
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
    net, small, large = linked(SMALL_BYTES, None, on_disk=True)
    for _ in range(4):
        post(net, large, 500, **NOISE)
        net.run(40)  # the jump would count as a cut
        net.skip(8 * HOUR)
    lines = post(net, large, 5)
    net.run(60)
    copies = count_copies(net)

    (small, large)[restarted].restart()
    net.run(120)

    newcomers = Reader(net), Reader(net, NOISY)
    assert set(newcomers[0].visit(small)) == set(tags(lines))
    assert len(newcomers[1].visit(large)) == 2000
    assert [each.is_told for each in newcomers] == [False, False]
    assert copies == []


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

    server.archive.has_unfound_server = True
    assert repeats(net, server)

    server.archive.has_unfound_server = False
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
