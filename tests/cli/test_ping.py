"""What `srpnode ping` says when a firewall rejects its datagram."""

import subprocess

import pytest

from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S
from tests.support.lab.namespaces import Namespaces
from tests.support.servers.command import EXECUTABLE

pytestmark = [pytest.mark.full, needs.root("a firewall"), needs.program("nft")]


@pytest.mark.parametrize(
    ("host", "message"),
    [
        ("127.0.0.1", "icmp type host-prohibited"),  # as on Oracle's images
        ("127.0.0.1", "icmp type net-prohibited"),
        ("127.0.0.1", "icmp type port-unreachable"),
        ("[::1]", "icmpv6 type admin-prohibited"),
    ],
)
def test_a_rejected_ping_names_the_firewall(host, message):
    chain = f"type filter hook input priority 0; udp dport 3511 reject with {message};"
    ping = [EXECUTABLE, "ping", "-n", "1", f"--timeout={DEADLINE_S}", f"{host}:3511"]
    with Namespaces() as namespaces:
        machine = namespaces.add("machine")
        machine.nft(f"table inet filter {{ chain input {{ {chain} }}; }}")

        done = subprocess.run(machine.enter(ping), capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert "a firewall" in done.stdout
