"""The guide to several servers."""

import re
import shutil
from pathlib import Path

import pytest

from srpnode import Encryption, network
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.manual import blocks, shell

pytestmark = pytest.mark.full

KEY = Encryption.create_shared_key("room")


def federate(nodes, secret):
    """Steps 2 and 3 of the guide. Returns a token of the first server."""
    secret.touch(0o600)
    secret.write_text("5e" * 32)
    ports = iter(node.ports[0] for node in nodes)
    (text,) = blocks("docs/server/federation.md", "toml")
    text = re.sub(r'"node\d?\.example\.org"', lambda _: f'"127.0.0.1"\nport = {next(ports)}', text)
    for node in nodes:
        node.write("[access]", "require_token = true")
        Path(f"{node.file}.d").mkdir()
        Path(f"{node.file}.d/peers.toml").write_text(re.sub(r'/etc/[^"]+', str(secret), text))
        if node is not nodes[0]:
            (node.directory / "state").mkdir(0o700)
            shutil.copy(nodes[0].directory / "state/node.secret", node.directory / "state")
        node.start()
    return shell("srpnode token alice", nodes[0]).strip()


@asynchronous
async def test_one_token_and_one_room_span_three_servers(make_node, tmp_path):
    nodes = [make_node() for _ in range(3)]
    options = {"cluster_id": bytes(32), "token": federate(nodes, tmp_path / "secret")}
    _, second, third = ([f"127.0.0.1:{port}" for port in node.ports[:2]] for node in nodes)
    await eventually(lambda: all("peer_" not in at.http("/readyz")[1] for at in nodes), "servers")

    async with (
        await network(peers=second, **options) as alice,
        await network(peers=third, **options) as bob,
    ):
        news = (await bob.subcluster(KEY)).events("news")
        await (await alice.subcluster(KEY)).emit("news", "hello")
        assert await anext(news) == b"hello"
