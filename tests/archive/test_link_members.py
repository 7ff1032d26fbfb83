"""Plain members get the retained packets that a link brings, each once."""

import pytest

from tests.support.core.linked import Network
from tests.support.core.linking import DAY, OTHER, WEEK, among, linked


def newcomer_gets(net, server, number=1, seconds=40):
    member = net.client(number)
    member.join(server.endpoints[0])
    net.run(seconds)
    return member.got()


def keep_joining(net, server, number=1, **values):
    member = net.client(number, **values)
    net.every(30, lambda: member.join(server.endpoints[0]))
    return member


@pytest.mark.parametrize("outage_s", [260, 2000])
def test_a_newcomer_gets_the_whole_week_although_the_link_fails_amid_a_refill(outage_s):
    net, a, b = linked(None, None, applications=[WEEK], sync_per_minute=0)
    old = net.fill([a, b], 1000)
    last = net.fill([a, b], 5, subcluster_id=OTHER)
    net.skip(DAY)
    b.reboot()
    net.run(2)
    net.loss = 1
    assert 0 < b.lacking(old) < 1000
    member, other = keep_joining(net, b), keep_joining(net, b, 2, subcluster=OTHER)
    net.run(outage_s)

    net.loss = 0.01
    net.run(200)

    assert (member.got(), other.got()) == (old, last)


def test_a_member_that_joins_before_the_source_responds_gets_the_week():
    net, a, b = linked(None, None, applications=[WEEK])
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


def test_a_new_link_adds_its_packets_to_those_that_a_member_has_had():
    net = Network()
    a, b = (net.add_server(WEEK, sync_per_minute=0) for _ in range(2))
    theirs, ours = net.fill([a], 300), net.fill([b], 20)
    net.skip(DAY)
    member = keep_joining(net, b)
    net.run(10)
    assert member.got() == ours

    net.link_all()
    net.run(200)

    assert member.got() == ours + theirs


def test_a_link_that_brings_nothing_for_a_room_repeats_none_of_its_packets():
    net, a, b = linked(None, None, applications=[WEEK], sync_per_minute=0, on_disk=True)
    old = net.fill([a, b], 20)
    net.skip(DAY)
    member = keep_joining(net, b)
    net.run(10)
    net.fill([a], 300, subcluster_id=OTHER)

    b.restart()
    net.run(200)

    assert among(member.got(), old) == old


def test_a_newcomer_during_a_refill_gets_all_of_the_week_in_its_order():
    net, a, b = linked(None, None, applications=[WEEK], sync_per_minute=0)
    old = net.fill([a, b], 1000)
    net.skip(DAY)
    b.reboot()
    net.run(2)
    assert not b.is_ready()

    assert newcomer_gets(net, b) == old
