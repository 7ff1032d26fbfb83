"""Machines whose datagrams do not come from the address that they were introduced with."""

import asyncio
from time import monotonic

import pytest

from srpnode.core import codec
from tests.lab.talking import last_path, start_server, start_talker
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async
from tests.support.lab.link import REALISTIC
from tests.support.lab.nat import LAN, NatKind
from tests.support.lab.networks import NetworkKind, Networks, allow_udp, block_udp
from tests.support.lab.scene import STEADY_TICKS, Scene
from tests.support.lab.traffic import DAY_S, count_bytes
from tests.support.lab.world import Host

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("laboratory")]

MESSAGES = 40
# The type of a packet follows the UDP header and four magic bytes.
NO_STREAMS = """table ip mute {{ chain forward {{ type filter hook forward priority 0;
ip daddr {} meta l4proto udp @th,96,8 {} drop; }}; }}
"""
NO_FORWARDING = """table ip containers {{ chain forward {{ type filter hook forward priority 0;
ip daddr {} drop; }}; }}
"""


def clients(first):
    """Both clients. The second one only adds a combination."""
    other = "python" if first == "nodejs" else "nodejs"
    return pytest.mark.parametrize("client", [first, pytest.param(other, marks=pytest.mark.long)])


async def settle(talkers, *paths):
    """Waits until the talkers have these paths, and all their direct messages arrive."""

    def have_paths():
        return tuple(map(last_path, talkers)) == paths

    await eventually_async(have_paths, f"the paths {paths}")
    since = monotonic()
    for talker in talkers * MESSAGES:
        await talker.program.tell({"stream": 100})
    for talker in talkers:
        await talker.wait("event", after=since, count=MESSAGES)
        await talker.wait("tick", after=since, count=STEADY_TICKS)
    await eventually_async(have_paths, f"the paths {paths}, still")
    assert not any(talker.times("leave") for talker in talkers)


def plug_in_cable(scene, home, has_default_route=True):
    """The first host gets a second interface in its LAN, and prefers that."""
    laptop = home.hosts[0].namespace
    scene.world.namespaces.link(laptop, "cable", home.edge, "cable")
    home.edge.ip("link set cable master lan")
    laptop.sysctl({f"ipv4/conf/{name}/rp_filter": 0 for name in ("all", "lan", "cable")})
    laptop.ip(
        "addr add 192.168.1.50/24 dev cable noprefixroute",
        f"route prepend {LAN} dev cable src 192.168.1.50",
    )
    if has_default_route:
        laptop.ip("route replace default via 192.168.1.1 dev cable")


def add_container(scene, server):
    """A host behind a bridge of the server's machine, with Docker's addresses and NAT."""
    container = scene.world.namespaces.add("container")
    scene.world.namespaces.link(container, "eth0", server.edge, "veth0")
    server.edge.ip(
        "link add docker0 up type bridge",
        "link set veth0 master docker0",
        "addr add 172.17.0.1/16 dev docker0",
    )
    server.edge.sysctl({"ipv4/ip_forward": 1})
    server.edge.nft(
        "table ip nat { chain post { type nat hook postrouting priority srcnat; "
        'ip saddr 172.17.0.0/16 oifname != "docker0" masquerade; }; }\n'
    )
    container.ip("addr add 172.17.0.2/16 dev eth0", "route add default via 172.17.0.1")
    return Host(container, "172.17.0.2")


@pytest.mark.long
@clients("nodejs")
@asynchronous
async def test_a_laptop_with_wifi_and_a_cable_is_local(client):
    async with Scene() as scene:
        await start_server(scene)
        home = scene.site(hosts=2)
        plug_in_cable(scene, home, has_default_route=False)

        talkers = [await start_talker(scene, client, host) for host in home.hosts]

        await settle(talkers, "local", "local")


@clients("python")
@asynchronous
async def test_a_laptop_stays_local_when_its_cable_comes_and_goes(client):
    async with Scene() as scene:
        await start_server(scene)
        home = scene.site(hosts=2)
        talkers = [await start_talker(scene, client, host) for host in home.hosts]
        await settle(talkers, "local", "local")

        plug_in_cable(scene, home)
        await talkers[1].wait("tick", after=monotonic(), count=5 * STEADY_TICKS)
        await settle(talkers, "local", "local")
        home.hosts[0].namespace.ip("link del cable", "route add default via 192.168.1.1")
        await settle(talkers, "local", "local")


@clients("nodejs")
@asynchronous
async def test_peers_meet_although_a_carrier_shows_them_another_address(client):
    async with Scene() as scene:
        await start_server(scene)
        carrier, vps = scene.site(), scene.site(NatKind.NONE)
        second = scene.world.allocate()
        carrier.edge.ip(f"addr add {second}/24 dev wan")
        carrier.edge.run("nft", f"insert rule ip nat post ip daddr {vps.address} snat to {second}")

        talkers = [await start_talker(scene, client, site.hosts[0]) for site in (carrier, vps)]

        await settle(talkers, "direct", "relay")


@clients("python")
@pytest.mark.parametrize("is_bound", [False, pytest.param(True, marks=pytest.mark.long)])
@asynchronous
async def test_a_container_on_the_server_dials_the_public_address(client, is_bound):
    async with Scene() as scene:
        server = scene.site(NatKind.NONE)
        container = add_container(scene, server)
        bound = "".join(
            f'[[listen]]\nname = "n{port}"\naddress = "{server.address}"\n'
            f"port = {port}\nprobe_port = {port + 2}\n"
            for port in (3511, 3512)
        )
        scene.name(await scene.server(server, bound if is_bound else ""))

        talkers = [
            await start_talker(scene, client, host) for host in (container, *scene.site().hosts)
        ]

        await settle(talkers, "relay", "relay")


@pytest.mark.long
@asynchronous
async def test_the_join_of_a_container_reaches_the_members_of_another_server():
    async with Scene() as scene:
        one, other = scene.site(NatKind.NONE), scene.site(NatKind.NONE)
        container = add_container(scene, one)
        await scene.server(one, f'[[peer]]\naddress = "{other.address}"')
        await scene.server(other, f'[[peer]]\naddress = "{one.address}"')
        # The container cannot answer the other member's joins, so its own must get through.
        # Nor may its pings arrive: a node leaves a connected peer to send its joins itself.
        one.edge.run("nft", "-f", "-", stdin=NO_FORWARDING.format(other.address))

        talkers = [
            await scene.talker(scene.site().hosts[0], other.address),
            await scene.talker(container, one.address),
        ]

        await settle(talkers, "relay", "relay")


@pytest.mark.long
@clients("nodejs")
@asynchronous
async def test_a_laptop_with_a_temporary_and_a_dhcpv6_address_is_direct(client):
    async with Scene() as scene:
        await start_server(scene)
        networks = scene.enter_context(Networks(scene.world))
        sites = [networks.site(name, NetworkKind.DUAL_STACK, REALISTIC.half()) for name in "ab"]
        laptop = sites[0].hosts[0].namespace
        prefix = f"2001:db8:{sites[0].address.rpartition('.')[2]}::"
        laptop.sysctl({"ipv6/conf/lan/use_tempaddr": 2, "ipv6/conf/lan/accept_dad": 0})
        laptop.ip(
            f"addr add {prefix}3/64 dev lan nodad mngtmpaddr",
            f"addr add {prefix}d/128 dev lan nodad",
        )

        talkers = [await start_talker(scene, client, site.hosts[0]) for site in sites]

        await settle(talkers, "ipv6", "ipv6")


@pytest.mark.long
@clients("nodejs")
@asynchronous
async def test_a_bridge_that_comes_and_goes_costs_an_idle_client_nothing(client):
    """web/tests/paths.test.js has the same in virtual time."""
    async with Scene() as scene:
        await start_server(scene)
        home = scene.site()
        host = home.hosts[0].namespace
        await (await start_talker(scene, client, home.hosts[0])).wait("ready")
        await asyncio.sleep(20)
        before, since = count_bytes(home), monotonic()

        for _ in range(4):
            host.ip(
                "link add docker0 up type bridge",
                "link add veth0 up master docker0 type veth peer name eth0",
                "link set eth0 up",
                "addr add 172.17.0.1/16 dev docker0",
            )
            await asyncio.sleep(5)
            host.ip("link del veth0", "link del docker0")
            await asyncio.sleep(5)

        megabytes = (count_bytes(home) - before) * DAY_S / (monotonic() - since) / 1e6
        print(f"{client}: {megabytes:.0f} MB a day")
        assert megabytes < 20


@pytest.mark.parametrize(
    ("inside", "outside"),
    [("nodejs", "python"), pytest.param("python", "nodejs", marks=pytest.mark.long)],
)
@asynchronous
async def test_a_member_behind_the_gateway_is_relayed(inside, outside):
    async with Scene() as scene:
        await start_server(scene, has_gateway=True)
        office = scene.site()
        block_udp(office)

        talkers = [
            await start_talker(scene, inside, office.hosts[0]),
            await start_talker(scene, outside, scene.site().hosts[0]),
        ]

        await settle(talkers, "relay", "relay")
        assert not any(talker.times("path", "direct") for talker in talkers)
        allow_udp(office)
        await settle(talkers, "direct", "direct")


@asynchronous
async def test_a_path_that_carries_only_pings_is_relayed_until_it_carries_messages():
    async with Scene() as scene:
        await start_server(scene)
        one, other = scene.site(), scene.site()
        talkers = [
            await scene.talker(one.hosts[0]),
            await start_talker(scene, "nodejs", other.hosts[0]),
        ]
        await settle(talkers, "direct", "direct")

        since = monotonic()
        one.edge.run("nft", "-f", "-", stdin=NO_STREAMS.format(other.address, codec.STREAM))
        await settle(talkers, "relay", "relay")
        print([f"{await talker.wait('path', 'relay', since) - since:.1f} s" for talker in talkers])
        one.edge.run("nft", "delete table ip mute")
        await settle(talkers, "direct", "direct")


@pytest.mark.long
@asynchronous
async def test_two_routed_subnets_behind_one_address_stay_relayed():
    async with Scene() as scene:
        await start_server(scene)
        home = scene.site(hosts=2)
        home.edge.ip("addr add 192.168.2.1/24 dev lan")
        home.hosts[1].namespace.ip(
            "addr flush dev lan",
            "addr add 192.168.2.2/24 dev lan",
            "route add default via 192.168.2.1",
        )

        talkers = [
            await scene.talker(home.hosts[0]),
            await start_talker(scene, "nodejs", home.hosts[1]),
        ]

        await settle(talkers, "relay", "relay")
