"""Only a full receive buffer and a firewall that still refuses datagrams raise an alarm."""

import json
import signal
import socket
import subprocess
import time

import pytest

from srpnode.daemon.node.losses import Losses
from srpnode.net import filter as net_filter
from srpnode.net.ping import encode_ping
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.lab.namespaces import Namespaces
from tests.support.wire.forge import UDP_HEADER

LOOPBACK = {socket.AF_INET: "127.0.0.1", socket.AF_INET6: "::1"}
CLIENT = "127.0.0.7"
KEEP_ALIVE_S = 1
FULL = "the receive buffer was full"

in_namespace = needs.root("a network namespace")
both_families = pytest.mark.parametrize("family", LOOPBACK, ids=LOOPBACK.get)


@pytest.fixture
def machine():
    with Namespaces() as namespaces:
        yield namespaces.add("node")


def start(node, machine, *lines):
    node.write(*lines, top=f"keep_alive = {KEEP_ALIVE_S}")
    node.file.write_text(
        node.file.read_text().replace("[[listen]]", '[[listen]]\naddress6 = "::1"')
    )
    node.start(through=machine.enter([]))
    return node


def examine(node, machine, check, meanwhile=lambda: None):
    """The exit status of `srpnode doctor`, and the state of one finding."""
    command = machine.enter(node.command("doctor", "--json", "-c", str(node.file)))
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:

        def has_ended():
            meanwhile()
            return process.poll() is not None

        eventually(has_ended, "the end of doctor", nap_s=0.2)
        findings = json.loads(process.communicate(timeout=DEADLINE_S)[0])
    return process.returncode, {each["check"]: each["state"] for each in findings}[check]


def count(node, name):
    return node.query("status")["identities"][0]["udp"][name]


def scrape_overruns(node, machine):
    page = machine.call(node.http, "/metrics")[1]
    return int(page.partition('srpnode_receive_overruns_total{identity="a"}')[2].split()[0])


def let_pass(node, seconds):
    end_s = node.query("status")["uptime"] + seconds
    eventually(lambda: node.query("status")["uptime"] > end_s, "the node's upkeep", nap_s=0.5)


@in_namespace
@both_families
def test_a_bad_checksum_is_no_full_buffer(make_node, machine, family):
    node = start(make_node(), machine)
    payload = bytes(200)  # the kernel checks a short datagram before it looks for the socket
    header = UDP_HEADER.pack(5000, node.ports[0], UDP_HEADER.size + len(payload), 1)

    with machine.call(socket.socket, family, socket.SOCK_RAW, socket.IPPROTO_UDP) as raw:
        raw.sendto(header + payload, (LOOPBACK[family], 0))
    eventually(lambda: count(node, "in_kernel_drops"), "the drop")
    let_pass(node, 2)

    assert examine(node, machine, "a: kernel drops") == (0, "fine")
    assert scrape_overruns(node, machine) == 0
    node.end()
    assert FULL not in "".join(node.lines)


@in_namespace
@both_families
@pytest.mark.parametrize("kernel_filter", ["off", "on"])
def test_a_full_buffer_is_reported(make_node, machine, family, kernel_filter):
    node = start(make_node(), machine, "[limits]", f'kernel_filter = "{kernel_filter}"')

    node.process.send_signal(signal.SIGSTOP)
    with machine.socket(family, socket.SOCK_DGRAM) as client:
        for _ in range(1000):
            client.sendto(encode_ping().ljust(60_000), (LOOPBACK[family], node.ports[0]))
    node.process.send_signal(signal.SIGCONT)

    node.wait_for(FULL)
    dropped = count(node, "in_kernel_drops")
    eventually(lambda: scrape_overruns(node, machine) == dropped, "the metric")


@in_namespace
def test_a_node_that_is_starved_of_processor_time_says_so(make_node, machine):
    node = start(make_node(), machine)

    def starve():
        node.process.send_signal(signal.SIGSTOP)
        with machine.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            for _ in range(1000):
                client.sendto(encode_ping().ljust(60_000), ("127.0.0.1", node.ports[0]))
        node.process.send_signal(signal.SIGCONT)
        return [each for each in node.query("status")["conditions"] if each["name"] == "overloaded"]

    assert starve() == []
    (condition,) = eventually(starve, "the condition", nap_s=2)

    assert condition["text"].startswith("a keeps losing datagrams")
    assert "processor time" in condition["remedy"]


@in_namespace
def test_doctor_fails_only_while_a_firewall_refuses_output(make_node, machine):
    node = start(make_node(), machine)
    chain = f"type filter hook output priority 0; ip daddr {CLIENT} drop;"
    machine.run("nft", f"table ip wall {{ chain out {{ {chain} }}; }}")
    with machine.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.bind((CLIENT, 0))

        def ping():
            client.sendto(encode_ping(isProbe=True), ("127.0.0.1", node.ports[0]))

        assert examine(node, machine, "a: sending", meanwhile=ping) == (1, "bad")

    machine.run("nft", "delete table ip wall")
    let_pass(node, 5 * KEEP_ALIVE_S)

    assert examine(node, machine, "a: sending") == (0, "fine")


def test_each_new_refusal_counts_at_once(monkeypatch):
    now_s = 0
    monkeypatch.setattr(time, "monotonic", lambda: now_s)
    counters = {"in_datagrams": 0, "in_kernel_drops": 0, "out_drop_forbidden": 0}
    losses = Losses(counters.copy)
    ages_s = []

    for refused in (0, 1, 0, 0, 1, 0):
        now_s += 100
        counters["out_drop_forbidden"] += refused
        ages_s.append(losses.forbidden_age_s())
        losses.update()

    assert ages_s == [None, 0, 100, 200, 0, 100]


@pytest.mark.parametrize(("hidden_file", "overruns"), [("SNMP", 5), ("SNMP6", 0)])
def test_all_drops_count_only_if_the_kernel_has_no_statistics(
    monkeypatch, tmp_path, hidden_file, overruns
):
    (tmp_path / "snmp").write_text("Udp: RcvbufErrors\nUdp: 7\n")
    monkeypatch.setattr(net_filter, "SNMP", tmp_path / "snmp")
    monkeypatch.setattr(net_filter, hidden_file, tmp_path / "absent")
    counters = {"in_datagrams": 0, "in_kernel_drops": 0, "out_drop_forbidden": 0}
    losses = Losses(counters.copy)

    counters["in_kernel_drops"] = 5

    assert losses.update() == overruns


@pytest.mark.parametrize(
    ("overruns", "is_overloaded"),
    [
        pytest.param([2000] * 11, True, id="two thirds"),
        pytest.param([2000, 0, 0, 0, 0] * 3, True, id="in bursts"),
        pytest.param([2000] * 11 + [0] * 60, False, id="ended"),
        pytest.param([50_000] * 3 + [0] * 20, False, id="one burst"),
        pytest.param([50_000, *[0] * 20, 50_000], False, id="two pauses"),
        pytest.param([5] * 60, False, id="few"),
    ],
)
def test_only_sustained_overruns_are_an_overload(monkeypatch, overruns, is_overloaded):
    """Each item stands for a second, in which the loop has also read 1000 datagrams."""
    now_s = 0
    counters = {"in_datagrams": 0, "in_kernel_drops": 0, "out_drop_forbidden": 0}
    monkeypatch.setattr(time, "monotonic", lambda: now_s)
    monkeypatch.setattr(net_filter, "overruns", lambda: None)
    losses = Losses(counters.copy)

    for lost in overruns:
        now_s += 1
        counters["in_datagrams"] += 1000
        counters["in_kernel_drops"] += lost
        losses.update()

    assert losses.is_overloaded() == is_overloaded
