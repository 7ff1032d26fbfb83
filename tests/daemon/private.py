"""A running private node, and clients that connect to it."""

import asyncio

import pytest

from srpnode import AccessError, Encryption, network
from srpnode.config.load import load
from tests.support.base.waiting import DEADLINE_S

PRIVATE = "[access]", "require_token = true"
CLUSTER, KEY = Encryption.create_cluster_id("chat"), Encryption.create_shared_key("room")


def start(make_node, *lines):
    node = make_node()
    node.write(*lines, top="keep_alive = 1")
    node.start()
    node.config = load(str(node.file)).config
    node.via = [f"127.0.0.1:{port}" for port in node.ports[:2]]
    return node


def secret_of(node):
    return (node.directory / "state/node.secret").read_text().strip()


def connect(node, token=None, cluster=CLUSTER, **more):
    return network(cluster_id=cluster, peers=node.via, token=token, keep_alive_s=1, **more)


async def first(events):
    return await asyncio.wait_for(anext(events), DEADLINE_S)


async def refusal(node, token=None):
    async with await connect(node, token) as net:
        with pytest.raises(AccessError) as caught:
            await net.ready()
        assert not net.online
    return caught.value.code
