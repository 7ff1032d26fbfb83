"""A server of the last release and one of today read each other's packets, in virtual time."""

import pytest

from srpnode.core import codec
from tests.support.clients.release import RELEASED
from tests.support.core.linked import DISK_BYTES, Network
from tests.support.core.linked_reader import Reader
from tests.support.core.linking import DAY, NOISE, NOISY, SMALL_BYTES, cut, mend, post, regular
from tests.support.core.walker import tags

pytestmark = pytest.mark.full


def link(old_bytes=DISK_BYTES, new_bytes=DISK_BYTES):
    """Links a released server and one of today, whose archives have these sizes."""
    released = RELEASED.import_module("tests.support.core.linked")
    net = Network()
    old = net.add_server(kind=released.Server, disk_bytes=old_bytes)
    new = net.add_server(disk_bytes=new_bytes)
    assert type(old.archive) is not type(new.archive)
    net.link_all()
    net.run(40)
    return net, old, new


def has_all(net, server, ids):
    return set(Reader(net).visit(server)) == set(tags(ids))


def test_they_repair_a_cut_of_a_day_without_summaries():
    net, old, new = link()
    cut(net)
    ids = post(net, old, 50) + post(net, new, 50)
    net.skip(DAY)

    mend(net)

    assert (has_all(net, old, ids), has_all(net, new, ids)) == (True, True)
    assert new.count("sync_summaries") == 0


@pytest.mark.parametrize("rebooted", [0, 1], ids=["old", "new"])
def test_each_refills_from_the_other(rebooted):
    net, *servers = link()
    ids = post(net, servers[0], 50) + post(net, servers[1], 50)
    net.run(60)
    net.skip(DAY)

    servers[rebooted].reboot()
    net.run(60)

    assert has_all(net, servers[rebooted], ids)


def test_the_news_bring_what_the_link_loses():
    net, old, new = link()
    net.alter = lambda _source, _to, data: None if data[4] == codec.PUBLISH else data

    ids = post(net, old, 50) + post(net, new, 50)
    net.run(40)

    assert (has_all(net, old, ids), has_all(net, new, ids)) == (True, True)


@pytest.mark.parametrize("small", [0, 1], ids=["old", "new"])
def test_each_tells_its_readers_what_the_other_has_evicted_during_a_cut(small):
    net, *servers = link(**{["old_bytes", "new_bytes"][small]: SMALL_BYTES})
    source, other = servers[small], servers[1 - small]
    quiet, noisy = regular(net, other), regular(net, other, NOISY)
    cut(net)
    lines = post(net, source, 20)
    net.skip(DAY)
    for _ in range(5):
        post(net, source, 200, **NOISE)

    mend(net)

    noisy.visit(other)
    assert (quiet.visit(other), quiet.is_told, noisy.is_told) == (tags(lines), False, True)
