"""The samples that remove a member and count unread lines, in both languages."""

import json
import queue
import sys

import pytest

from srpnode.sync import connect, create_secret
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.manual import blocks
from tests.support.servers.running import Running
from tests.support.servers.site import Site
from tools.node import node, web_dir

pytestmark = pytest.mark.full

# A program runs a sample, and then calls one of its functions for each line of its input.
PYTHON = """
import json, os, sys
from srpnode.sync import connect, create_secret
client = connect(sys.argv[1], "hello")
admin_secret = private_secret = sys.argv[2]
room = client.join(sys.argv[2])
# Each room calls it in another thread, and print() writes the end of a line separately.
show = lambda event: os.write(1, f"{event.data}\\n".encode())
SAMPLE
unread = lambda *seen: count_unread(room, *seen)
send = lambda name: room.send(name).cursor
for request in sys.stdin:
    function, *arguments = json.loads(request)
    if (result := globals()[function](*arguments)) is not None:
        print(result, flush=True)
"""
JAVASCRIPT = """
import { createInterface } from 'node:readline'
const [library, url, secret] = process.argv.slice(1)
const { connect, createSecret } = await import(library)
const client = await connect(url, 'hello')
const [adminSecret, privateSecret] = [secret, secret]
const room = await client.join(secret)
const show = event => console.log(event.data)
SAMPLE
const unread = (...seen) => countUnread(room, ...seen)
const send = async name => (await room.send(name)).cursor
for await (const request of createInterface(process.stdin)) {
  const [name, ...values] = JSON.parse(request)
  const result = await eval(name)(...values)
  if (result !== undefined) console.log(String(result))
}
await client.close()
"""
ADMIN = "members", "Give each member a private room"
MEMBER = "members", "Follow the group"
UNREAD = "rooms", "Count unread lines"


@pytest.fixture(scope="module")
def url():
    with Site('[[application]]\nname = "hello"\nhistory = "1d"', gateway=False) as site:
        yield site.url


class Program(Running):
    def __init__(self, language, section, url, secret):
        page, heading = section
        (sample,) = blocks(f"docs/guide/{page}.md", language, heading)
        if language == "python":
            command = sys.executable, "-c", PYTHON.replace("SAMPLE", sample)
        else:
            code = JAVASCRIPT.replace("SAMPLE", sample)
            command = node(), "--input-type=module", "-e", code, web_dir() / "src/node.js"
        super().__init__(*command, url, secret, bufsize=0)

    def call(self, *request):
        self.stdin.write(json.dumps(request).encode() + b"\n")

    def ask(self, *request):
        self.call(*request)
        return self.line()


@pytest.mark.parametrize(("of_admin", "of_member"), [("python", "js"), ("js", "python")])
def test_a_removed_member_keeps_only_the_old_room(url, of_admin, of_member):
    admin_secret, heard = create_secret(), queue.Queue()
    with Program(of_admin, ADMIN, url, admin_secret) as admin:
        alice, bob, eve = (admin.ask("invite", name) for name in ("alice", "bob", "eve"))

    with Program(of_member, MEMBER, url, alice) as member, connect(url, "hello") as client:
        assert member.ask("say", "before") == "before"
        with Program(of_admin, ADMIN, url, admin_secret) as admin:
            admin.call("remove", "eve")
            assert admin.finish() == 0
        assert member.ask("say", "after") == "after"

        (old,) = client.join(eve).get_value("secrets").data
        client.join(old).on("said", lambda event: heard.put(event.data), after="start")
        client.join(old).send("said", "end")
        assert [heard.get(timeout=DEADLINE_S) for _ in range(2)] == ["before", "end"]

    with Program(of_member, MEMBER, url, bob) as latecomer:
        assert {latecomer.line() for _ in range(3)} == {"before", "end", "after"}


@pytest.mark.parametrize("language", ["python", "js"])
def test_unread_lines_leave_out_other_names_and_own_lines(url, language):
    secret = create_secret()
    with Program(language, UNREAD, url, secret) as user, connect(url, "hello") as client:
        assert user.ask("unread") == "0"
        other = client.join(secret)
        cursors = [other.send("said", number).cursor for number in range(10)]
        other.send("typed")
        user.ask("send", "said")
        last = other.send("said").cursor

        assert [user.ask("unread", seen) for seen in ("start", cursors[7], last)] == [
            "11",
            "3",
            "0",
        ]
        assert user.ask("later", cursors[9], cursors[8]) == cursors[9]
        assert user.ask("later", "start", cursors[0]) == cursors[0]
