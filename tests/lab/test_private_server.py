"""A daemon follows "Serve only your own users", for Socket programs behind symmetric kernel NATs.

tests/socket/test_tokens.py has further cases, in virtual time.
"""

import itertools
import json
import secrets
import textwrap

import pytest

from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import eventually_async
from tests.support.clients.manual import blocks, talking
from tests.support.clients.release import TODAY, WITH_SIBLING_RELAY
from tests.support.clients.socket_runtime import (
    PAGE,
    fill_in_sample,
    make_command,
    needs_runtime,
    running,
)
from tests.support.lab.nat import NatKind
from tests.support.lab.scene import Scene
from tests.support.lab.world import INTERNET
from tests.support.wire.reference import STABLE, VERSIONS

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("reference_peers")]

(ISSUER,) = blocks("docs/server/relay.md", "toml", "Serve only your own users")
(CONNECT,) = blocks(PAGE, "js", "A private server")
PRIVATE = f"[access]\nrequire_token = true\n{textwrap.dedent(ISSUER)}"
TALK = """
const second = await peer.subcluster({ sharedKey: await Encryption.createSharedKey('second') })
const partners = watchMembers(second)
second.on('said', value => console.log(value.toString()))
setInterval(() => partners.forEach(member => member.emit('said', 'message of NAME')), 500)
"""
(LINK,) = blocks("docs/server/relay.md", "toml", "Survive the loss of a server")
# It stands in for a backend, whose first response is late and whose tokens last 20 s.
BACKEND = """async () => {
  const { createHmac } = await import('node:crypto')
  await (globalThis.login ??= new Promise(resolve => setTimeout(resolve, 8000)))
  const claims = `node:${Math.floor(Date.now() / 1000) + 20}:NAME`
  return `${claims}.${createHmac('sha256', Buffer.from('KEY', 'hex')).update(claims).digest('hex')}`
}"""
COUNT = """
let count = 0
setInterval(() => members.forEach(member => member.emit('said', `count ${count++}`)), 1000)
"""


class Programs:
    """Runs the manual's first program with a token, each time behind a new NAT."""

    def __init__(self, scene, server):
        self._scene = scene
        self._server = server
        self._numbers = itertools.count()

    async def ask(self, *words):
        status, text = await self._scene.command(self._server, *words, "-c", self._server.config)
        assert status == 0
        return text

    async def mint(self, user):
        """Returns a token function."""
        token = (await self.ask("token", user, "--for", "365d")).strip()
        if user == "eve":  # the command mints no token for a blocked user
            await self.ask("block", "node:eve", "--for", "1h")
        return f"async () => {json.dumps(token)}"

    async def write(self, user, fetch=None):
        fetch = fetch or (await self.mint(user) if user else "undefined")
        sample = fill_in_sample(json.loads(await self.ask("info", "--json", "--linked")))
        connect = CONNECT.partition("NODES")[2].replace("fetchToken", fetch)
        source = sample.replace("}, nodes)", "}, nodes" + connect) + TALK
        return source.replace("from JavaScript", "from NAME").replace("NAME", user)

    def add_home(self):
        """Its line loses nothing, because the reference peer does not retransmit."""
        site = self._scene.world.site(f"home{next(self._numbers)}", NatKind.SYMMETRIC)
        return site.hosts[0].namespace

    async def start(self, version, user, fetch=None, more=""):
        source = await self.write(user, fetch) + more
        command = make_command(version, source, INTERNET)
        return self._scene.enter_context(talking(self.add_home().enter(command)))


async def wait_for(terminal, text):
    await eventually_async(lambda: terminal.find(text), (text, terminal.lines))


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize(
    ("release", "code"), [(TODAY, "token_revoked"), (WITH_SIBLING_RELAY, "denied")]
)
@asynchronous
async def test_members_talk_and_strangers_are_told(version, release, code):
    if release is not TODAY:
        release.require()
    async with Scene() as scene:
        programs = Programs(scene, await scene.server(settings=PRIVATE, command=release.srpnode))
        ann, eve, stranger = [await programs.start(version, user) for user in ("ann", "eve", "")]
        await wait_for(eve, code)
        await wait_for(stranger, "token_missing")

        bob = await programs.start(version, "bob")
        await wait_for(bob, "hello from ann")
        await wait_for(bob, "message of ann")
        await wait_for(ann, "message of bob")
        assert not any(line.endswith(("ann", "bob")) for line in eve.lines + stranger.lines)
        assert "node:ann" in await programs.ask("peers", "--json")

        await programs.ask("block", "node:bob", "--for", "1h")
        await wait_for(bob, "token_revoked")


async def wait_for_counts(members, number):
    """Returns the next numbers that each member gets."""
    starts = [len(each.lines) for each in members]

    def list_counts():
        tails = (each.lines[start:] for each, start in zip(members, starts, strict=True))
        return [[int(line[6:]) for line in tail if line.startswith("count ")] for tail in tails]

    await eventually_async(lambda: min(map(len, list_counts())) >= number, "direct messages")
    return list_counts()


@pytest.mark.long
@pytest.mark.parametrize("version", VERSIONS)
@asynchronous
async def test_late_and_renewed_tokens_outlast_a_restart_and_a_lost_server(version):
    async with Scene() as scene:
        key, file = secrets.token_hex(32), scene.folder / "issuer.secret"
        file.touch(mode=0o600)
        file.write_text(key)
        settings = f'{PRIVATE}secret_file = "{file}"\n{textwrap.dedent(LINK)}'
        first, second = servers = [scene.world.site(name, NatKind.NONE) for name in ("one", "two")]
        scene.hosts.write_text(
            f"{first.address} node1.example.org\n{second.address} node2.example.org\n"
        )
        for server in servers:
            await scene.server(server, settings)
        programs, fetch = Programs(scene, second), BACKEND.replace("KEY", key)
        members = [await programs.start(version, user, fetch, COUNT) for user in ("ann", "bob")]

        await wait_for_counts(members, 3)
        for counts in await wait_for_counts(members, 65):
            assert sorted(counts) == list(range(min(counts), max(counts) + 1))

        for server in servers:
            server.node.process.terminate()
            await server.node.process.wait()
            await scene.server(server, settings)
        await wait_for_counts(members, 5)

        first.node.process.kill()
        await wait_for_counts(members, 5)
        assert not any(each.find("token_") or each.find("denied") for each in members)


@pytest.mark.long
@needs_runtime
@asynchronous
async def test_the_real_runtime_proves_its_token_and_reports_a_revocation(tmp_path):
    async with Scene() as scene:
        programs = Programs(scene, await scene.server(settings=PRIVATE))
        source = await programs.write("ann")
        ann = scene.enter_context(running(programs.add_home(), tmp_path, source))
        bob = await programs.start(STABLE, "bob")

        await wait_for(bob, "message of ann")
        await eventually_async(lambda: "message of bob" in ann.output, "the reply")

        await programs.ask("block", "node:ann", "--for", "1h")
        await eventually_async(lambda: "token_revoked" in ann.output, "the refusal")
