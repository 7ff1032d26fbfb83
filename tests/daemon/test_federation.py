"""Several servers with one list of peers. Names resolve through a private /etc/hosts."""

import asyncio
import contextlib
import itertools
import json
import os
import signal

import pytest

from srpnode import Encryption, network
from srpnode.config.schema import Peer
from srpnode.daemon.node.federation import Plan, Survey
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.release import RELEASED
from tests.support.servers.command import srpnode

pytestmark = pytest.mark.full

NUMBERS = itertools.count(1)
ALL = '[[peer]]\naddress = "nodes.test"'
A, B, OWN = "a" * 64, "b" * 64, "0" * 64


class Servers:
    """Nodes on the default ports of their own loopback addresses."""

    def __init__(self, make_node, folder):
        self.nodes = [make_node() for _ in range(3)]
        for node in self.nodes:
            node.address = f"127.33.{os.getpid() % 250}.{next(NUMBERS)}"
        self.hosts = folder / "hosts"
        (folder / "nsswitch.conf").write_text("hosts: files\n")
        mounts = "".join(f"mount --bind {folder}/{n} /etc/{n};" for n in ("hosts", "nsswitch.conf"))
        self._through = ["unshare", "--mount", "sh", "-ec", f'{mounts} exec "$@"', "sh"]
        self.name(*self.nodes)

    def name(self, *nodes):
        self.hosts.write_text("".join(f"{node.address} nodes.test\n" for node in nodes))

    def write(self, node, peers):
        node.file.write_text(
            f'state_dir = "{node.directory}/state"\ncontrol.socket = "{node.directory}/socket"\n'
            f'metrics.listen = ""\nkeep_alive = 1\n{peers}\n'
            + 2
            * f'[[listen]]\naddress = "{node.address}"\n'
        )

    def start(self, node, peers=ALL):
        self.write(node, peers)
        node.start(through=self._through, environment={"RESOLV_MULTI": "on"})


@pytest.fixture
def servers(make_node, tmp_path):
    needs.require_root("a private /etc/hosts")
    return Servers(make_node, tmp_path)


def wait_federated(node, *others):
    """Waits until the node's cores have validated exactly the identities of the others."""
    wanted = {entry["peerId"] for each in (node, *others) for entry in each.query("info")}

    def is_federated():
        rows = [row for row in node.query("peers") if row["indexed"]]
        return {row["validated"] and row["peerId"] for row in rows} == wanted

    eventually(is_federated, "federation", nap_s=0.2)


def peer_conditions(node):
    return {c["name"] for c in node.query("status")["conditions"] if c["name"].startswith("peer")}


def pins(*nodes):
    block = '[[peer]]\naddress = "{address}"\nport = {port}\npeer_id = "{peerId}"\n'
    return "".join(block.format_map(entry) for node in nodes for entry in node.ask("info"))


@pytest.mark.relay
def test_peers_follow_dns_and_reloads(servers):
    one, two, three = servers.nodes
    servers.name(one, two)
    for node in servers.nodes:
        servers.start(node)
    wait_federated(one, two)
    servers.name(one, three)
    wait_federated(one, three)
    eventually(lambda: not peer_conditions(one), "no conditions")

    servers.name()  # a DNS outage keeps the last addresses
    servers.write(one, f'peer = ["nodes.test", "{two.address}"]')
    assert one.query("reload") == {"applied": ["peer"], "restart": []}
    wait_federated(one, two, three)
    servers.write(one, "")
    one.query("reload")
    wait_federated(one)


@pytest.mark.relay
def test_a_new_key_is_followed_unless_the_old_one_is_pinned(servers):
    pinned, unpinned, changing = servers.nodes
    servers.start(changing)
    servers.start(unpinned)
    servers.write(pinned, "")
    servers.start(pinned, pins(pinned, changing))
    wait_federated(pinned, changing)
    wait_federated(unpinned, pinned, changing)

    changing.end()
    eventually(lambda: peer_conditions(pinned) == {"peer_silent"}, "silence", nap_s=0.2)
    (changing.directory / "state/a.key").unlink()
    servers.start(changing)
    wait_federated(unpinned, pinned, changing)
    eventually(lambda: peer_conditions(pinned) == {"peer_wrong_id"}, "wrong ID", nap_s=0.2)
    trusted = {row["peerId"] for row in pinned.query("peers") if row["indexed"]}
    assert changing.query("info")[0]["peerId"] not in trusted


def linked(node):
    return srpnode("info", "--linked", "--json", "-c", str(node.file))


def test_a_server_that_lists_its_own_name_skips_the_other_addresses_of_its_machine(servers):
    """systemd-resolved responds with the addresses of all interfaces."""
    node = servers.nodes[0]
    addresses = node.address, "127.0.0.1", "::1", "fe80::1"
    servers.hosts.write_text("".join(f"{address} nodes.test\n" for address in addresses))
    port, probe_port, *_ = node.ports
    listen = (
        f'address = "{node.address}"\naddress6 = "::1"\nport = {port}\nprobe_port = {probe_port}'
    )
    servers.start(node, f"{ALL}\nport = {port}\n[[listen]]\n{listen}")

    done = linked(node)

    assert json.loads(done.stdout) == node.query("info")
    assert "no other server is linked" in done.stderr
    assert not peer_conditions(node)


def test_info_prints_the_entries_of_all_linked_servers_or_none(servers):
    one, two, absent = servers.nodes
    servers.name(one, two)
    servers.start(two)
    servers.start(one)
    keys = "address", "port", "peerId", "natType", "indexed", "clusters"
    others = [{key: entry[key] for key in keys} for entry in two.query("info")]

    complete = linked(one)
    servers.write(one, f'peer = ["nodes.test", "{absent.address}", "typo.test"]')
    edited = linked(one)
    one.query("reload")
    reloaded = linked(one)
    two.end()
    stopped = linked(two)

    assert json.loads(complete.stdout) == one.query("info") + others
    assert f"{two.address} cannot be reached from the Internet; list" in complete.stderr
    assert [(done.returncode, done.stdout) for done in (edited, reloaded, stopped)] == [(1, "")] * 3
    assert f"{absent.address} is not in effect; run `srpnode reload`" in edited.stderr
    assert f"{absent.address}:3512 does not respond, typo.test does not resolve" in reloaded.stderr


def test_info_names_each_server_whose_name_has_one_ipv4_address(servers):
    one, two, three = servers.nodes
    servers.hosts.write_text(
        f"{one.address} one.test\n{two.address} two.test\n::1 two.test\n"
        f"{three.address} shared.test\n{one.address} shared.test\n"
    )
    servers.start(two, "")
    servers.start(three, "")
    pinned = pins(three).replace(three.address, "shared.test")
    servers.start(one, f'advertise = "one.test"\n[[peer]]\naddress = "two.test"\n{pinned}')

    entries = json.loads(linked(one).stdout)
    tables = srpnode("info", "--linked", "--toml", "-c", str(one.file), check=True).stdout

    hosts = {one.address: "one.test", two.address: "two.test", three.address: None}
    assert sorted((at["address"], at.get("host")) for at in entries) == sorted([*hosts.items()] * 2)
    assert (tables.count("[[peer]]"), "host" in tables) == (6, False)


def test_info_warns_of_a_link_over_ipv6(servers):
    one, two, _ = servers.nodes
    two.write()
    two.file.write_text(two.file.read_text().replace("[[listen]]", '[[listen]]\naddress6 = "::1"'))
    two.start()
    one.write(f'[[peer]]\naddress = "::1"\nport = {two.ports[0]}')
    one.file.write_text(one.file.read_text().replace("[[listen]]", '[[listen]]\naddress6 = "::1"'))
    one.start()

    done = linked(one)

    assert json.loads(done.stdout)[-1]["address"] == "::1"
    assert "::1 is an IPv6 address" in done.stderr


def test_a_rolling_upgrade_and_a_crash_lose_no_flushed_event(servers):
    """Each publisher uses one server and is gone before it stops, so only servers have events."""
    RELEASED.require()
    nodes, sent = servers.nodes, set()
    for node in nodes:
        servers.write(node, "")
    entries = {node: pins(node) for node in nodes}
    for node in nodes:
        node.command = lambda *words: [*RELEASED.srpnode, *words]
        servers.start(node, "".join(entries[other] for other in nodes if other is not node))
        del node.command

    @contextlib.asynccontextmanager
    async def room_at(node):
        options = {"cluster_id": Encryption.create_cluster_id("app"), "peers": node.query("info")}
        async with asyncio.timeout(DEADLINE_S), await network(**options, keep_alive_s=1) as net:
            yield await net.subcluster(Encryption.create_shared_key("room"))

    async def publish(node):
        async with room_at(node) as room:
            for number in range(len(sent), len(sent) + 5):
                sent.add(str(number))
                await room.emit("event", str(number))
            await room.flush()

    async def collect(node):
        async with room_at(node) as room:
            events = room.events("event")
            return {(await anext(events)).decode() for _ in sent}

    def cache_sizes():
        """The hashes of two caches can still be equal when only one has the newest events."""
        identities = [at for node in nodes for at in node.query("status")["identities"]]
        return {at["gauges"]["cache_packets"] for at in identities}

    def wait_synchronised():
        for node in nodes:
            wait_federated(node, *nodes)
        eventually(lambda: cache_sizes() == {len(sent)}, "equal caches", nap_s=0.2)

    for node in nodes:
        asyncio.run(publish(node))
        wait_synchronised()
        node.end()
        servers.start(node)
    wait_synchronised()
    asyncio.run(publish(nodes[0]))
    nodes[0].end(signal.SIGKILL)
    servers.start(nodes[0])
    assert [asyncio.run(collect(node)) for node in nodes] == [sent] * 3


@pytest.mark.relay
@pytest.mark.parametrize(
    ("peers", "ids", "expected"),
    [
        pytest.param([Peer("dual", 1)], {"::2": A, "10.0.0.2": A}, [("found", A)], id="dual stack"),
        pytest.param([Peer("dual", 1)], {"::2": A}, [("found", A)], id="no IPv4 route"),
        pytest.param([Peer("unknown")], {}, [("unresolved", "")], id="unknown name"),
        pytest.param([Peer("10.0.0.1", 1)], {}, [("self", "")], id="no hairpinning"),
        pytest.param([Peer("10.0.0.1", 1, A)], {}, [("wrong_id", "")], id="stale pin of self"),
        pytest.param([Peer("::2", 1, A[:16])], {"::2": A}, [("found", A)], id="short pin"),
        pytest.param(
            [Peer("::3", 1), Peer("::2", 1, A)], {"::3": A}, [("silent", A)], id="pin wins"
        ),
        pytest.param(
            [Peer("::2", 1), Peer("::3", 1)],
            {"::2": A, "::3": B},
            [("found", A), ("excess", "")],
            id="full table",
        ),
    ],
)
def test_entries_expand_to_distinct_identities(peers, ids, expected):
    survey = Survey()
    survey.addresses = {"dual": ["10.0.0.2", "::2"]}
    survey.ids = {(address, 1): peer_id for address, peer_id in ids.items()}
    survey.responding = set(survey.ids)
    remotes = survey.remotes(Plan(peers, {OWN}, {("10.0.0.1", 1)}, capacity=1))
    assert [(remote.state, remote.peer_id) for remote in remotes] == expected
