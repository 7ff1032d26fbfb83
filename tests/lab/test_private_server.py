"""A daemon follows "Serve only your own users", for Socket programs behind symmetric kernel NATs.

tests/manual/test_socket_tokens.py has the slow cases, in virtual time.
"""

import itertools
import json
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

    async def write(self, user):
        token = (await self.ask("token", user, "--for", "365d")).strip() if user else None
        if user == "eve":  # the command mints no token for a blocked user
            await self.ask("block", "node:eve", "--for", "1h")
        fetch = f"async () => {json.dumps(token)}" if user else "undefined"
        sample = fill_in_sample(json.loads(await self.ask("info", "--json")))
        connect = CONNECT.partition("NODES")[2].replace("fetchToken", fetch)
        source = sample.replace("}, nodes)", "}, nodes" + connect) + TALK
        return source.replace("from JavaScript", "from NAME").replace("NAME", user)

    def add_home(self):
        """Its line loses nothing, because the reference peer does not retransmit."""
        site = self._scene.world.site(f"home{next(self._numbers)}", NatKind.SYMMETRIC)
        return site.hosts[0].namespace

    async def start(self, version, user):
        command = make_command(version, await self.write(user), INTERNET)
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
