"""The paths of srpnode.js, with kernel NATs, real nodes and real browsers."""

import json
import sys
from contextlib import closing

import pytest

from tests.browser.recovery import disrupt_in_turn, start, wait_path
from tests.support.base.waiting import eventually
from tests.support.clients.internet import (
    EVENT,
    SUBCLUSTER,
    Internet,
    PageEntry,
    Server,
    assert_talking,
    settle,
)
from tests.support.clients.pages import FIREFOX_SETTINGS, WebServer
from tests.support.lab.fixtures import laboratory
from tests.support.lab.link import Link
from tests.support.lab.names import NameServer
from tests.support.lab.nat import NatKind, NatOptions, rules
from tests.support.wire.reference import Client, ReferenceProcess

pytestmark = pytest.mark.full

__all__ = ["laboratory"]

SERVER6 = "2001:db8::10"
IN_FIREFOX = pytest.param("firefox", marks=pytest.mark.long)


@pytest.fixture
def internet(laboratory):
    with Internet() as made:
        yield made


class DualStack(Internet):
    def extend_world(self):
        add_ipv6(self, self.world.introducers, SERVER6)


@pytest.fixture
def dual_stack(laboratory):
    with DualStack() as made:
        # Firefox uses only the address family over which it has loaded the page.
        made.local_webs["ipv6"] = WebServer(made.server.namespace, SERVER6, list)
        yield made


def add_ipv6(internet, namespace, address, link=None):
    internet.world.attach(namespace, "wan6", link=link)
    namespace.ip(f"addr add {address}/64 dev wan6 nodad", "route add ::/0 dev wan6")
    return namespace


@pytest.mark.parametrize(
    "kinds",
    [pytest.param(("nodejs", "nodejs"), marks=pytest.mark.long), ("chromium", "firefox")],
    ids="-".join,
)
def test_members_stay_through_a_block_a_dead_server_and_a_new_network(internet, kinds):
    pair, _ = disrupt_in_turn(internet, kinds)

    assert [each.events("leave") for each in pair] == [[], []]
    assert [each.process.errors() for each in pair] == [[], []]


def test_a_python_neighbour_is_reached_locally_even_without_the_server(internet):
    """Node.js starts from a name that does not resolve, a dead address and a live one."""
    hosts = internet.world.site("home", NatKind.PORT_RESTRICTED, hosts=2).hosts
    addresses = ("node.invalid", internet.world.allocate(), internet.server.address)
    entries = [PageEntry(address=address) for address in addresses]
    python = ReferenceProcess(
        hosts[1].namespace.enter([sys.executable, "-m", "tests.support.clients.driver"])
    )
    internet.programs.append(python)
    pair = [
        start(internet, "nodejs", hosts[0].namespace, entries),
        settle(Client(python, "python", "0.0.0.0", internet.server.entries)),
    ]
    eventually(lambda: [peer["path"] for peer in pair[0].info()["peers"]] == ["local"], "local")
    pair[1].wait_join(pair[0])

    internet.server.kill()

    assert_talking(pair)


@pytest.mark.long
@pytest.mark.parametrize(
    ("kinds", "path"), [(("nodejs", "nodejs"), "ipv6"), (("chromium", "firefox"), "direct")]
)
def test_ipv6_connects_peers_behind_symmetric_nats(dual_stack, kinds, path):
    pair = []
    for i, kind in enumerate(kinds):
        host = dual_stack.world.site(f"home{i}", NatKind.SYMMETRIC).hosts[0].namespace
        add_ipv6(dual_stack, host, f"2001:db8::2{i}")
        # The hosts share a bridge, but on the internet no mDNS name would resolve.
        host.nft(
            "table inet f { chain c { type filter hook input priority 0; udp dport 5353 drop; }; }"
        )
        pair.append(start(dual_stack, kind, host, web=dual_stack.local_webs["ipv6"]))

    wait_path(pair, path)

    assert_talking(pair)


@pytest.mark.parametrize("browser", ["chromium", IN_FIREFOX])
def test_the_handshake_of_a_distant_browser_with_both_families_finishes(
    dual_stack, browser, monkeypatch
):
    """IPv6 is slower, so the browser changes to it while its cookie is on the way over IPv4."""
    # Firefox uses both families only for a page that has a media permission.
    monkeypatch.setitem(FIREFOX_SETTINGS, "permissions.default.microphone", 1)
    server = dual_stack.server
    dual_stack.link = Link(delay_ms=60)
    host = dual_stack.home("home").namespace
    add_ipv6(dual_stack, host, "2001:db8::20", Link(delay_ms=90))

    start(dual_stack, browser, host)

    def counters():
        return json.loads(server.run("status", "--json"))["web"]["counters"]

    eventually(lambda: counters()["opened"], "the gateway's report")
    assert counters()["connections"] == counters()["opened"]


@pytest.mark.long
@pytest.mark.parametrize("browser", ["chromium", "firefox"])
def test_ipv6_only_peers_reach_an_ipv4_only_peer(dual_stack, browser):
    """Chromium needs a second gateway as its STUN server."""
    world, first, web = dual_stack.world, dual_stack.server, dual_stack.local_webs["ipv6"]
    site = world.site("server", NatKind.NONE)
    machine = add_ipv6(dual_stack, site.edge, "2001:db8::11")
    modern = add_ipv6(dual_stack, world.namespaces.add("modern"), "2001:db8::20")
    with closing(Server(machine, site.address, known=first)) as second:
        both = first.entries + second.entries
        old = start(dual_stack, "nodejs", dual_stack.home("old").namespace, both)
        for kind, entries in (("nodejs", None), (browser, both if browser == "chromium" else None)):
            member = start(dual_stack, kind, modern, entries, web)
            member.wait_join(old)
            old.wait_join(member)
            assert_talking([member, old])
            member.close()


@pytest.mark.long
@pytest.mark.parametrize("kind", ["nodejs", "chromium", "firefox"])
def test_a_peer_follows_the_name_of_its_server(internet, kind, tmp_path):
    """Another name never resolves. Firefox dials no names, so its page asks a web server."""
    home = internet.home("home").namespace
    site = internet.world.site("server", NatKind.NONE)
    web = internet.local_webs["home"] = WebServer(home, "127.0.0.1", lambda: server.entries)
    more = {"keepAliveMs": 3000, "lookupUrl": kind == "firefox" and "/examples/peers.json"}
    with closing(Server(site.edge, site.address)) as server, NameServer(home, tmp_path) as names:
        names.addresses["node.test"] = server.address
        entries = [PageEntry(entry, address="node.invalid") for entry in internet.server.entries]
        entries += [PageEntry(entry, address="node.test") for entry in server.entries]
        member = start(internet, kind, names, entries, web, more=more)

        server.move(internet.world.allocate())
        names.addresses["node.test"] = server.address

        friend = start(internet, "nodejs", internet.home("friend").namespace, server.entries)
        member.wait_join(friend)
        friend.wait_join(member)
        assert_talking([member, friend])


def test_peers_inside_and_outside_meet_at_a_node_behind_forwarded_ports(internet):
    home = internet.world.site("home", NatKind.PORT_RESTRICTED, hosts=2)
    machine, laptop = home.hosts
    forward = f'add rule ip nat pre iifname "wan" udp dport 3511-3512 dnat to {machine.address}\n'
    home.edge.nft(rules(home.kind, home.address, NatOptions()) + forward)
    with closing(Server(machine.namespace, home.address)) as server:
        inside = start(internet, "nodejs", laptop.namespace, [PageEntry(address=machine.address)])
        outside = start(internet, "nodejs", internet.home("friend").namespace, server.entries)
        inside.wait_join(outside)
        outside.wait_join(inside)

        assert_talking([inside, outside])


def test_an_event_above_the_mtu_is_refused_where_there_is_no_tcp(internet):
    host = internet.home("home").namespace
    host.ip("link set lan mtu 1280")
    internet.homes["home"].edge.run(
        "nft",
        "table ip mtu { chain c { type filter hook prerouting priority -450; "
        "ip frag-off & 0x3fff != 0 drop; }; }",
    )
    member = start(internet, "nodejs", host, more={"tcpFallback": False})

    with pytest.raises(Exception, match=r"PathMtuError.* above 1252"):
        eventually(lambda: not member.emit(SUBCLUSTER, EVENT, bytes(800)), "a refusal")
