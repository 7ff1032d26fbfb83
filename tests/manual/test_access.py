"""The samples of docs/server/access.md mint tokens, and fetch them for a private node."""

import asyncio
import contextlib

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer as Backend

from srpnode import create_secret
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
    secret = create_secret()
    config = 'application = [{name = "hello", history = "1d"}]\naccess.require_token = true'
    async with private_node(config) as node:
        folder, server = next(node.config_file.parent.rglob("node.secret")).parent, node.peers[0]
        with contextlib.chdir(folder):
            of_python = define(PAGE, MINT)["token"]
        of_javascript = await run_sample(MINT, "console.log(token)", folder)

        async with backend(of_javascript) as site, aiohttp.ClientSession() as session:
            open_room, url = define(PAGE, RENEW)["open_room"], site.make_url("/token")
            async with await open_room(server, secret, session, url) as room:
                await room.send("said", "admitted")

        async with backend(of_python) as site:
            calls = f"""
            const room = await openRoom({server!r}, '{secret}', '{site.make_url("/token")}')
            console.log((await room.latest('said'))[0].data)
            await room.close()"""
            assert await run_sample(RENEW, calls, folder) == "admitted"
