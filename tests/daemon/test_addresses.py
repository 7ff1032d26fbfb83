"""Addresses that change, and a 1:1 NAT, in network namespaces of the test's own. Needs root."""

import subprocess
import sys
import time
from collections.abc import Callable, Iterator

import pytest

from tests.support.base import needs
from tests.support.base.waiting import eventually
from tests.support.lab.interfaces import Net, advertised, run, wait_advertised, write
from tests.support.servers.command import srpnode
from tests.support.servers.node import DEADLINE_S, Node

MakeNode = Callable[[], Node]

pytestmark = [pytest.mark.full, needs.root("a network namespace")]


@pytest.fixture
def net(make_node: MakeNode) -> Iterator[Net]:  # after the nodes, so that they end first
    made = Net()
    yield made
    made.close()


# Asks a node from one of our addresses; prints which address answers.
ASK = """
import socket, sys
from tests.support.core.echo import ping
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as s:
    s.bind((sys.argv[1], 0))
    s.settimeout(1)
    for number in range(30):
        s.sendto(ping(number), (sys.argv[2], int(sys.argv[3])))
        try:
            print(s.recvfrom(2048)[1][0])
            break
        except TimeoutError:
            pass
"""


def answers_from(space: str, source: str, node: Node, address: str) -> str:
    return run(
        "ip", "netns", "exec", space, sys.executable, "-c", ASK, source, address, str(node.ports[0])
    ).strip()


def test_answers_come_from_the_address_that_was_asked(net: Net, make_node: MakeNode) -> None:
    """Also if the route back would choose another. With one address the kernel is not asked."""
    inside, router = net.add("in"), net.add("router")
    net.link(inside, "198.51.100.2/24", router, "198.51.100.1/24", "first")
    node = make_node()
    write(node)
    node.start(inside=inside)
    assert answers_from(router, "198.51.100.1", node, "198.51.100.2") == "198.51.100.2"
    assert answers_from(inside, "127.0.0.1", node, "127.0.0.1") == "127.0.0.1"
    net.link(inside, "203.0.113.2/24", router, "203.0.113.1/24", "second")
    run("ip", "-n", inside, "route", "add", "default", "via", "203.0.113.1")
    wait_advertised(node, "203.0.113.2")
    assert answers_from(router, "203.0.113.1", node, "198.51.100.2") == "198.51.100.2"
    assert answers_from(router, "198.51.100.1", node, "203.0.113.2") == "203.0.113.2"
    assert node.end() == 0


def test_responses_come_from_an_address_of_a_local_route(net, make_node):
    inside, router = net.add("in"), net.add("router")
    net.link(inside, "198.51.100.2/24", router, "198.51.100.1/24", "first")
    run("ip", "-n", inside, "route", "add", "local", "203.0.113.7", "dev", "first")
    run("ip", "-n", router, "route", "add", "203.0.113.7", "via", "198.51.100.2")
    node = make_node()
    write(node, 'advertise = "203.0.113.7"')
    node.start(inside=inside)
    assert answers_from(router, "198.51.100.1", node, "203.0.113.7") == "203.0.113.7"


def test_an_address_label_need_not_name_its_interface(net, make_node):
    inside = net.add("in")
    run("ip", "-n", inside, "addr", "add", "203.0.113.7/32", "dev", "lo", "label", "lo-vip")
    node = make_node()
    write(node)
    node.start(inside=inside)
    assert advertised(node) == "203.0.113.7"


def test_follows_the_addresses_of_the_machine(net: Net, make_node: MakeNode) -> None:
    inside, router = net.add("in"), net.add("router")
    node = make_node()
    write(node)
    node.start(inside=inside)
    assert advertised(node) == "127.0.0.1"  # nothing else is there
    net.link(inside, "198.51.100.2/24", router, "198.51.100.1/24", "first")
    wait_advertised(node, "198.51.100.2")
    net.link(inside, "203.0.113.2/24", router, "203.0.113.1/24", "second")
    run("ip", "-n", inside, "route", "add", "default", "via", "203.0.113.1")
    wait_advertised(node, "203.0.113.2")  # the default route decides
    run("ip", "-n", inside, "route", "replace", "default", "via", "198.51.100.1")
    wait_advertised(node, "198.51.100.2")  # it moved
    run("ip", "-n", inside, "addr", "del", "198.51.100.2/24", "dev", "first")
    run("ip", "-n", inside, "addr", "add", "198.51.100.77/24", "dev", "first")
    run("ip", "-n", inside, "route", "replace", "default", "via", "198.51.100.1")
    wait_advertised(node, "198.51.100.77")  # the machine was renumbered
    run("ip", "-n", inside, "link", "set", "first", "down")
    wait_advertised(node, "203.0.113.2")  # its link went down
    assert node.end() == 0
    told = [line for line in node.lines if "advertised address is now" in line]
    assert len(told) >= 5
    assert any("198.51.100.2 gone" in line for line in node.lines)


ONE_TO_ONE = """
table ip nat {
  chain in { type nat hook prerouting priority dstnat; ip daddr 198.51.100.5 dnat to 10.9.0.2; }
  chain out {
    type nat hook postrouting priority srcnat;
    ip saddr 10.9.0.2 oifname "outside" snat to 198.51.100.5;
  }
}
"""


def test_finds_the_public_address_of_a_one_to_one_nat(net: Net, make_node: MakeNode) -> None:
    inside, router, outside = net.add("in"), net.add("router"), net.add("out")
    net.link(inside, "10.9.0.2/24", router, "10.9.0.1/24", "inside")
    net.link(router, "198.51.100.5/24", outside, "198.51.100.9/24", "outside")
    run("ip", "-n", inside, "route", "add", "default", "via", "10.9.0.1")
    run("ip", "netns", "exec", router, "sysctl", "-q", "-w", "net.ipv4.ip_forward=1")
    run("ip", "netns", "exec", router, "nft", "-f", "-", text=ONE_TO_ONE)
    public = make_node()
    write(public)
    public.start(inside=outside)
    assert advertised(public) == "198.51.100.9"
    there = public.ask("info")[0]
    node = make_node()
    write(
        node,
        f'[[peer]]\naddress = "198.51.100.9"\n'
        f'port = {there["port"]}\npeer_id = "{there["peerId"]}"',
    )
    node.start(inside=inside)
    wait_advertised(node, "198.51.100.5")
    assert "10.9.0.2" in node.wait_for("advertised address is now 198.51.100.5")
    # And it is reachable there: the other one says so.
    done = subprocess.run(
        [
            "ip",
            "netns",
            "exec",
            outside,
            *node.command("ping", "--json", f"198.51.100.5:{node.ports[0]}"),
        ],
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
    )
    assert done.returncode == 0, (done.stdout, done.stderr)


# Proves a token for the endpoint that it sends to, as socket-relay.js does for a name.
# Prints each identity's verdict.
PROVE = """
import ipaddress, socket, sys
from srpnode.core import codec, tokens
token, address, own_id = tokens.read(sys.argv[1]), sys.argv[2], bytes(range(32))
for port in map(int, sys.argv[3:]):
    s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    s.settimeout(60)
    s.connect((address, port))
    message = codec.write_message({"requesterPeerId": own_id.hex()})
    s.send(codec.encode(codec.PING, message=message).ljust(400, bytes(1)))
    while "pingId" not in (ping := dict(codec.read_message(s.recv(2048)))):
        pass
    named = ipaddress.IPv6Address(f"::ffff:{address}").packed + port.to_bytes(2)
    ids = bytes.fromhex(ping["requesterPeerId"]) + own_id
    proof = token.prove(b"srp-access1" + ping["pingId"].encode() + ids + named)
    pong = {key: ping[key] for key in ("requesterPeerId", "pingId")}
    message = codec.write_message({**pong, "responderPeerId": own_id.hex()})
    claims = token.claims.encode()
    s.send(codec.encode(codec.PONG, sig=claims, usr1=proof, usr3=named, message=message))
    while "rejected" not in dict(codec.read_message(data := s.recv(2048))):
        pass
    print(tokens.VERDICTS[codec.decode(data)["usr1"][0]])
"""
ADMITTED, REFUSED = ["admitted"] * 2, ["token_invalid"] * 2


def write_private(node, advertise="auto"):
    _, port, _, probe_port, _ = node.ports
    second = f"[[listen]]\nport = {port}\nprobe_port = {probe_port}"
    write(node, second, "[access]", "require_token = true")
    node.file.write_text(f'advertise = "{advertise}"\n{node.file.read_text()}')


def prove(space, node, address):
    token = srpnode("token", "ann", "-c", str(node.file), check=True).stdout.strip()
    ports = map(str, node.ports[:2])
    words = sys.executable, "-c", PROVE, token, address, *ports
    return run("ip", "netns", "exec", space, *words).split()


def test_a_proof_may_name_any_address_of_the_machine(net, make_node):
    inside, router = net.add("in"), net.add("router")
    net.link(inside, "198.51.100.2/24", router, "198.51.100.1/24", "first")
    net.link(inside, "203.0.113.2/24", router, "203.0.113.1/24", "second")
    net.link(inside, "10.9.0.2/24", router, "10.9.0.1/24", "lan")
    node = make_node()
    write_private(node)
    node.start(inside=inside)
    clients = dict.fromkeys(("198.51.100.2", "203.0.113.2", "10.9.0.2"), router)
    clients |= dict.fromkeys(("127.0.0.1", "127.0.1.1"), inside)

    verdicts = {address: prove(space, node, address) for address, space in clients.items()}

    assert verdicts == dict.fromkeys(clients, ADMITTED)


def test_behind_a_nat_a_proof_needs_advertise_and_the_journal_says_so(net, make_node):
    inside, router, outside = net.add("in"), net.add("router"), net.add("out")
    net.link(inside, "10.9.0.2/24", router, "10.9.0.1/24", "inside")
    net.link(router, "198.51.100.5/24", outside, "198.51.100.9/24", "outside")
    run("ip", "-n", inside, "route", "add", "default", "via", "10.9.0.1")
    run("ip", "netns", "exec", router, "sysctl", "-q", "-w", "net.ipv4.ip_forward=1")
    run("ip", "netns", "exec", router, "nft", "-f", "-", text=ONE_TO_ONE)
    node = make_node()
    hosts = node.directory / "hosts"
    hosts.write_text("198.51.100.4 node.test\n")
    write_private(node)
    script = 'mount --bind "$0" /etc/hosts; exec "$@"'
    node.start(through=["ip", "netns", "exec", inside, "sh", "-ec", script, hosts])

    def advertise(value, address):
        write_private(node, value)
        node.ask("reload")
        wait_advertised(node, address)

    def wait_for_verdicts(expected):
        eventually(lambda: prove(outside, node, "198.51.100.5") == expected, str(expected))

    assert prove(outside, node, "198.51.100.5") == REFUSED
    line = node.wait_for("refused a client that claims to be node:ann at 198.51.100.9")
    assert ("`advertise`" in line, "forwarded the proof" in line) == (True, True)
    assert ("secret" in line, "198.51.100.5" in line) == (False, False)

    advertise("198.51.100.5", "198.51.100.5")
    wait_for_verdicts(ADMITTED)
    assert prove(router, node, "10.9.0.2") == ADMITTED

    advertise("node.test", "198.51.100.4")
    wait_for_verdicts(REFUSED)
    hosts.write_text("198.51.100.5 node.test\n")
    wait_for_verdicts(ADMITTED)


LYING = """
table ip nat {
  chain in { type nat hook input priority 100; ip saddr 10.9.0.0/16 snat to 198.51.100.1; }
}
"""


def test_a_lying_peer_is_not_believed_over_others(net: Net, make_node: MakeNode) -> None:
    """Two peers that name different addresses of ours: none is taken, ours stays."""
    inside, one, other = net.add("in"), net.add("one"), net.add("two")
    net.link(inside, "10.9.0.2/24", one, "10.9.0.1/24", "one")
    net.link(inside, "10.9.1.2/24", other, "10.9.1.1/24", "two")
    run("ip", "-n", inside, "route", "add", "default", "via", "10.9.0.1")
    peers: list[str] = []
    for space, address, back in ((one, "10.9.0.1", "10.9.0.2"), (other, "10.9.1.1", "10.9.1.2")):
        run("ip", "-n", space, "route", "add", "default", "via", back)
        rules = LYING.replace("198.51.100.1", f"198.51.100.{len(peers) + 1}")
        run("ip", "netns", "exec", space, "nft", "-f", "-", text=rules)
        there = make_node()
        write(there)
        there.start(inside=space)
        entry = there.ask("info")[0]
        peers.append(
            f'[[peer]]\naddress = "{address}"\n'
            f'port = {entry["port"]}\npeer_id = "{entry["peerId"]}"'
        )
    node = make_node()
    write(node, *peers, "[log]\nlevel = 'debug'")
    node.start(inside=inside)
    deadline = time.monotonic() + DEADLINE_S
    while sorted(node.query("status")["views"].values()) != ["198.51.100.1", "198.51.100.2"]:
        assert time.monotonic() < deadline
        time.sleep(0.2)
    assert advertised(node) == "10.9.0.2"


def test_the_journal_warns_of_an_advertised_address_that_no_peer_can_use(net, make_node):
    node = make_node()
    write(node, 'advertise = "224.0.0.1"')
    node.start(inside=net.add("in"))
    assert any("no peer can reach a server at 224.0.0.1" in line for line in node.lines)

    write(node, 'advertise = "255.255.255.255"')
    node.ask("reload")

    assert "warning" in node.wait_for("no peer can reach a server at 255.255.255.255")
    assert [each["name"] for each in node.ask("status")["conditions"]] == ["single_identity"]
