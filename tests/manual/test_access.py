"""The samples of docs/server/access.md mint tokens, and fetch them for a private node."""

import asyncio
import contextlib

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer as Backend

from srpnode import Encryption
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tests.support.clients.manual import blocks, define, run_javascript

pytestmark = pytest.mark.full

PAGE = "docs/server/access.md"
MINT, RENEW = "Mint tokens in your backend", "Renew tokens"


async def run_sample(heading, then, folder):
    code = blocks(PAGE, "js", heading)[0] + then
    return (await asyncio.to_thread(run_javascript, code, folder)).strip()


def backend(token):
    async def respond(_):
        return web.Response(text=token)

    application = web.Application()
    application.router.add_get("/token", respond)
    return Backend(application)


@asynchronous
async def test_each_client_is_admitted_with_a_token_of_the_other_language():
    cluster_id = Encryption.create_cluster_id("test")
    async with private_node("[access]\nrequire_token = true\n") as node:
        folder, server = next(node.config_file.parent.rglob("node.secret")).parent, node.peers[0]
        with contextlib.chdir(folder):
            of_python = define(PAGE, MINT)["token"]
        of_javascript = await run_sample(MINT, "console.log(token)", folder)

        async with backend(of_javascript) as site, aiohttp.ClientSession() as session:
            connect, url = define(PAGE, RENEW)["connect"], site.make_url("/token")
            async with await connect(cluster_id, server, session, url) as net:
                room = await net.subcluster(bytes(32))
                await room.emit("said", "admitted")
                await room.flush()

        async with backend(of_python) as site:
            calls = f"""
            const clusterId = Uint8Array.from({list(cluster_id)})
            const net = await connect(clusterId, {server!r}, '{site.make_url("/token")}')
            const room = await net.subcluster({{ sharedKey: new Uint8Array(32) }})
            console.log(String(await room.once('said')))
            await net.close()"""
            assert await run_sample(RENEW, calls, folder) == "admitted"
