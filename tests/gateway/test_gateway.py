"""Browser sessions are ordinary peers of the node."""

from __future__ import annotations

import json
import signal
import socket
from collections.abc import Callable

import pytest

from srpnode.core import codec
from tests.support.core.world import Peer, named
from tests.support.servers.command import srpnode
from tests.support.servers.gateway import Gateway, Outside, Page
from tests.support.servers.node import Node
from tests.support.wire.webrtc import GATEWAY, Browser, fingerprint, is_refusal

pytestmark = pytest.mark.full

SUBCLUSTER = {"cluster": named("cluster"), "subcluster": named("subcluster")}


def test_the_node_sees_a_page_where_the_greeting_says(gateway: Gateway) -> None:
    with Page(gateway.at) as page:
        greeting = page.dial()
        address, port = greeting["nodes"][1]
        page.send((address, port), Peer("0.0.0.0").ping(isReflection=True))
        source, pong = page.receive()
        message = codec.read_message(pong)
    assert source == (address, port)
    assert (message["address"], message["port"]) == (greeting["address"], greeting["port"])


def test_the_printed_entry_is_enough_to_dial(gateway: Gateway) -> None:
    entry = gateway.ask("info")[0]
    with Browser((entry["address"], entry["web"]["port"])) as browser:
        browser.dial()
        assert fingerprint(browser) == entry["web"]["fingerprint"]


def test_two_pages_are_introduced_and_reach_each_other(gateway: Gateway) -> None:
    with Page(gateway.at) as one, Page(gateway.at) as other:
        one.join(**SUBCLUSTER)
        other.join(**SUBCLUSTER)
        assert other.await_intro() == one.peer.endpoint
        one.send(one.await_intro(), bytes(1421))
        assert other.await_data(bytes(1421)) == one.peer.endpoint


@pytest.mark.main_job
def test_a_page_and_a_peer_outside_reach_each_other(gateway: Gateway) -> None:
    with Page(gateway.at) as page, Outside(("127.0.0.1", gateway.node.ports[0])) as outside:
        outside.join(**SUBCLUSTER)
        page.join(**SUBCLUSTER)
        assert page.await_intro() == outside.peer.endpoint
        page.send(outside.peer.endpoint, b"from the page")
        assert outside.await_data(b"from the page") == page.peer.endpoint
        outside.send(page.peer.endpoint, b"to the page")
        assert page.await_data(b"to the page") == outside.peer.endpoint


def test_a_label_brings_the_endpoint_back(gateway: Gateway) -> None:
    with Browser(gateway.at) as lost, Browser(gateway.at) as again, Browser(gateway.at) as foreign:
        before = lost.dial()
        after = again.dial(before["label"])
        assert (after["port"], after["label"]) == (before["port"], before["label"])
        spoiled = f"{int(before['label'], 16) ^ 1:0{len(before['label'])}x}"
        assert foreign.dial(spoiled)["port"] != before["port"]
    assert gateway.count("resumed") == 1


def test_a_restarted_gateway_keeps_fingerprint_and_endpoints(gateway: Gateway) -> None:
    with Browser(gateway.at) as lost, Browser(gateway.at) as again:
        before = lost.dial()
        assert gateway.end(signal.SIGKILL) != 0
        gateway.start()
        assert again.dial(before["label"])["port"] == before["port"]
        assert fingerprint(again) == fingerprint(lost)


def test_a_browser_whose_session_is_lost_notices_at_its_next_check(gateway: Gateway) -> None:
    with Browser(gateway.at) as browser:
        browser.dial()
        assert not is_refusal(browser.check())
        gateway.end(signal.SIGKILL)
        gateway.start()
        assert not is_refusal(browser.check()), "it may be about to dial"
        browser.send(("127.0.0.1", 1), b"datagram of a lost session")
        assert is_refusal(browser.check())


def test_a_browser_goes_on_from_another_address(gateway: Gateway) -> None:
    with Page(gateway.at) as page, socket.socket(type=socket.SOCK_DGRAM) as elsewhere:
        node = tuple(page.dial()["nodes"][0])
        old, page.socket = page.socket, elsewhere
        elsewhere.bind(("127.0.0.9", 0))
        elsewhere.connect(gateway.at)
        page.check()
        page.send(node, Peer("0.0.0.0").ping(isReflection=True))
        source, challenge = page.receive()
        assert (source, challenge[:1]) == (GATEWAY, b"?")
        page.send(GATEWAY, challenge)
        page.send(node, Peer("0.0.0.0").ping(isReflection=True))
        assert page.receive()[0] == node
        old.close()
    assert gateway.count("moved") == 1


def test_behind_a_nat_pages_are_told_the_public_address(
    make_gateway: Callable[..., Gateway],
) -> None:
    gateway = make_gateway(advertise="198.51.100.1")
    with Page(gateway.at) as page:
        greeting = page.dial()
        node = ("198.51.100.1", gateway.node.ports[0])
        assert (greeting["address"], tuple(greeting["nodes"][0])) == (node[0], node)
        page.send(node, Peer("0.0.0.0").ping(isReflection=True))
        source, pong = page.receive()
    assert source == node
    assert codec.read_message(pong)["address"] == "198.51.100.1"


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
def test_browsers_dial_by_both_versions_of_ip(gateway: Gateway, address: str) -> None:
    with Browser((address, gateway.port)) as browser:
        assert browser.dial()["address"] == "127.0.0.1"


def test_an_operator_sees_the_browsers(gateway: Gateway) -> None:
    node = gateway.node
    with Page(gateway.at) as page:
        page.join()
        gateway.count("opened")
        with page.awake():
            status = node.ask("status")["web"]
            peers = [peer for peer in node.ask("peers") if peer["browser"]]
            _, metrics = node.http("/metrics")
    assert status["sessions"] == 1
    assert [peer["port"] for peer in peers] == [page.peer.port]
    assert "srpnode_browsers 1" in metrics
    assert 'srpnode_browser_events_total{event="opened"} 1' in metrics


def test_doctor_finds_out_whether_browsers_reach_the_port(gateway: Gateway) -> None:
    other = Node()
    try:
        other.write()
        other.start()
        via = f"127.0.0.1:{other.ports[0]}"
        done = srpnode("doctor", "--json", "-c", str(gateway.file), "--via", via)
    finally:
        other.close()
    findings = {finding["check"]: finding for finding in json.loads(done.stdout)}
    assert findings["browsers: reachable"]["state"] == "fine"
