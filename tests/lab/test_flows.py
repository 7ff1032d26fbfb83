"""Routers that keep wrong state, forget it early, or have little room for it. Print with -s."""

import asyncio
from time import monotonic

import pytest

from tests.lab.talking import last_path, start_server, start_talker
from tests.support.base.waiting import eventually_async
from tests.support.lab.link import LOSSLESS
from tests.support.lab.nat import NatKind, NatOptions, rules
from tests.support.lab.scene import STEADY_TICKS, Scene
from tests.support.lab.traffic import DAY_S, count_bytes

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("laboratory")]

CLIENTS = pytest.mark.parametrize("client", ["python", "nodejs"])
FIXED_PORT = 4711


def translate_statically(site):
    """Unlike masquerading, this rule leaves the open flows alone when the address changes."""
    masquerading = rules(site.kind, site.address, site.options)
    site.edge.nft(masquerading.replace("masquerade", f"snat to {site.address}"))


def change_address_but_keep_flows(scene, site):
    old, site.address = site.address, scene.world.allocate()
    site.edge.ip(f"addr add {site.address}/24 dev wan")
    translate_statically(site)
    scene.world.internet.nft(
        "table bridge unrouted { chain forward { type filter hook forward priority 0; "
        f"ether type ip ip daddr {old} drop; ether type ip ip saddr {old} drop; }}; }}\n"
    )


def udp_ports(site):
    lines = site.hosts[0].namespace.run("ss", "-Huan4").splitlines()
    return {int(line.split()[3].rpartition(":")[2]) for line in lines}


async def recover(client, has_gateway, nat=None, **options):
    """Returns both talkers and the UDP ports of the client, once messages flow again."""
    async with Scene() as scene:
        await start_server(scene, has_gateway)
        home = scene.world.site("home", NatKind.PORT_RESTRICTED, nat, link=LOSSLESS.half())
        translate_statically(home)
        talkers = [
            await start_talker(scene, client, home.hosts[0], **options),
            await start_talker(scene, "nodejs", scene.site().hosts[0]),
        ]
        for talker in talkers:
            await talker.wait("tick", after=await talker.wait("path", "direct"), count=STEADY_TICKS)
        before = udp_ports(home)
        change_address_but_keep_flows(scene, home)
        since = monotonic()
        arrivals = [
            await each.wait("tick", after=since + 1, count=STEADY_TICKS) for each in talkers
        ]
        print(f"\n{client}, {has_gateway=}, {options}: {max(arrivals) - since:.1f} s")
        if "port" not in options:
            await eventually_async(lambda: not before & udp_ports(home), "new sockets")
            await eventually_async(lambda: last_path(talkers[0]) == "direct", "a direct path")
        return talkers, udp_ports(home)


@pytest.mark.parametrize(
    ("client", "has_gateway"),
    [
        ("python", False),
        ("nodejs", True),
        pytest.param("python", True, marks=pytest.mark.long),
        pytest.param("nodejs", False, marks=pytest.mark.long),
    ],
)
def test_a_client_leaves_the_flows_of_a_lost_address(client, has_gateway):
    talkers, _ = asyncio.run(recover(client, has_gateway))
    assert not any(each.times("leave") for each in talkers)


@pytest.mark.parametrize("client", ["python", pytest.param("nodejs", marks=pytest.mark.long)])
def test_a_client_with_a_fixed_port_recovers_over_tcp(client):
    talkers, ports = asyncio.run(recover(client, True, port=FIXED_PORT))
    assert not any(each.times("leave") for each in talkers)
    assert FIXED_PORT in ports


@pytest.mark.long
@CLIENTS
def test_a_client_with_a_fixed_port_lets_its_flows_expire(client):
    nat = NatOptions(replied_timeout_s=30)
    _, ports = asyncio.run(recover(client, False, nat, port=FIXED_PORT))
    assert FIXED_PORT in ports


@pytest.mark.long
@CLIENTS
def test_mappings_of_ten_seconds_cost_at_most_20_megabytes_a_day(client):
    async def measure(settle_s=300, seconds=60):
        async with Scene() as scene:
            await start_server(scene)
            nat = NatOptions(unreplied_timeout_s=10, replied_timeout_s=10)
            home = scene.world.site("home", NatKind.SYMMETRIC, nat, link=LOSSLESS.half())
            talker = await start_talker(scene, client, home.hosts[0], metered=True)
            await talker.wait("start")
            await asyncio.sleep(settle_s)
            before = count_bytes(home)
            await asyncio.sleep(seconds)
            return (count_bytes(home) - before) * DAY_S / seconds / 1e6

    megabytes = asyncio.run(measure())
    print(f"\n{client}: {megabytes:.1f} MB a day")
    assert 3 < megabytes < 20


@pytest.mark.long
def test_hole_punching_leaves_room_in_the_table_of_the_router():
    async def count_entries(members=4):
        async with Scene() as scene:
            await start_server(scene)
            sites = [scene.site(NatKind.SYMMETRIC) for _ in range(members)]
            for talker in [await start_talker(scene, "nodejs", site.hosts[0]) for site in sites]:
                await talker.wait("path", count=members - 1)
            home = scene.site()
            talker = await start_talker(scene, "python", home.hosts[0])
            await talker.wait("path", count=members)
            await asyncio.sleep(5)
            return int(home.edge.run("cat", "/proc/sys/net/netfilter/nf_conntrack_count"))

    entries = asyncio.run(count_entries())
    print(f"\n{entries} entries")
    assert 1024 < entries < 2048 + 32  # the rest is for the nodes
