"""Socket programs behind symmetric kernel NATs find a private server by its name.

Each has its own resolver. The tests print how long direct messages pause.
"""

import asyncio
import json

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.clients.devices import (
    NAME,
    PRIVATE,
    Device,
    ask,
    is_listed,
    list_gaps_s,
    mint,
    move,
    now_ms,
    start_server_behind_nat,
    wait_for_all,
    wait_for_messages,
)
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import Scene
from tests.support.lab.world import FORWARD
from tests.support.wire.reference import STABLE, VERSIONS

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("reference_peers")]

LATE_S = 60
SPARE = "spare.test"
FORWARDER = """table ip nat {{
chain pre {{ type nat hook prerouting priority dstnat; meta l4proto udp dnat to {}; }}
chain post {{ type nat hook postrouting priority srcnat; masquerade; }}
}}
"""


def combine(forms, full):
    """Each version with each form of `nodes`. All but one case only add a combination."""
    cases = [
        pytest.param(version, form, marks=() if (version, form) == full else pytest.mark.long)
        for version in VERSIONS
        for form in forms
    ]
    return pytest.mark.parametrize(("version", "form"), cases)


async def describe(scene, server, form):
    """The `nodes` of connect(): the name, or entries that have it as `host` or as `address`."""
    if form == "name":
        return NAME
    entries = json.loads(await ask(scene, server, "info", "--json"))
    if form == "host":
        return entries
    return [{"address": NAME, "port": each["port"], "peerId": each["peerId"]} for each in entries]


async def start_all(scene, server, devices, version, nodes):
    for device in devices:
        device.start(version, nodes, await mint(scene, server, device.user))


def add_pair(scene, addresses):
    return [Device(scene, user, addresses) for user in ("ann", "bob")]


@combine(["name", "host"], full=(STABLE, "host"))
@asynchronous
async def test_a_relayed_pair_follows_a_server_that_moves(version, form):
    async with Scene() as scene:
        server = await start_server_behind_nat(scene)
        addresses = {NAME: server.address}
        pair = add_pair(scene, addresses)
        await start_all(scene, server, pair, version, await describe(scene, server, form))
        await wait_for_messages(pair)
        assert all(bool(each.resolver.questions) == (form == "name") for each in pair)
        since_ms = now_ms()

        move(server, addresses)
        scene.name(server)

        await wait_for_messages(pair)
        await wait_for_all("event", pair, since_ms)
        print("seconds without direct messages:", list_gaps_s(pair, since_ms))


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
@asynchronous
async def test_a_pair_recovers_if_the_node_learns_its_new_address_a_minute_late(version):
    async with Scene() as scene:
        server = await start_server_behind_nat(scene)
        addresses = {NAME: server.address}
        pair = add_pair(scene, addresses)
        await start_all(scene, server, pair, version, NAME)
        await wait_for_messages(pair)
        since_ms = now_ms()

        move(server, addresses)
        await asyncio.sleep(LATE_S)
        scene.name(server)

        await wait_for_messages(pair)
        await wait_for_all("event", pair, since_ms)
        print("seconds without direct messages:", list_gaps_s(pair, since_ms))


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
@asynchronous
async def test_a_start_without_dns_says_so_once_and_recovers(version):
    async with Scene() as scene:
        server = await start_server_behind_nat(scene)
        ann, _ = pair = add_pair(scene, {NAME: server.address})
        ann.resolver.is_silent = True
        await start_all(scene, server, pair, version, NAME)
        await ann.wait_for("unreachable")
        since_ms = now_ms()

        ann.resolver.is_silent = False

        await wait_for_messages(pair)
        await wait_for_all("event", pair, since_ms=0)
        assert [each.output.count("unreachable") for each in pair] == [1, 0]
        print("seconds until direct messages arrive:", list_gaps_s(pair, since_ms))


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
@asynchronous
async def test_a_spare_name_is_no_error_and_later_brings_a_server(version):
    async with Scene() as scene:
        first, second = [scene.world.site(name, NatKind.NONE) for name in ("one", "two")]
        await scene.server(first)
        addresses = {NAME: first.address}
        pair = [each.start(version, [NAME, SPARE]) for each in add_pair(scene, addresses)]
        await wait_for_messages(pair, count=80)  # longer than a start may take without an error
        assert all(SPARE in each.resolver.questions for each in pair)

        await scene.server(second)
        addresses[SPARE] = second.address
        since_ms = now_ms()
        first.node.process.kill()

        await wait_for_messages(pair)
        await wait_for_all("event", pair, since_ms)
        assert not any("Error" in each.output for each in pair)
        print("seconds without direct messages:", list_gaps_s(pair, since_ms))


def add_forwarder(scene, server):
    """Returns the address of a host that passes all UDP on to the server, as its own."""
    site = scene.world.site("forwarder", NatKind.NONE)
    site.edge.sysctl(FORWARD)
    site.edge.nft(FORWARDER.format(server.address))
    return site.address


@combine(["name", "host", "address"], full=(STABLE, "address"))
@asynchronous
async def test_a_false_answer_that_leads_to_a_forwarder_gains_no_admission(version, form):
    async with Scene() as scene:
        server = scene.world.site("server", NatKind.NONE)
        scene.name(server)
        await scene.server(server, f'advertise = "{NAME}"\n{PRIVATE}')
        misled = Device(scene, "ann", {NAME: add_forwarder(scene, server)})
        other = Device(scene, "bob", {NAME: server.address})
        scene.world.part(misled.site, server)  # or an entry with an address would ask nobody

        await start_all(
            scene, server, [misled, other], version, await describe(scene, server, form)
        )

        await misled.wait_until(
            lambda: "AccessError" in misled.output or is_listed(server, "ann"), "the verdict"
        )
        await other.wait_until(lambda: is_listed(server, "bob"), "the admission")
        assert not is_listed(server, "ann")
        assert "bob" not in misled.output
