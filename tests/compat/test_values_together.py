"""Clients of the last release and of today change one value together, on either's server."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from srpnode import create_secret
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.site import Site
from tools.node import node

pytestmark = pytest.mark.full

APPLICATION = '[[application]]\nname = "chat"\nhistory = "7d"'
BURSTS = 5
BURST = 4
# Each waits until all have joined, adds its items in bursts, and prints the list that it hears.
PYTHON = f"""
import asyncio, json, sys
from srpnode import join

async def main(url, secret, name, members):
    async with await join(url, "chat", secret) as room:
        lists = asyncio.Queue()
        room.on_value("list", lambda version: lists.put_nowait(version.data if version else []))
        add = lambda at: room.update_value("list", lambda items: [*(items or []), [name, at]])
        await add(-1)
        while len(await lists.get()) < int(members):
            pass
        for first in range(0, {BURSTS * BURST}, {BURST}):
            await asyncio.gather(*map(add, range(first, first + {BURST})))
        while len(items := await lists.get()) < int(members) * {BURSTS * BURST + 1}:
            pass
        print(json.dumps(items))

asyncio.run(main(*sys.argv[1:]))
"""
JAVASCRIPT = f"""
const [library, url, secret, name, members] = process.argv.slice(1)
const room = await (await import(library)).join(url, 'chat', secret)
const hear = length => new Promise(resolve => {{
  room.onValue('list', version => version?.data.length >= length && resolve(version.data))
}})
const add = at => room.updateValue('list', items => [...(items ?? []), [name, at]])
const last = hear(members * {BURSTS * BURST + 1})
await Promise.all([add(-1), hear(members)])
for (let first = 0; first < {BURSTS * BURST}; first += {BURST}) {{
  await Promise.all(Array.from({{ length: {BURST} }}, (_, at) => add(first + at)))
}}
console.log(JSON.stringify(await last))
await room.close()
"""


def list_commands(version):
    library = version.web / "src/node.js"
    return [*version.python, "-c", PYTHON], [
        node(),
        "--input-type=module",
        "-e",
        JAVASCRIPT,
        library,
    ]


@pytest.mark.parametrize("server", ["today", pytest.param("released", marks=pytest.mark.long)])
def test_each_change_counts_once_and_in_its_order(server):
    RELEASED.require()
    commands = [*list_commands(RELEASED), *list_commands(TODAY)]
    secret = create_secret()
    site = Site(APPLICATION, gateway=False)
    with (RELEASED if server == "released" else TODAY).runs(site), ThreadPoolExecutor() as pool:

        def run(number):
            words = [*commands[number], site.url, secret, str(number), str(len(commands))]
            return json.loads(subprocess.check_output(words, timeout=DEADLINE_S))

        first, *others = pool.map(run, range(len(commands)))

    assert others == [first] * len(others)
    for number in range(len(commands)):
        assert [at for name, at in first if name == str(number)] == [*range(-1, BURSTS * BURST)]
