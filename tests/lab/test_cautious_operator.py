"""A server behind a NAT without hairpinning, with long access lists and blocks."""

import itertools
import sys
from contextlib import ExitStack, closing

import pytest

from tests.support.base.waiting import eventually
from tests.support.clients.internet import (
    EVENT,
    HOME_LINK,
    SUBCLUSTER,
    PageEntry,
    assert_talking,
    settle,
)
from tests.support.lab.nat import NatKind
from tests.support.lab.networks import block_udp
from tests.support.lab.world import INTERNET, World
from tests.support.servers.lists import UNROUTABLE, long_list, save_blocks, write_lists
from tests.support.servers.node import Node
from tests.support.wire.reference import WITH_REFERENCE, Client, ReferenceProcess, reference_command

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("laboratory", "reference_peers")]

PYTHON = [sys.executable, "-m", "tests.support.clients.driver"]
COUNTER = """table ip own {{ chain pre {{ type filter hook prerouting priority raw;
iifname "lan" ip daddr {} counter; }}; }}
"""


class Operator(ExitStack):
    def __init__(self):
        super().__init__()
        self.world = self.enter_context(World())
        self.site = self.world.site("server", NatKind.PORT_RESTRICTED)
        self.machine = self.site.hosts[0]
        forward = f'iifname "wan" th dport 3511-3515 dnat to {self.machine.address}'
        self.site.edge.run("nft", f"add rule ip nat pre meta l4proto {{ tcp, udp }} {forward}")
        self.site.edge.run("nft", "-f", "-", stdin=COUNTER.format(self.site.address))
        self.homes = [self.world.site(n, NatKind.PORT_RESTRICTED, link=HOME_LINK) for n in "abc"]
        self.node = self.enter_context(closing(Node()))

    def start(self, rule, settings=""):
        folder = self.node.directory
        self.node.file.write_text(
            f'state_dir = "{folder}/state"\ncontrol.socket = "{folder}/socket"\n'
            f'advertise = "{self.site.address}"\nhttp.listen = ""\n'
            f'web = {{state_dir = "{folder}/web", status_file = "{folder}/web.json"}}\n{settings}'
        )
        own = UNROUTABLE if rule == "deny_prefixes" else [home.address for home in self.homes]
        write_lists(self.node.file, **{rule: [*long_list(6000), *own]})
        save_blocks(folder / "state", long_list(1000, 1))
        self.node.start(through=self.machine.namespace.enter([]), web=True)
        eventually(lambda: "web" in self.node.query("info")[0], "the gateway")
        eventually(lambda: self.count_siblings() == 2, "both identities")
        return [PageEntry(entry) for entry in self.node.query("info")]

    def count_siblings(self):
        return sum(row["indexed"] and row["validated"] for row in self.node.query("peers"))

    def client(self, number, command, entries):
        home = self.homes[number].hosts[0].namespace
        process = ReferenceProcess(home.enter(["env", f"JSREF_NETS={INTERNET}", *command]))
        self.callback(process.close)
        return Client(process, f"client{number}", "0.0.0.0", entries, more=WITH_REFERENCE)

    def count_refused(self):
        identities = self.node.query("status")["identities"]
        return sum(each["counters"]["drop_denied_prefix"] for each in identities)

    def has_equal_caches(self):
        a, b = self.node.query("status")["identities"]
        return a["gauges"]["cache_packets"] and a["summary"] == b["summary"]


@pytest.fixture
def operator():
    with Operator() as made:
        yield made


def assert_all_talk(clients):
    for one, other in itertools.permutations(clients, 2):
        one.wait_join(other)
    for pair in itertools.combinations(clients, 2):
        assert_talking(list(pair))


@pytest.mark.parametrize(
    "rule", [pytest.param("deny_prefixes", marks=pytest.mark.long), "allow_prefixes"]
)
def test_all_kinds_of_clients_talk(operator, rule):
    entries = operator.start(rule)
    block_udp(operator.homes[2])
    commands = reference_command(), PYTHON, PYTHON
    clients = [settle(operator.client(*each, entries)) for each in enumerate(commands)]

    assert_all_talk(clients)

    assert clients[2].info()["transport"] == "tcp"
    eventually(operator.has_equal_caches, "equal caches")
    assert operator.count_refused() == 0
    assert "packets 0 " in operator.site.edge.run("nft", "list table ip own")

    operator.node.query("block", what=clients[2].peer_id, seconds=3600)
    clients[2].emit(SUBCLUSTER, EVENT, b"refused")
    eventually(operator.count_refused, "the block of a session")


def test_two_clients_that_each_use_one_identity_talk(operator):
    entries = operator.start("deny_prefixes")

    clients = [settle(operator.client(number, PYTHON, [entries[number]])) for number in (0, 1)]

    assert_all_talk(clients)


@pytest.mark.parametrize("first", ["0.0.0.0", "192.168.1.2"])
def test_the_identities_prove_the_secret_to_each_other_however_they_are_bound(operator, first):
    secret = operator.node.directory / "federation.secret"
    secret.touch(0o600)
    secret.write_text("5a" * 32)
    listen = f'listen = [{{address = "{first}"}}, {{address = "0.0.0.0"}}]\n'

    operator.start("allow_prefixes", f'access.federation_secret_file = "{secret}"\n{listen}')

    assert operator.count_refused() == 0
