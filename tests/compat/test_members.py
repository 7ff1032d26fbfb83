"""Members of two versions list and call each other, on a server of either version."""

import contextlib
import subprocess

import pytest

from srpnode.sync import create_secret, join
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.site import Site
from tools.node import node

pytestmark = pytest.mark.full

LARGE = "x" * 20_000
PYTHON = """
import sys
from srpnode.sync import join
with join(sys.argv[1], "chat", sys.argv[2]) as room:
    lists = [[]]
    room.on_members(lists.append)
    room.handle("echo", lambda call: call.data)
    room.handle("ask", lambda call: [room.call(each, "echo", call.data) for each in lists[-1]])
    room.set_presence("ready")
    sys.stdin.read()
"""
NODEJS = """
const [library, url, secret] = process.argv.slice(1)
const room = await (await import(library)).join(url, 'chat', secret)
let members = []
room.onMembers(all => (members = all))
room.handle('echo', ({ data }) => data)
room.handle('ask', ({ data }) => Promise.all(members.map(each => room.call(each, 'echo', data))))
room.setPresence('ready')
process.stdin.on('end', () => room.close()).resume()
"""


@pytest.mark.parametrize(
    "server", [TODAY, pytest.param(RELEASED, marks=pytest.mark.long)], ids=["today", "released"]
)
def test_each_member_calls_all_others(server):
    RELEASED.require()
    secret = create_secret()
    site = server.runs(Site('[[application]]\nname = "chat"\nhistory = "1d"', gateway=False))
    script = [node(), "--input-type=module", "-e", NODEJS]
    programs = [
        [*RELEASED.python, "-c", PYTHON],
        [*script, RELEASED.web / "src/node.js"],
        [*script, TODAY.web / "src/node.js"],
    ]
    lists = [[]]

    def ask_all():
        return [room.call(each, "ask", LARGE, timeout_s=DEADLINE_S) for each in lists[-1]]

    with site, join(site.url, "chat", secret) as room, contextlib.ExitStack() as stack:
        room.handle("echo", lambda call: call.data)
        room.on_members(lists.append)
        for argv in programs:
            stack.enter_context(subprocess.Popen([*argv, site.url, secret], stdin=subprocess.PIPE))

        eventually(lambda: [each.presence for each in lists[-1]] == ["ready"] * 3, "all members")
        eventually(lambda: ask_all() == [[LARGE] * 3] * 3, "the results of all calls")
