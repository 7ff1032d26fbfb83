"""The kernel settings that the package ships, in a network of their own."""

import json
import random
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from srpnode.core import codec
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S
from tests.support.lab.namespaces import Namespace, Namespaces
from tests.support.servers.node import Node
from tests.support.wire.forge import IP_HEADER, UDP_HEADER

pytestmark = pytest.mark.full

SHIPPED = Path(__file__).parents[2] / "systemd/60-srpnode.conf"
NODE, HONEST, UNUSED = "10.77.0.1", "10.77.0.2", "10.77.%d.%d"
SECONDS, PINGS_PER_SECOND = 5.0, 2_000


def forge_pings(lan: Namespace, port: int) -> None:
    """Pings the node from addresses of its subnet that nobody has."""
    rng = random.Random(7)
    message = codec.write_message({"requesterPeerId": "ab" * 32, "pingId": "c" * 12})
    ping = codec.encode(codec.PING, message=message, usr3=bytes(32), usr4=bytes(32))
    udp = UDP_HEADER.pack(5000, port, UDP_HEADER.size + len(ping), 0) + ping
    target = socket.inet_aton(NODE)
    start, sent = time.monotonic(), 0
    with lan.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
        while (elapsed_s := time.monotonic() - start) < SECONDS:
            while sent < elapsed_s * PINGS_PER_SECOND:
                source = socket.inet_aton(UNUSED % (rng.randrange(16), rng.randrange(3, 255)))
                length = IP_HEADER.size + len(udp)
                header = IP_HEADER.pack(
                    0x45, 0, length, 0, 0, 64, socket.IPPROTO_UDP, 0, source, target
                )
                raw.sendto(header + udp, (NODE, 0))
                sent += 1
            time.sleep(0.002)


@pytest.mark.alone
@needs.root("a network namespace")
def test_pings_from_unused_addresses_of_the_subnet_do_not_silence_the_node() -> None:
    node = Node()
    with Namespaces() as namespaces:
        inside, lan = namespaces.add("node"), namespaces.add("lan")
        namespaces.link(inside, "eth0", lan, "eth0")
        inside.ip(f"addr add {NODE}/20 dev eth0")
        lan.ip(f"addr add {HONEST}/20 dev eth0")
        inside.run("/lib/systemd/systemd-sysctl", "--prefix=/net/ipv4/neigh", str(SHIPPED))
        try:
            node.write()
            node.file.write_text(
                node.file.read_text().replace('address = "127.0.0.1"', f'address = "{NODE}"')
            )
            node.start(through=inside.enter([]))
            pinger = [
                sys.executable,
                "-m",
                "tests.hostile.pinger",
                HONEST,
                f"{NODE}:{node.ports[0]}",
            ]
            honest = subprocess.Popen(
                lan.enter(pinger), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
            )
            forge_pings(lan, node.ports[0])
            sent, answered_ms = json.loads(honest.communicate(timeout=DEADLINE_S)[0])
        finally:
            node.close()
    assert len(answered_ms) >= 0.95 * sent
