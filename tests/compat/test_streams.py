"""Tickets, byte streams and the TCP fallback work between the last release and today."""

import os
import shlex
import socket

import pytest

from tests.support.clients.internet import CLUSTER, Internet, settle
from tests.support.clients.reachability import talk
from tests.support.clients.release import RELEASED, TODAY
from tests.support.lab.networks import block_udp
from tests.support.servers.running import DEADLINE_S, Running
from tests.support.wire.reference import Client

pytestmark = pytest.mark.full
in_both_directions = pytest.mark.parametrize(
    ("host", "guest"), [(RELEASED, TODAY), (TODAY, RELEASED)], ids=["old host", "old guest"]
)


@pytest.fixture(autouse=True)
def _built():
    RELEASED.require()


@pytest.fixture
def via(node):
    return "--via=" + ",".join(entry.endpoint for entry in node.entries)


@in_both_directions
def test_a_folder_is_sent_and_received(host, guest, via, tmp_path):
    data, offer, copy = os.urandom(300_000), tmp_path / "offer", tmp_path / "in/offer"
    (offer / "empty").mkdir(parents=True)
    (offer / "größe").write_bytes(data)
    (offer / "run").touch(0o755)
    with (
        Running(*host.srpnode, "send", offer, via) as sender,
        Running(*guest.srpnode, "receive", sender.line(), "--into", copy.parent) as receiver,
    ):
        assert (receiver.finish(), sender.finish()) == (0, 0)
    assert sorted(path.name for path in copy.iterdir()) == ["empty", "größe", "run"]
    assert (copy / "größe").read_bytes() == data
    assert os.access(copy / "run", os.X_OK)


@in_both_directions
def test_an_exposed_port_carries_both_directions_and_a_half_close(host, guest, via):
    request, greeting = os.urandom(20_000), os.urandom(20_000)
    with (
        socket.create_server(("127.0.0.1", 0)) as service,
        Running(*host.srpnode, "expose", service.getsockname()[1], via) as exposing,
        Running(*guest.srpnode, "connect", exposing.line()) as connecting,
    ):
        service.settimeout(DEADLINE_S)
        with service.accept()[0] as connection, connection.makefile("rb") as incoming:
            connection.settimeout(DEADLINE_S)
            connection.sendall(greeting)
            connection.shutdown(socket.SHUT_WR)
            assert connecting.stdout.read() == greeting
            assert connecting.finish(request) == 0
            assert incoming.read() == request


@in_both_directions
def test_clients_fall_back_to_the_tcp_port_of_a_gateway(
    laboratory, host, guest, monkeypatch, tmp_path
):
    script = tmp_path / "srpnode"
    script.write_text(f'#!/bin/sh\nexec {shlex.join(host.srpnode)} "$@"\n')
    script.chmod(0o755)
    monkeypatch.setattr("tests.support.clients.internet.executable", lambda: str(script))
    with Internet() as internet:
        drivers = {name: internet.terminal(guest.driver(name)) for name in ("python", "javascript")}
        for home in internet.homes.values():
            block_udp(home)
        clients = [
            settle(Client(driver, name, "::", internet.server.entries, cluster=CLUSTER))
            for name, driver in drivers.items()
        ]
        talk(clients)
        assert [client.info()["transport"] for client in clients] == ["tcp", "tcp"]
