"""The samples of "Grow with groups" keep a team at its group, in both languages."""

import asyncio
import configparser
import contextlib
import json
from urllib.parse import parse_qsl

import pytest

from srpnode import join, mint
from srpnode.testing import private_node
from tests.support.base.coroutines import asynchronous
from tests.support.clients.manual import ROOT, blocks, define, run_javascript, substitute
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

PAGE, HEADING = "docs/server/federation.md", "Grow with groups"
SECRET = "5e" * 32
TOKEN = mint(SECRET, "alice", valid_for="1d")
LINKS = 100  # all at one of two groups once in 10^30 runs
MEMBERS = 8  # of each language; each chooses among its URLs at random


def write_settings(folder):
    """The token secret, the access rules and the application, which all servers share."""
    secret = folder / "node.secret"
    secret.touch(0o600)
    secret.write_text(SECRET)
    config = f'access.require_token = true\n[[issuer]]\nname = "node"\nsecret_file = "{secret}"'
    return config + '\n[[application]]\nname = "hello"\nhistory = "1d"'


async def start_group(stack, folder):
    return (await stack.enter_async_context(private_node(write_settings(folder)))).peers


def start_inventory(stack, folder):
    """Federates each section of groups.ini, like the playbook. Returns the servers by their URL."""
    inventory = configparser.ConfigParser(allow_no_value=True)
    inventory.read(ROOT / "examples/ansible/groups.ini")
    inventory.remove_section("all:vars")
    rules, _, tables = write_settings(folder).partition("\n")
    servers = {}
    for section in inventory.sections():
        group = {f"https://{host}": Site(gateway=False) for host in inventory[section]}
        peers = [f"127.0.0.1:{port}" for site in group.values() for port in site.node.ports[:2]]
        for site in group.values():
            site.configure(tables, top=f"{rules}\npeer = {peers}")
            stack.enter_context(site)
        servers |= group
    return servers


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
        teams = {"room=made-before-the-groups": "a"}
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


def test_all_members_of_a_team_share_one_history_on_the_servers_of_the_inventory(tmp_path):
    async def send_and_read(link):
        async with await guide["open_team"](link, TOKEN) as room:
            await room.send("said", "Python")
            return len(await room.latest("said", 2 * MEMBERS))

    def send_and_read_in_javascript(link):
        members = f"""
        for (let number = 0; number < {MEMBERS}; number++) {{
          const room = await openTeam('{link}', '{TOKEN}')
          await room.send('said', 'JavaScript')
          console.log((await room.latest('said', {2 * MEMBERS})).length)
          await room.close()
        }}"""
        return [int(line) for line in run_javascript(javascript + members, tmp_path).split()]

    def count_events(group):
        link = f"group={group}&room=the-secret-of-the-team"
        in_python = [asyncio.run(send_and_read(link)) for _ in range(MEMBERS)]
        return in_python + send_and_read_in_javascript(link)

    with contextlib.ExitStack() as stack:
        urls = {url: site.url for url, site in start_inventory(stack, tmp_path).items()}
        exec(substitute(blocks(PAGE, "python", HEADING)[0], urls), guide := {})
        javascript = substitute(blocks(PAGE, "js", HEADING)[0], urls)
        assert "https://" not in str(guide["GROUPS"]) + javascript, "a server is not in groups.ini"

        counts = {group: count_events(group) for group in guide["GROUPS"]}

    each_sees_all_before = list(range(1, 2 * MEMBERS + 1))
    assert counts == {"a": each_sees_all_before, "b": each_sees_all_before}
