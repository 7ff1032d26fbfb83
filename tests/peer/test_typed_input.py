"""API options with units, and payloads that have no JSON form."""

import json

import pytest

from srpnode import Encryption, SilentError, UnreachableError, find_peers, network
from srpnode.cli.client import describe
from tests.support.base.coroutines import asynchronous

pytestmark = pytest.mark.full

CLUSTER, KEY = Encryption.create_cluster_id("typed"), Encryption.create_shared_key("typed")


@asynchronous
async def test_options_and_timeouts_take_units(node):
    found = await find_peers([",".join(entry.endpoint for entry in node.entries)], "1min")
    units = {"keep_alive_s": "1min", "cache_bytes": "1MiB", "publish_per_minute": "10/s"}
    async with await network(
        cluster_id=CLUSTER, peers=json.dumps(found), peer_id="AB" * 32, max_peers="1k", **units
    ) as net:
        await net.ready("1min")
        assert (net.keep_alive_s, net.max_peers, net.peer_id) == (60, 1000, "ab" * 32)
        with pytest.raises(SilentError, match=r"0\.01 s"):
            await net.once("nothing", "10ms")
        with pytest.raises(UnreachableError, match=r"0\.01 s"):
            await net.fetch(b"?" * 32, "10ms")


@asynchronous
async def test_listen_shows_numbers_without_a_json_form_as_text(node):
    options = {"cluster_id": CLUSTER, "peers": [entry.endpoint for entry in node.entries]}
    payload = '{"a":NaN,"b":1e999}'
    async with await network(**options) as one, await network(**options) as other:
        events = (await other.subcluster(KEY)).events("e")
        await (await one.subcluster(KEY)).emit("e", payload)
        assert describe(await anext(events))["data"] == payload
