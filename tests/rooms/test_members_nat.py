"""Pages, Node.js and both forms of Python as members, each with each, behind the kernel's NATs."""

import subprocess
import sys

import pytest

from srpnode import create_secret
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.evaluator import PAGE, Evaluator, node_command
from tests.support.clients.internet import CLUSTER, Internet
from tests.support.clients.manual import substitute
from tests.support.lab.fixtures import laboratory
from tests.support.lab.nat import NatKind

__all__ = ["laboratory"]

pytestmark = pytest.mark.full

# A member responds to `survey` with the names of all others, once by their presence, once by their
# results and once by their broadcasts.
JAVASCRIPT = """
const room = (my.room = await join(server, application, secret))
const heard = []
room.setPresence(name)
room.onMembers(members => (my.members = members))
room.onBroadcast('name', ({ data }) => heard.push(data))
room.handle('name', call => room.broadcast('name', name, { to: call.member }).then(() => name))
my.survey = async () => {
  await until(() => my.members?.length === 4)
  const results = await Promise.all(my.members.map(member => room.call(member, 'name')))
  return [my.members.map(member => member.presence), results, heard]
}
room.handle('survey', my.survey)
"""
PYTHON = """
import asyncio, sys, time, srpnode.sync
async def main(name, *where):
    room = await srpnode.join(*where)
    lists, heard = [[]], []
    async def tell_name(call):
        await room.broadcast("name", name, to=call.member)
        return name
    async def survey(_):
        while len(lists[-1]) < 4:
            await asyncio.sleep(0.05)
        results = [await room.call(member, "name") for member in lists[-1]]
        while len(heard) < 4:
            await asyncio.sleep(0.05)
        return [member.presence for member in lists[-1]], results, heard
    room.set_presence(name)
    room.on_members(lists.append)
    room.on_broadcast("name", lambda sent: heard.append(sent.data))
    room.handle("name", tell_name)
    room.handle("survey", survey)
    await asyncio.sleep(3600)
asyncio.run(main(*sys.argv[1:]))
"""
BLOCKING = substitute(
    PYTHON,
    {"await ": "", "async ": "", "asyncio.run": "", "asyncio.": "time.", ".join": ".sync.join"},
)
SURVEY = """
const surveys = { [name]: await my.survey() }
for (const each of my.members) {
  surveys[each.presence] = await my.room.call(each, 'survey', null, { timeoutMs })
}
return surveys
"""
FIND_PAGE = """
my.other = my.members.find(member => member.presence === 'second')
const [lower] = my.room.client.network.subclusters.values()
await until(() => lower.peers.get(my.other.device).direct)
"""


@pytest.mark.parametrize("browser", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
def test_all_kinds_reach_each_other_and_pages_outlast_the_server(laboratory, request, browser):
    """The programs are behind symmetric NATs, and know only the node's host."""
    secret = create_secret()
    with Internet() as internet:
        host, entries = internet.server.address, internet.server.entries
        scripts = [
            Evaluator(internet.page("chromium", PAGE), name="first", server=entries),
            Evaluator(internet.page(browser, PAGE), name="second", server=entries),
            Evaluator(
                internet.terminal(node_command(), NatKind.SYMMETRIC), name="node", server=host
            ),
        ]
        for script in scripts:
            script(JAVASCRIPT, application=CLUSTER, secret=secret)
        for name, code in (("asyncio", PYTHON), ("blocking", BLOCKING)):
            home = internet.home(name, NatKind.SYMMETRIC).namespace
            command = [sys.executable, "-c", code, name, host, CLUSTER, secret]
            process = subprocess.Popen(home.enter(command))
            request.addfinalizer(process.wait)
            request.addfinalizer(process.kill)

        surveys = scripts[0](SURVEY, timeoutMs=1000 * DEADLINE_S)

        assert len(surveys) == 5
        for name, lists in surveys.items():
            assert [sorted(each) for each in lists] == [sorted(surveys.keys() - {name})] * 3, name
        scripts[0](FIND_PAGE)
        internet.server.kill()
        assert scripts[0]("return my.room.call(my.other, 'name')") == "second"
        assert [script.driver.errors() for script in scripts] == [[], [], []]
