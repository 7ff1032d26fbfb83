"""Paths and recovery behind kernel NATs. tests/sim/test_paths.py checks the times."""

import asyncio
import json

import pytest

from tests.lab import disruptions
from tests.support.lab.nat import NatKind, NatOptions, rules
from tests.support.lab.scene import Scene

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("laboratory")]

NO_FRAGMENTS = """table ip narrow { chain early {
type filter hook prerouting priority -500; ip frag-off & 0x3fff != 0 drop; }; }
"""
FIREWALL6 = """table ip6 firewall { chain in {
type filter hook input priority 0; meta l4proto udp ct state new drop; }; }
"""
# These depend on nothing in the kernel, so the simulator serves the gate.
SIMULATED = (disruptions.dead_relay, disruptions.wrong_clocks)


def in_scene(test):
    async def run():
        async with Scene() as scene:
            await test(scene)

    return lambda: asyncio.run(run())


@pytest.mark.parametrize(
    "disruption",
    [
        pytest.param(each, marks=pytest.mark.long if each in SIMULATED else ())
        for each in disruptions.ALL
    ],
)
def test_peers_recover_by_themselves(disruption):
    """A disruption raises if the peers do not recover, or if one sees the other leave."""
    assert asyncio.run(disruptions.measure(disruption))


@in_scene
async def test_a_slow_clock_is_reported_and_does_not_fail_a_publish(scene):
    scene.name(await scene.server())
    slow = await scene.server(skew_s=-35)

    doctor = ["doctor", "-c", slow.config, "--json", "--via", "node.test"]
    _, output = await scene.command(slow, *doctor, skew_s=-35)
    publish = [
        "publish",
        "--cluster",
        "a",
        "--subcluster",
        "a-secret-of-enough-length",
        "--via",
        "node.test",
        "c",
        "d",
    ]
    status, _ = await scene.command(slow, *publish, skew_s=-35)

    (clock,) = [finding for finding in json.loads(output) if finding["check"] == "clock"]
    assert clock["state"] == "warning"
    assert "s behind 198.51.100.20" in clock["text"]
    assert status == 0


@in_scene
async def test_an_event_too_large_for_the_mtu_is_refused_and_messages_still_arrive(scene):
    scene.name(await scene.server())
    narrow = scene.site()
    narrow.hosts[0].namespace.ip("link set lan mtu 1280")
    narrow.edge.run("nft", "-f", "-", stdin=NO_FRAGMENTS)
    sender, receiver = await scene.talkers([narrow, scene.site()], "direct")
    await receiver.wait("tick", count=80)  # the MTU probes have ended

    for command in ({"emit": 850}, {"emit": 500}, {"stream": 20_000}):
        await sender.program.tell(command)

    assert await sender.wait("refused", "PathMtuError")
    assert await receiver.wait("event", 500)
    assert await receiver.wait("event", 20_000)


@in_scene
async def test_two_symmetric_nats_are_bypassed_over_ipv6(scene):
    scene.name(await scene.server())
    sites = [scene.site(NatKind.SYMMETRIC) for _ in "ab"]
    one, other = (site.hosts[0].namespace for site in sites)
    scene.world.namespaces.link(one, "six", other, "six")
    for number, host in enumerate((one, other), 1):
        host.ip(f"addr add 2001:db8::{number}/64 dev six nodad", "route add ::/0 dev six")
        host.nft(FIREWALL6)

    assert await scene.talkers(sites, "ipv6")


@in_scene
async def test_peers_inside_and_outside_meet_at_a_node_behind_forwarded_ports(scene):
    home = scene.site(hosts=2)
    inside = home.hosts[0].address
    forwarding = "".join(
        f'add rule ip nat pre iifname "wan" udp dport {port + 1000} dnat to {inside}:{port}\n'
        for port in (3511, 3512)
    )
    home.edge.nft(rules(home.kind, home.address, NatOptions()) + forwarding)
    await scene.server(home, f'advertise = "{home.address}:4511"')
    _, entries = await scene.command(home, "info", "-c", home.config, "--json")

    family = await scene.talker(home.hosts[1], inside)
    friend = await scene.talker(scene.site().hosts[0], entries)

    assert [entry["port"] for entry in json.loads(entries)] == [4511, 4512]
    assert await family.wait("tick")
    assert await friend.wait("tick")
