"""A server of the last release and one of today repair each other's caches, in virtual time."""

from contextlib import closing

import pytest

from srpnode.core import codec
from tests.compat.remote_core import RemoteCores
from tests.support.clients.release import RELEASED
from tests.support.core.linked import Network, make_core

pytestmark = pytest.mark.full


@pytest.fixture
def linked():
    RELEASED.require()
    with closing(RemoteCores(RELEASED.python)) as cores:
        net = Network()
        old, new = net.add_server(make_core=cores.make_core), net.add_server()
        net.link_all()
        net.run(40)
        yield net, old, new


def publish_at_both(net, old, new):
    return net.publish(old.endpoints[:1], 50) + net.publish(new.endpoints[:1], 50)


def test_they_repair_a_cut(linked):
    net, old, new = linked
    net.loss = 1
    ids = publish_at_both(*linked)
    net.run(1)
    net.skip(3600)

    net.loss = 0
    net.run(200)

    assert old.missing(ids) + new.missing(ids) == [0] * 4
    assert new.count("sync_summaries") > 0


@pytest.mark.parametrize("rebooted", [0, 1], ids=["old", "new"])
def test_each_refills_from_the_other(linked, rebooted):
    net, *servers = linked
    ids = publish_at_both(*linked)
    net.run(60)
    net.skip(86_400)

    servers[rebooted].reboot()
    servers[rebooted].wait_until_ready()

    assert servers[rebooted].missing(ids) == [0, 0]


def test_the_link_reads_the_news_once_both_are_upgraded(linked):
    net, old, new = linked
    old.make_core = make_core
    old.reboot()
    net.run(60)
    net.alter = lambda _source, _to, data: None if data[4] == codec.PUBLISH else data
    before = new.count("sync_summaries")

    ids = publish_at_both(*linked)
    net.run(40)

    assert old.missing(ids) + new.missing(ids) == [0] * 4
    assert new.count("sync_summaries") == before
