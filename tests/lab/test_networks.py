"""Clients connect from networks that block UDP, have a small MTU, or lack IPv4."""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.base.waiting import DEADLINE_S, IS_LONG, eventually
from tests.support.clients.internet import EVENT, SUBCLUSTER
from tests.support.clients.reachability import AnyNetwork, Listed, await_transport, path, talk
from tests.support.lab.link import LOSSLESS
from tests.support.lab.nat import NatKind
from tests.support.lab.networks import SERVER6, NetworkKind, allow_udp, block_udp
from tests.support.servers.sut import executable
from tests.support.wire.reference import WITH_REFERENCE

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("laboratory")]


def test_every_kind_of_network_reaches_every_other_and_a_reference_peer():
    """The gate has Node.js with a small MTU below, and without IPv4 in tests/browser."""
    few = NetworkKind.UDP_BLOCKED, NetworkKind.NAT64, NetworkKind.DUAL_STACK
    with AnyNetwork(LOSSLESS.half()) as internet:  # the reference peer repairs no loss
        internet.more = WITH_REFERENCE
        python = {kind: internet.join("python", kind) for kind in NetworkKind}
        nodejs = {kind: internet.join("nodejs", kind) for kind in (NetworkKind if IS_LONG else few)}
        reference = internet.join("reference", NatKind.PORT_RESTRICTED)
        talk([*python.values(), *nodejs.values(), reference])
        dual = python[NetworkKind.DUAL_STACK], nodejs[NetworkKind.DUAL_STACK]
        eventually(lambda: path(*dual) == "ipv6", "an IPv6 path between two symmetric NATs")
        for clients in (python, nodejs):
            over_tcp = {kind for kind, each in clients.items() if each.info()["transport"] == "tcp"}
            assert over_tcp == {NetworkKind.UDP_BLOCKED, NetworkKind.SMALL_MTU} & clients.keys()
            assert path(clients[NetworkKind.UDP_BLOCKED], reference) == "relay"


def test_a_latecomer_with_a_small_mtu_gets_stored_events_over_tcp():
    data = os.urandom(800)
    with AnyNetwork() as internet:
        writer = internet.join("python", NatKind.PORT_RESTRICTED)
        writer.emit(SUBCLUSTER, EVENT, data)
        writer.close()
        for program in ("python", "nodejs"):
            internet.join(program, NetworkKind.SMALL_MTU).wait_message(data)


def test_clients_fall_back_to_port_443_and_return_to_udp():
    with AnyNetwork() as internet:
        internet.server.set_web("tcp_port = 443")
        names = [Listed(entry["address"], entry["port"]) for entry in internet.server.entries]
        browsers = ("chromium", "firefox") if IS_LONG else ("chromium",)
        programs = dict.fromkeys(browsers) | {"python": names, "nodejs": names}
        clients = [
            internet.join(each, NetworkKind.UDP_BLOCKED, programs[each]) for each in programs
        ]
        print({client: round(seconds, 1) for client, seconds in internet.ready_s.items()})
        assert {client.info()["transport"] for client in clients} == {"tcp"}
        talk(clients)
        for change, transport in ((allow_udp, "udp"), (block_udp, "tcp")):
            for client in clients:
                change(internet.sites[client])
            talk(clients)
            for client in clients:
                await_transport(client, transport)
            talk(clients)
        assert not [client for client in clients if client.events("leave")]


def test_tunnels_carry_a_large_message_across_a_restart_of_the_server():
    data = bytes(1_000_000)
    with AnyNetwork() as internet:
        one, other = (internet.join(each, NetworkKind.UDP_BLOCKED) for each in ("python", "nodejs"))
        talk([one, other])
        internet.server.kill()
        one.stream(SUBCLUSTER, EVENT, data, to=other)
        other.stream(SUBCLUSTER, EVENT, data, to=one)
        internet.server.start()
        one.wait_message(data)
        other.wait_message(data)


@pytest.mark.long
def test_the_network_report_tells_the_kinds_apart():
    keys = ("udp", "tcp", "ipv4", "ipv6", "natType", "maxDatagram")
    expected = {
        NetworkKind.UDP_BLOCKED: (False, True, True, False, None, None),
        NetworkKind.SMALL_MTU: (True, True, True, False, 7, 1252),
        NetworkKind.IPV6_ONLY: (True, True, None, True, 7, 1421),
        NetworkKind.DUAL_STACK: (True, True, True, True, 5, 1421),
    }
    with AnyNetwork(LOSSLESS) as internet, ThreadPoolExecutor() as threads:
        command = [executable(), "nat", "--json", f"--timeout={DEADLINE_S}"]
        command += [f"--via={internet.server.address}", f"--via=[{SERVER6}]"]

        def report(site):
            argv = site.hosts[0].namespace.enter(command)
            done = subprocess.run(argv, stdout=subprocess.PIPE, check=False)
            return json.loads(done.stdout) | {"status": done.returncode}

        sites = [internet.networks.site(kind, kind, LOSSLESS) for kind in expected]
        reports = dict(zip(expected, threads.map(report, sites), strict=True))
    assert {kind: tuple(each[key] for key in keys) for kind, each in reports.items()} == expected
    assert [each["status"] for each in reports.values()] == [1, 0, 0, 0]
    rows = reports[NetworkKind.DUAL_STACK]["nodes"]
    assert len(rows) == 6
    assert all(row["latencyMs"] >= max(40, abs(row["clockSkewMs"])) for row in rows)


def test_a_byte_stream_runs_through_a_tunnel(tmp_path):
    data = os.urandom(1_000_000)
    (tmp_path / "file").write_bytes(data)
    (tmp_path / "into").mkdir()
    with AnyNetwork() as internet:
        here, there = (
            internet.networks.site(kind, kind, internet.link).hosts[0].namespace
            for kind in (NetworkKind.UDP_BLOCKED, NatKind.SYMMETRIC)
        )
        send = [executable(), "send", "file", f"--via={internet.server.address}"]
        with subprocess.Popen(here.enter(send), cwd=tmp_path, stdout=subprocess.PIPE) as sender:
            try:
                receive = [executable(), "receive", sender.stdout.readline().strip()]
                subprocess.run(there.enter(receive), cwd=tmp_path / "into", check=True)
            finally:
                sender.kill()
    assert (tmp_path / "into" / "file").read_bytes() == data
