"""The emulated link delays, loses and limits traffic as configured."""

import socket
import time

import pytest

from tests.lab.sockets import ARRIVAL_S, ONE, arrives, udp
from tests.support.lab.link import OUTAGE, REALISTIC, Link
from tests.support.lab.nat import NatKind
from tests.support.lab.world import World

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("laboratory")]
SO_RCVBUFFORCE = 33


def count_arrivals(sender, receiver, count, size):
    receiver.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 24)
    for _ in range(count):
        sender.sendto(bytes(size), receiver.getsockname())
    arrived = 0
    while arrives(receiver, 0.5 if arrived else ARRIVAL_S):
        arrived += 1
    return arrived


@pytest.mark.parametrize(
    ("family", "address"), [(socket.AF_INET, "127.0.0.5"), (socket.AF_INET6, "::1")]
)
def test_loopback_datagrams_are_delayed_and_an_outage_drops_them(link, family, address):
    link.set(REALISTIC.but(loss=0))
    with socket.socket(family, socket.SOCK_DGRAM) as end:
        end.bind((address, 0))
        with link.changed(OUTAGE):
            end.sendto(b"lost", end.getsockname())
            assert arrives(end) is None
        began = time.monotonic()
        end.sendto(b"late", end.getsockname())
        assert arrives(end, ARRIVAL_S) == (b"late", end.getsockname())
        assert time.monotonic() - began >= 0.02


def test_an_uplink_loses_its_share_and_its_queue_overflows():
    with World() as world, udp(world.introducers, ONE, 4000) as server:
        site = world.site("s", NatKind.PORT_RESTRICTED, link=Link())
        with udp(site.hosts[0].namespace) as client:
            assert count_arrivals(client, server, 1, 10) == 1
            site.uplink.set(Link(loss=0.2))
            assert 1500 < count_arrivals(client, server, 2000, 10) < 1700
            site.uplink.set(Link(mbit=0.2, queue_ms=400))  # holds ten datagrams
            assert 10 <= count_arrivals(client, server, 200, 972) < 100


@pytest.mark.parametrize("keeps_order", [False, True])
def test_jitter_reorders_datagrams_unless_the_link_keeps_their_order(link, keeps_order):
    link.set(Link(jitter_ms=50, keeps_order=keeps_order))
    sent = [bytes([number]) for number in range(100)]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as end:
        end.bind(("127.0.0.5", 0))
        for datagram in sent:
            end.sendto(datagram, end.getsockname())
        arrived = [arrives(end, ARRIVAL_S)[0] for _ in sent]
    assert sorted(arrived) == sent
    assert (arrived == sent) == keeps_order
