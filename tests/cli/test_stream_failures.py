"""A stream that fails neither hangs nor looks complete.

These tests call internals, because the failure must happen at an exact moment.
"""

import asyncio
import errno
import os
import socket
import subprocess
import sys
from contextlib import nullcontext
from unittest.mock import AsyncMock, MagicMock, Mock, create_autospec

import pytest

from srpnode.cli.splice import Splice
from srpnode.peer.errors import UnreachableError
from srpnode.peer.server import serve
from srpnode.quic.connection import MTU_REASON, Connection
from srpnode.transfer.rendezvous import Guest
from srpnode.transfer.ticket import Kind, issue_ticket
from tests.support.servers.running import DEADLINE_S

pytestmark = pytest.mark.full

TUNNEL = """
import asyncio, socket, sys
from srpnode.cli.splice import Splice

async def main():
    near, far = socket.socketpair()
    far.send(b"x")
    local = socket.create_connection(("127.0.0.1", sys.argv[1]))
    local.setblocking(False)
    await Splice(await asyncio.open_connection(sock=near), local).run()

asyncio.run(main())
"""


def fake_writer():
    writer = create_autospec(asyncio.StreamWriter, instance=True)
    writer.is_closing.return_value = False
    writer.get_extra_info.return_value = None
    return writer


def test_a_killed_tunnel_resets_its_tcp_connection():
    with socket.create_server(("127.0.0.1", 0)) as service:
        service.settimeout(DEADLINE_S)
        command = [sys.executable, "-c", TUNNEL, str(service.getsockname()[1])]
        with subprocess.Popen(command) as tunnel, service.accept()[0] as connection:
            connection.settimeout(DEADLINE_S)
            first = connection.recv(1)
            tunnel.kill()
            assert first == b"x"
            with pytest.raises(ConnectionResetError):
                connection.recv(1)


def test_a_dead_peer_resets_a_service_that_writes_without_reading(monkeypatch):
    async def run(local):
        reader, writer = asyncio.StreamReader(), fake_writer()
        reader.feed_data(bytes(20_000_000))
        writer.drain.side_effect = ConnectionResetError("the peer stopped responding")
        with local:
            local.setblocking(False)
            await asyncio.wait_for(Splice((reader, writer), local).run(), DEADLINE_S)

    monkeypatch.setattr("srpnode.cli.splice.LAST_WORDS_S", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as service:
        local = socket.create_connection(service.getsockname())
        with service.accept()[0] as connection, connection.makefile("rb") as file:
            connection.sendall(b"response")
            asyncio.run(run(local))
            with pytest.raises(ConnectionResetError):
                file.read()


@pytest.mark.parametrize("has_closed", [False, True])
def test_a_cancelled_handler_aborts_its_stream_unless_it_has_closed_it(has_closed):
    async def handler(*_):
        raise asyncio.CancelledError

    writer = fake_writer()
    writer.is_closing.return_value = has_closed
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(serve("name", handler, None, writer))
    assert writer.transport.abort.called != has_closed


def test_a_closed_standard_error_does_not_change_the_outcome():
    """The command line takes a broken pipe for success, so a remark must not raise one."""
    program = "from srpnode.cli.display import say; say('remark'); raise SystemExit(7)"
    read_end, write_end = os.pipe()
    os.close(read_end)
    with os.fdopen(write_end, "w") as closed:
        assert subprocess.call([sys.executable, "-c", program], stderr=closed) == 7


def test_a_tunnel_that_ends_cleanly_still_delivers_its_unsent_bytes():
    data = bytes(50_000)

    async def run(service):
        remote = asyncio.StreamReader(), fake_writer()
        remote[0].feed_data(data)
        remote[0].feed_eof()
        local = socket.create_connection(service.getsockname())
        local.setblocking(False)
        with service.accept()[0] as connection, connection.makefile("rb") as file:
            connection.settimeout(DEADLINE_S)
            connection.shutdown(socket.SHUT_WR)
            with local:
                await Splice(remote, local).run()
            return await asyncio.to_thread(file.read)

    with socket.create_server(("127.0.0.1", 0)) as service:
        service.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
        assert asyncio.run(run(service)) == data


def test_a_peer_that_only_claims_the_key_of_the_host_is_not_dialled():
    ticket, keys = issue_ticket(Kind.CONNECT, [], None)
    host, other = (Mock(public_key=keys.public_key, reliable=each) for each in (True, False))
    net = Mock(ready=AsyncMock())
    guest = Guest(net, ticket)
    on_join = dict(call.args for call in net.on.call_args_list)["#join"]
    on_join(host)
    on_join(other)
    assert asyncio.run(guest.find_host(DEADLINE_S)) is host


@pytest.mark.parametrize(
    ("state", "refusals_s", "ends"),
    [
        ("connecting", [0], True),
        ("open", [0, 1, 3], False),
        ("open", [0, 1, 60, 61], False),
        ("open", [0, 4, 8, 12], True),
    ],
)
def test_only_a_path_that_stays_narrow_ends_a_connection(monkeypatch, state, refusals_s, ends):
    engine, clock = Mock(), Mock()
    engine.take_news.return_value = state, errno.EMSGSIZE, []
    clock.monotonic.side_effect = refusals_s
    monkeypatch.setattr("srpnode.quic.connection.time", clock)
    connection = Connection(engine, {})
    for _ in refusals_s:
        connection.update()
    assert connection.reason == (MTU_REASON if ends else "")


@pytest.mark.parametrize("is_outage", [False, True])
def test_a_guest_waits_out_an_outage_but_reports_a_failed_handshake(monkeypatch, is_outage):
    async def open_connection(*_, **__):
        host.open_connection = AsyncMock(return_value="opened")
        clock.monotonic.return_value += 30 * is_outage
        raise UnreachableError("no handshake")

    ticket, keys = issue_ticket(Kind.CONNECT, [], None)
    host, net, clock = Mock(public_key=keys.public_key), MagicMock(), Mock()
    host.open_connection, clock.monotonic.return_value = open_connection, 0
    monkeypatch.setattr("srpnode.transfer.rendezvous.time", clock)
    guest = Guest(net, ticket)
    dict(call.args for call in net.on.call_args_list)["#join"](host)
    with nullcontext() if is_outage else pytest.raises(UnreachableError):
        assert asyncio.run(guest.dial("name", DEADLINE_S)) == "opened"
