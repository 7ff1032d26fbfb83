"""A stream that fails neither hangs nor looks complete.

These tests call internals, because the failure must happen at an exact moment.
"""

import asyncio
import os
import socket
import subprocess
import sys
from unittest.mock import AsyncMock, Mock, create_autospec

import pytest

from srpnode.cli.splice import Splice
from srpnode.peer.server import serve
from srpnode.transfer.rendezvous import Guest
from srpnode.transfer.ticket import Kind, issue_ticket
from tests.cli.running import DEADLINE_S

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
