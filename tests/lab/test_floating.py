"""A server that advertises a floating address, while its machine sends from the primary one."""

import asyncio
import itertools
import time

import pytest

from tests.lab.talking import start_talker
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S, eventually_async
from tests.support.lab.clients import KINDS, ClientHost, Known
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import STEADY_TICKS, Scene
from tests.support.lab.world import INTERNET
from tests.support.servers.command import query
from tests.support.wire.raw import RawPeer
from tests.support.wire.reference import Entry

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("laboratory")]

ASSIGNMENTS = {
    "host": "addr add {}/32 dev wan",
    "secondary": f"addr add {{}}/{INTERNET.prefixlen} dev wan",
    "route": "route add local {} dev wan",
}


def add_machine(scene, assignment="host"):
    site = scene.world.site(f"machine{len(scene.world.namespaces.all)}", NatKind.NONE)
    site.edge.ip("route add default dev wan")
    if assignment:
        site.floating = scene.world.allocate()
        site.edge.ip(ASSIGNMENTS[assignment].format(site.floating))
    return site


async def start(scene, site, *settings):
    await scene.server(site, "\n".join([f'advertise = "{site.floating}"', *settings]))


def validated(site):
    """(identity, peer ID) for each validated peer. The ID is None if another peer holds it."""
    rows = query(site.config, "peers")
    return {(row["identity"], row["peerId"]) for row in rows if row["validated"]}


async def await_links(*sites):
    """Until each identity knows each other one, and nobody else."""
    entries = {site: query(site.config, "info") for site in sites}
    ids = {entry["peerId"] for entry in itertools.chain(*entries.values())}

    def is_linked(site):
        wanted = {(at["name"], other) for at in entries[site] for other in ids - {at["peerId"]}}
        return validated(site) == wanted

    await eventually_async(lambda: all(map(is_linked, sites)), "the links")


@pytest.mark.parametrize("assignment", ["host", pytest.param("route", marks=pytest.mark.long)])
@asynchronous
async def test_a_restarted_node_reaches_the_peers_of_both_addresses(assignment):
    """These peers send nothing by themselves, and their NATs admit only one of the addresses."""
    async with Scene() as scene:
        server = add_machine(scene, assignment)
        await start(scene, server)
        peer_id = query(server.config, "info")[0]["peerId"]
        (host,) = scene.world.site("home", NatKind.SYMMETRIC).hosts
        wanted = set()
        for address in (server.floating, server.address):
            peer = RawPeer(host.address, make_socket=host.namespace.socket)
            scene.callback(peer.close)
            peer.connect(Entry("a", address, 3511, 3513, peer_id))
            wanted.add(("a", peer.peer_id))
        await eventually_async(lambda: wanted <= validated(server), "both peers")

        await server.node.stop(DEADLINE_S)  # it saves its peers now
        await start(scene, server)

        await eventually_async(lambda: wanted <= validated(server), "both peers again")


@asynchronous
async def test_servers_link_by_either_address():
    async with Scene() as scene:
        one, other = sites = add_machine(scene, "secondary"), add_machine(scene)
        for site in sites:
            await start(
                scene, site, "keep_alive = 1", f'peer = ["{one.floating}", "{other.address}"]'
            )

        await await_links(*sites)

        for _ in range(12):  # longer than a node tolerates being unlisted
            await asyncio.sleep(1)
            rows = [row for site in sites for row in query(site.config, "status")["federation"]]
            assert [row for row in rows if "mistake" in row] == []
        await await_links(*sites)


async def start_references(scene, entries):
    known = [Known(at["address"], at["port"], at["peerId"]) for at in entries]
    clients = []
    for _ in range(2):
        (host,) = scene.site(NatKind.SYMMETRIC).hosts
        program = await ClientHost.start(KINDS["reference"], host.namespace.name, host.namespace)
        scene.push_async_callback(program.stop)
        clients.append(await program.client(known, "floating", "room"))
    return clients


async def await_messages(references, talkers, text):
    since = time.monotonic()
    async with asyncio.timeout(DEADLINE_S):
        while not all(any(got.text == text for got in each.messages) for each in references):
            for client in references:
                if client.joins:
                    await client.tell("send", {"text": text})
            await asyncio.sleep(0.2)
    for talker in talkers:
        await talker.wait("tick", after=since, count=STEADY_TICKS)


@pytest.mark.long
@asynchronous
async def test_relayed_peers_and_a_link_follow_the_address_to_a_restored_machine():
    async with Scene() as scene:
        old, new, linked = add_machine(scene), add_machine(scene, None), add_machine(scene)
        peers = f'peer = ["{old.floating}", "{linked.floating}"]'
        await start(scene, old, peers)
        await start(scene, linked, peers)
        entries = query(old.config, "info")
        archive = scene.folder / "backup.tar"
        assert (await scene.command(old, "backup", archive, "-c", old.config))[0] == 0
        references = await start_references(scene, entries)
        talkers = [
            await start_talker(scene, client, scene.site(NatKind.SYMMETRIC).hosts[0], peers=entries)
            for client in ("python", "nodejs")
        ]
        await await_messages(references, talkers, "before")

        old.edge.ip("link set wan down")
        await old.node.stop()
        (scene.folder / old.name).rename(scene.folder / "lost disk")
        old.config.unlink()
        assert (await scene.command(new, "restore", archive, "-c", old.config))[0] == 0
        new.edge.ip(ASSIGNMENTS["host"].format(old.floating))
        for namespace in scene.world.namespaces.all:  # as a gratuitous ARP would
            namespace.ip(f"neigh flush to {old.floating}")
        new.name, new.floating = old.name, old.floating  # the name selects the restored files
        await start(scene, new, peers)

        assert query(new.config, "info") == entries
        await await_messages(references, talkers, "after")
        for site in (new, linked):
            status, printed = await scene.command(site, "info", "--linked", "-c", site.config)
            assert (status, printed.count("peerId")) == (0, 4)
