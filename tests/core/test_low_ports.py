"""Configured servers may have any port. Other endpoints below 1024 get no response."""

import pytest

from tests.support.core.linked import Network
from tests.support.core.world import Peer, World


@pytest.mark.parametrize("ports", [[(443, 53)], [(443, 53), (443, 53)], [(443, 53), (3511, 3512)]])
def test_events_reach_every_identity_of_servers_on_low_ports(ports):
    net = Network(loss=0)
    servers = [net.add_server(ports=pair) for pair in ports]
    net.link_all()
    net.run(10)

    ids = net.publish(servers[0].endpoints[:1], 10)
    net.run(1)

    assert [server.missing(ids) for server in servers] == [[0, 0]] * len(servers)
    assert [server.count("drop_scope") for server in servers] == [0] * len(servers)


def test_another_low_port_of_a_configured_server_gets_no_response():
    server = Peer("203.0.113.9", 443)
    world = World(siblings=(server,))

    assert world.send((server.address, 53), server.ping()) == []
    assert world.drops({}) == {"scope": 1}
