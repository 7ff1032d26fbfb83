"""Opening a TCP tunnel fails with a reason, whatever listens at the port."""

import asyncio
import json

import pytest

from srpnode import UnreachableError
from srpnode.peer.transport import find, tunnel
from tests.support.base.coroutines import asynchronous


def frame(message):
    return (6 + len(message)).to_bytes(2) + bytes(6) + message


def greeting(**changes):
    fields = {"address": "127.0.0.1", "port": 20000, "label": "", "nodes": [["127.0.0.1", 3511]]}
    return frame(json.dumps(fields | changes).encode())


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "closed the connection"),
        (frame(b"!"), "session limit"),
        (frame(b"[]"), "not a gateway"),
        (greeting(port=70000), "not a gateway"),
        (greeting(nodes=[1]), "not a gateway"),
        (greeting(), "closed the connection"),
    ],
    ids=["web server", "refusal", "no object", "bad port", "bad nodes", "silent node"],
)
@asynchronous
async def test_an_unusable_server_is_explained(answer, reason, monkeypatch):
    monkeypatch.delattr("socket.TCP_NOTSENT_LOWAT", raising=False)  # as on conda-forge

    async def serve(reader, writer):
        try:
            writer.write(answer)
            writer.write_eof()
            await reader.read()
        finally:
            writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        with pytest.raises(UnreachableError, match=reason):
            await tunnel.dial([tunnel.Target(*server.sockets[0].getsockname())], {})


@pytest.mark.parametrize(
    ("entry", "ports"),
    [
        ("node.example", [3515, 443]),
        ("node.example:4000", []),
        ({"address": "node.example", "port": 4000, "web": {"tcpPort": 80}}, [80]),
        ({"address": "node.example", "port": 3511, "web": {"tcpPort": 0}}, []),
    ],
)
def test_tcp_ports_are_guessed_only_for_a_node_with_default_ports(entry, ports):
    assert [target.port for target in tunnel.targets_of(find.read_entries([entry]))] == ports
