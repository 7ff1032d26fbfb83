"""Counts what the links between servers carry for a steady stream of publishes."""

import random
from typing import NamedTuple

from tests.support.core.linked import Network

PACKET_BYTES = 733
MESSAGE_BYTES = 554
FULL_CACHE_BYTES = 800_000  # fills up during the warm-up
WARM_UP_S, MEASURED_S = 600, 1200
REPAIR_S = 120


class Traffic(NamedTuple):
    ratio: float  # bytes on all links, with IP and UDP headers, for each published byte
    missing: int  # packets that an identity lacked after the time for repairs


def measure_traffic(net: Network, reached: int = 2) -> Traffic:
    """Links all servers, and gives two packets a second to `reached` random identities each."""
    servers = list(net.servers.values())
    endpoints = [at for server in servers for at in server.endpoints]
    assert len(net.client().peer.publish(bytes(MESSAGE_BYTES))) == PACKET_BYTES
    draws = random.Random(1)
    ids: list[bytes] = []

    def publish() -> None:
        ids.extend(net.publish(draws.sample(endpoints, reached), size=MESSAGE_BYTES))

    net.link_all()
    net.every(0.5, publish)
    net.run(WARM_UP_S)
    net.link_bytes = 0
    missing = 0
    for _ in range(MEASURED_S // REPAIR_S):
        recent = ids[-2 * REPAIR_S :]
        net.run(REPAIR_S)
        missing += sum(sum(server.missing(recent)) for server in servers)
    return Traffic(net.link_bytes / (2 * MEASURED_S * PACKET_BYTES), missing)
