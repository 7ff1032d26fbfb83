"""What the tests of linked servers share."""

from srpnode.config.schema import Application
from srpnode.core import codec
from tests.support.core.linked import Network
from tests.support.core.linked_reader import Reader
from tests.support.core.world import SUB, named

HOUR, DAY = 3_600, 86_400
SMALL_BYTES = 360_000  # at most about 500 packets
WEEK = Application("cluster", cache_retention="7d")
OTHER = named("other")
NOISY = named("noisy")
NOISE = {"sender": 9, "subcluster_id": NOISY}


def linked(*sizes, net=None, applications=(), **settings):
    """A server for each size of an archive. None is a large one."""
    net = net or Network()
    servers = [
        net.add_server(*applications, **{"disk_bytes": size} if size else {}, **settings)
        for size in sizes
    ]
    net.link_all()
    net.run(40)
    return net, *servers


def among(ids, wanted):
    wanted = set(wanted)
    return [each for each in ids if each in wanted]


def count_copies(net):
    """Returns the growing list of the receivers of copies on the links."""
    receivers = []

    def note(_source, to, data):
        if data[4] == codec.SYNC and data[11] & 128:
            receivers.append(to[0])
        return data

    net.alter = note
    return receivers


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


def regular(net, server, room=SUB):
    reader = Reader(net, room)
    reader.visit(server)
    return reader
