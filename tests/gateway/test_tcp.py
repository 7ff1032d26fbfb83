"""The TCP port of the gateway: ICE-TCP for browsers, tunnels for other clients, and limits."""

import contextlib
import socket
import sys

import pytest

from tests.gateway.scene import await_count
from tests.support.base.ports import free_port
from tests.support.servers.command import srpnode
from tests.support.servers.gateway import Outside, Page
from tests.support.servers.tcp import Framed, TcpPage, Tunnel, assert_closed
from tests.support.wire.webrtc import stun

pytestmark = pytest.mark.full


@pytest.mark.parametrize("kind", [TcpPage, Tunnel])
def test_a_tcp_client_reaches_introduced_peers_only(gateway, kind):
    with kind(gateway.at) as client, Outside(("127.0.0.1", gateway.node.ports[0])) as outside:
        client.join()
        client.send(outside.socket.getsockname(), b"too early")
        await_count(gateway, "drop_not_introduced")
        outside.join()
        client.send(client.await_intro(), bytes(1421))
        outside.send(outside.await_data(bytes(1421)), b"back")
        assert client.await_data(b"back") == outside.peer.endpoint
    assert client.greeting["tcp"]
    await_count(gateway, "ended")


def test_a_label_moves_an_endpoint_from_tcp_to_udp(gateway):
    with Tunnel(gateway.at) as tunnel, Page(gateway.at) as page:
        before = tunnel.dial()
        assert page.dial(before["label"]) | {"time": 0} == before | {"time": 0, "tcp": False}
        assert_closed(tunnel.socket)


def test_a_slow_reader_loses_whole_frames_and_stalls_nobody(gateway):
    data = bytes(range(200)) * 7
    with Tunnel(gateway.at) as slow, Outside(("127.0.0.1", gateway.node.ports[0])) as outside:
        outside.join()
        slow.join()
        slow.await_intro()
        while not gateway.count("drop_slow"):
            outside.send_paced(slow.peer.endpoint, [data] * 500)
        with Tunnel(gateway.at) as other:
            assert other.dial()["port"]
        received = []
        while len(received) <= 700:
            if len(frame := slow.receive()[1]) > 1000:
                received.append(frame)
        received += [each for each in slow.received(1) if len(each) > 1000]
    assert set(received) == {data}


def test_connections_are_limited_in_number_frame_size_and_handshake_time(make_gateway):
    gateway = make_gateway(sessions_per_address=1, access='deny_prefixes = ["127.9.0.0/16"]')
    with contextlib.ExitStack() as stack:

        def connect(source="127.0.0.1"):
            return stack.enter_context(Framed(gateway.at, source))

        served, refused = connect(), connect()
        assert_closed(connect())
        assert_closed(connect("127.9.0.1"))
        served.send(bytes(6) + b"+")
        assert served.recv()[6:7] == b"{"
        refused.send(bytes(6) + b"+")
        assert refused.recv() == bytes(6) + b"!"
        http, idle = connect("127.0.0.2"), connect("127.0.0.3")
        http.sendall(b"GET / HTTP/1.1\r\n\r\n")
        assert_closed(http)
        assert_closed(idle)
        served.send(b"")
        assert served.recv() == b""
    reasons = ["tcp_limit", "denied", "address", "tcp_frame", "tcp_timeout"]
    assert {each: gateway.count(f"drop_{each}") for each in reasons} == dict.fromkeys(reasons, 1)


def test_dtls_with_the_ice_user_of_a_tunnel_does_not_disturb_it(gateway):
    with Tunnel(gateway.at) as tunnel, Page(gateway.at) as other:
        tunnel.check()
        tunnel.dial()
        other.socket.send(stun(tunnel.user))
        other.socket.send(b"\x17" + bytes(40))
        await_count(gateway, "in_records")
        tunnel.socket.send(b"")
        assert tunnel.read() == b""


def test_a_taken_tcp_port_leaves_udp_and_is_not_taken_later(make_gateway):
    port = free_port()
    gateway = make_gateway(tcp_port=port)
    assert gateway.ask("info")[0]["web"]["tcpPort"] == port
    gateway.end()
    with socket.create_server(("127.0.0.1", port)):
        assert f"TCP port {port} is taken" in srpnode("check", "-c", str(gateway.file)).stderr
        gateway.start()
    assert gateway.count("opened") == 0  # waits for its next turn
    socket.create_server(("127.0.0.1", port)).close()
    status = gateway.ask("status")
    assert status["web"]["entry"]["tcpPort"] == 0
    conditions = {item["name"]: item["text"] for item in status["conditions"]}
    assert f"TCP port {port} is taken" in conditions["fallback_down"]


def test_the_gateway_serves_without_ipv6_sockets(gateway):
    """A namespace cannot remove the address family, so Python is told that it is missing."""
    script = "import socket; socket.has_ipv6 = False; from srpnode.cli.main import main; main()"
    gateway.end()
    gateway.command = lambda *_: [sys.executable, "-c", script, "web", "-c", str(gateway.file)]
    gateway.start()
    with Page(("127.0.0.5", gateway.port)) as page, Tunnel(gateway.at) as tunnel:
        assert page.dial()["nodes"] == tunnel.dial()["nodes"]
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("::1", gateway.port))
