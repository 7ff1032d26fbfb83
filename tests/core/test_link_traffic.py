"""Which identities of linked servers get a publish, and how often it crosses a link."""

import pytest

from srpnode.core import codec
from tests.support.core.link_traffic import FULL_CACHE_BYTES, measure_traffic
from tests.support.core.linked import Network


def lossless(count, **settings):
    net = Network(loss=0)
    return net, *(net.add_server(**settings) for _ in range(count))


def watch_crossings(net):
    """Returns the growing list of the receivers of publishes on the links."""
    receivers = []

    def note(_source, to, data):
        if data[4] == codec.PUBLISH:
            receivers.append(to)
        return data

    net.alter = note
    return receivers


@pytest.mark.parametrize("cache", [{"cache_max_bytes": FULL_CACHE_BYTES}, {"cache_ttl": 300}])
@pytest.mark.parametrize(("count", "most"), [(2, 2.7), pytest.param(3, 8, marks=pytest.mark.full)])
def test_lossy_links_carry_few_copies_and_lose_no_packet(count, most, cache):
    net = Network()
    for _ in range(count):
        net.add_server(**cache)

    traffic = measure_traffic(net)

    assert traffic.ratio <= most
    assert traffic.missing == 0


@pytest.mark.parametrize("identities", [1, 2, 4])
@pytest.mark.parametrize("count", [2, 3, 4])
def test_a_packet_reaches_every_identity_at_once(count, identities):
    net, *servers = lossless(count, ports=range(3511, 3511 + identities))
    net.link_all()
    net.run(10)

    ids = net.publish(servers[0].endpoints[:1], 50)
    net.run(0.07)

    assert [server.missing(ids) for server in servers] == [[0] * identities] * count


@pytest.mark.parametrize("reached", [1, 2, 3, 4])
def test_a_packet_crosses_once_for_each_identity_that_its_publisher_reaches(reached):
    net, a, b = lossless(2, cache_ttl=20)
    net.link_all()
    net.run(40)  # until siblings have told each other that they reach the link
    crossings = watch_crossings(net)

    net.publish((a.endpoints + b.endpoints)[:reached], 50)
    net.run(300)

    assert (len(crossings), b.count("cache_expired")) == (50 * reached, 100)


@pytest.mark.parametrize("count", [2, 3])
def test_a_server_passes_packets_between_others_that_are_not_linked(count):
    net, middle, *others = lossless(1 + count)
    middle.link(*others)
    for other in others:
        other.link(middle)
    net.run(10)

    ids = net.publish(others[0].endpoints[:1], 50)
    net.run(0.07)

    assert [other.missing(ids) for other in others] == [[0, 0]] * count


def test_the_crash_of_a_third_server_delays_no_packet():
    net, a, b, lost = lossless(3)
    net.link_all()
    net.run(10)
    lost.stop()

    ids = net.publish(a.endpoints[:1], 50)
    net.run(0.04)

    assert b.missing(ids) == [0, 0]


def test_a_silent_server_takes_no_packet_from_one_that_answers():
    net, a, b, _, lost = lossless(4)
    net.link_all()
    net.run(10)
    lost.stop()
    net.run(35)

    ids = net.publish(a.endpoints[:1], 50)
    net.run(0.04)

    assert b.missing(ids) == [0, 0]


def test_a_third_server_gets_packets_right_after_its_reboot():
    net, a, b, rebooted = lossless(3)
    net.link_all()
    net.run(10)
    rebooted.reboot()
    rebooted.wait_until_ready()

    ids = net.publish(a.endpoints + b.endpoints, 50)
    net.run(0.04)

    assert rebooted.missing(ids) == [0, 0]


def test_the_only_other_server_gets_packets_although_it_has_missed_a_ping():
    net, a, b = lossless(2)
    net.link_all()
    net.run(10)
    net.loss = 1
    net.run(35)
    net.loss = 0

    ids = net.publish(a.endpoints[:1], 50)
    net.run(0.04)

    assert b.missing(ids) == [0, 0]


@pytest.mark.parametrize("count", [2, 3])
def test_a_sibling_relays_while_an_identity_cannot_reach_a_server(count):
    net, a, b, *others = lossless(count)
    a.link(b, *others)
    for other in b, *others:
        other.link(a)
    entry = a.endpoints[1]
    cut = [{entry, at} for at in b.endpoints]

    for _ in range(2):
        net.alter = lambda source, to, data: None if {source, to} in cut else data
        net.run(180)
        ids = net.publish([entry], 50)
        net.run(0.04)
        assert b.missing(ids) == [0, 0]

        crossings = watch_crossings(net)
        net.run(90)
        net.publish([entry], 50)
        net.run(1)
        assert len(crossings) == 50 * (count - 1)
