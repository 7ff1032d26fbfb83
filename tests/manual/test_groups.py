"""The samples of "Grow with groups" keep a team at its group, in both languages."""

import asyncio
import contextlib
import json
from urllib.parse import parse_qsl

import pytest

from srpnode import join, mint
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tests.support.clients.manual import blocks, define, run_javascript

pytestmark = pytest.mark.full

PAGE, HEADING = "docs/server/federation.md", "Grow with groups"
SECRET = "5e" * 32
TOKEN = mint(SECRET, "alice", valid_for="1d")
LINKS = 100  # all at one of two groups once in 10^30 runs


async def start_group(stack, folder):
    secret = folder / "node.secret"
    secret.touch(0o600)
    secret.write_text(SECRET)
    config = f'access.require_token = true\n[[issuer]]\nname = "node"\nsecret_file = "{secret}"'
    config += '\n[[application]]\nname = "hello"\nhistory = "1d"'
    return (await stack.enter_async_context(private_node(config))).peers


async def run_sample(groups, then, folder):
    (sample,) = blocks(PAGE, "js", HEADING)
    setup = f"for (const each of Object.entries({json.dumps(groups)})) GROUPS.set(...each)\n"
    return json.loads(await asyncio.to_thread(run_javascript, sample + setup + then, folder))


def link_at(group, links):
    return next(link for link in links if dict(parse_qsl(link))["group"] == group)


@asynchronous
async def test_teams_stay_at_their_group_when_another_is_added(tmp_path):
    guide = define(PAGE, HEADING)
    create = f"await Promise.all(Array.from({{ length: {LINKS} }}, createTeam))"
    async with contextlib.AsyncExitStack() as stack:
        groups = guide["GROUPS"] = {name: await start_group(stack, tmp_path) for name in "ab"}
        of_python = [guide["create_team"]() for _ in range(LINKS)]
        of_javascript = await run_sample(groups, f"console.log(JSON.stringify({create}))", tmp_path)
        teams = {"room=older": "a"}
        for group in groups:
            teams |= {link_at(group, links): group for links in (of_python, of_javascript)}
        for link, group in teams.items():
            async with await guide["open_team"](link, TOKEN) as room:
                await room.send("said", link)
            secret = dict(parse_qsl(link))["room"]
            async with await join(groups[group], "hello", secret, token=TOKEN) as room:
                assert await room.latest("said")

        groups["c"] = await start_group(stack, tmp_path)
        read = f"""
        const heard = await Promise.all({json.dumps([*teams])}.map(async link => {{
          const room = await openTeam(link, '{TOKEN}')
          const [event] = await room.latest('said')
          await room.close()
          return event.data
        }}))
        console.log(JSON.stringify([heard, {create}]))"""
        heard, new_links = await run_sample(groups, read, tmp_path)

    assert heard == [*teams]
    assert link_at("c", new_links)
