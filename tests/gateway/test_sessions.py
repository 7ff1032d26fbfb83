"""Sessions survive bursts and loss, and follow the rules and the addresses of the node."""

import pytest

from srpnode.core import codec
from tests.gateway.scene import SILENCE_S, await_count, introduced
from tests.support.base.waiting import eventually
from tests.support.core.world import Peer
from tests.support.servers.command import srpnode
from tests.support.servers.gateway import Outside, Page
from tests.support.wire.webrtc import GATEWAY, SACK

pytestmark = pytest.mark.full

__all__ = ["introduced"]


def test_a_burst_waits_for_a_page_that_acknowledges_late(gateway, introduced):
    page, outside = introduced
    outside.send_paced(page.peer.endpoint, [bytes(1400)] * 400)
    for _ in range(380):  # SCTP abandons what is in flight at a timeout
        page.await_data(bytes(1400))
    assert gateway.count("drop_slow") == 0


def test_every_second_packet_is_acknowledged(gateway):
    with Page(gateway.at) as page:
        page.dial()
        for _ in range(40):
            page.send(GATEWAY, b"?")
        for _ in range(19):
            page.await_chunk(SACK, 5)


def test_a_lost_greeting_is_retransmitted(gateway):
    with Page(gateway.at) as page:
        page.shake_hands()
        page.associate()
        page.acknowledges = False
        page.open_channel()
        assert page.receive() == page.receive(9)


@pytest.mark.parametrize("how", ["reload", "block"])
def test_new_rules_of_the_node_end_sessions_and_refuse_new_ones(gateway, how):
    with Page(gateway.at, "127.9.1.1") as old, Page(gateway.at, "127.9.1.2") as new:
        old.dial()
        if how == "reload":
            gateway.configure(access='deny_prefixes = ["127.8.0.0/15"]')
        arguments = ["127.8.0.0/15"] if how == "block" else []
        assert srpnode(how, *arguments, "-c", str(gateway.file)).returncode == 0
        with pytest.raises(ConnectionError):
            old.receive()
        with pytest.raises(TimeoutError):
            new.shake_hands(2 * SILENCE_S)
        await_count(gateway, "drop_denied", 2)
    with Page(gateway.at, "127.10.1.1") as neighbour:
        assert neighbour.dial()["port"]


def test_sessions_send_from_the_advertised_address(make_gateway):
    gateway = make_gateway(advertise="127.0.0.77")
    with Page(gateway.at) as page, Outside(("127.0.0.1", gateway.node.ports[0])) as outside:
        outside.join()
        page.join()
        page.send(page.await_intro(), b"hello")
        assert outside.await_data(b"hello") == ("127.0.0.77", page.peer.port)


def test_the_node_forgets_a_peer_when_its_session_ends(gateway):
    def sessions():
        return [peer for peer in gateway.node.ask("peers") if peer["browser"]]

    with Page(gateway.at) as page:
        page.join()
        eventually(sessions, "the page at the node")
        page.dtls.shutdown()
        page.flush()
    eventually(lambda: not sessions(), "that the node forgets the page", 20)


def test_clients_reach_a_node_at_its_advertised_port(gateway):
    gateway.end()
    gateway.node.end()
    gateway.file.write_text(gateway.file.read_text().replace('"auto"', '"127.0.0.77:4511"', 1))
    gateway.node.start()
    gateway.start()
    node = ("127.0.0.77", 4511)
    with Page(gateway.at) as page:
        assert tuple(page.dial()["nodes"][0]) == node
        page.send(node, Peer("0.0.0.0").ping(isReflection=True))
        assert page.receive()[0] == node


def test_clients_reach_two_identities_on_one_port_of_two_addresses(gateway):
    gateway.end()
    gateway.node.end()
    first, second = gateway.node.ports[:2]
    text = gateway.file.read_text().replace('address = "127.0.0.1"', 'address = "127.0.0.2"', 1)
    gateway.file.write_text(text.replace(f"port = {second}", f"port = {first}"))
    gateway.node.start()
    gateway.start()
    nodes = [("127.0.0.2", first), ("127.0.0.1", first)]
    with Page(gateway.at) as page:
        assert [tuple(node) for node in page.dial()["nodes"]] == nodes
        for node in nodes:
            page.send(node, Peer("0.0.0.0").ping(isReflection=True))
            assert page.await_type(codec.PONG)[0] == node
