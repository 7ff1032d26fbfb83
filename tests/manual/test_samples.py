"""The samples of the guides do the same in Python and Node.js, beside a second member."""

import ast
import asyncio
import contextlib
import inspect
import json
import os
import subprocess
import sys

import pytest

from srpnode import Encryption, network
from tests.support.base.coroutines import asynchronous
from tests.support.base.waiting import DEADLINE_S
from tests.support.base.waiting import eventually_async as eventually
from tests.support.clients.manual import blocks, define, run_javascript
from tests.support.servers.site import Site
from tools.node import node as nodejs
from tools.node import web_dir

pytestmark = pytest.mark.full

APPLICATIONS = """
[[application]]
name = "hello"
history = "1d"
history_snapshots = true
gossip = false

[[application]]
name = "documents"
cluster = "srpnode yjs"
history = "1d"
"""
# Runs a sample with the names that the guides assume. `start` says how it gets its room.
IN_NODEJS = """
import * as srpnode from 'srpnode'
const [code, { url, cluster, start, folder, ...given }] = JSON.parse(process.argv[1])
const [key, adminKey] = [given.key, given.admin_key].map(hex => Buffer.from(hex, 'hex'))
const clusterId = await srpnode.Encryption.createClusterId(cluster)
const net = await srpnode.network({ clusterId, peers: url, state: folder })
const room = start && (await net.subcluster({ sharedKey: key, ...start }))
if (given.waits && !room.peers.size) await room.once('#join')
const names = { srpnode, net, key, adminKey, folder, ...(start && { room }) }
const body = code.replace(/import (.*) from 'srpnode'/, 'const $1 = srpnode')
await new (async () => {}).constructor(...Object.keys(names), body)(...Object.values(names))
"""


@pytest.fixture(scope="module")
def site():
    with Site(APPLICATIONS, gateway=False) as site:
        yield site


class Scene:
    """A room with one member, beside which a sample runs. `lines` has the sample's output."""

    def __init__(self, language, url, folder):
        self.language, self.url, self.folder = language, url, folder
        self.key, self.lines = os.urandom(32), []
        self._stack, self._task = contextlib.AsyncExitStack(), None

    async def __aenter__(self):
        self.net = await self._stack.enter_async_context(await self.connect("hello"))
        self.room = await self.net.subcluster(self.key)
        return self

    async def __aexit__(self, *_):
        if self._task:
            self._task.cancel()
            await asyncio.wait([self._task])
        await self._stack.aclose()

    def connect(self, cluster, **options):
        return network(cluster_id=Encryption.create_cluster_id(cluster), peers=self.url, **options)

    async def publish(self, event, *values):
        for value in values:
            await self.room.emit(event, value)
        await self.room.flush()

    def run(self, page, heading, number=0, then="", **how):
        """`how` has the `cluster`, the `start` of the room, and whether it `waits` for a member."""
        code = blocks(f"docs/{page}.md", self.language, heading)[number] + then
        how = {"cluster": "hello", "start": {}, "waits": False} | how
        run = self._run_python if self.language == "python" else self._run_nodejs
        self._task = asyncio.create_task(run(code, how))

    async def _run_python(self, code, how):
        async with await self.connect(how["cluster"], state=self.folder) as net:
            names = {"net": net, "key": self.key, "admin_key": self.net.public_key}
            names["folder"] = self.folder
            names["print"] = lambda *words: self.lines.append(" ".join(map(str, words)))
            if how["start"] is not None:
                names["room"] = await net.subcluster(self.key, **how["start"])
            if how["waits"]:
                await eventually(lambda: names["room"].peers, "the other member")
            result = eval(compile(code, "sample", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
            if inspect.iscoroutine(result):
                await result
            await asyncio.Event().wait()

    async def _run_nodejs(self, code, how):
        given = {"key": self.key.hex(), "admin_key": self.net.public_key.hex(), "url": self.url}
        argument = json.dumps([code, given | how | {"folder": str(self.folder)}])
        words = "--input-type=module", "-e", IN_NODEJS, argument
        process = await asyncio.create_subprocess_exec(
            nodejs(), *words, cwd=web_dir(), stdout=asyncio.subprocess.PIPE
        )
        try:
            async for line in process.stdout:
                self.lines.append(line.decode().rstrip())
            assert await process.wait() == 0
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()

    async def prints(self, *lines):
        def has_printed():
            if self._task.done():
                self._task.result()
            return len(self.lines) >= len(lines)

        await eventually(has_printed, lambda: self.lines)
        assert self.lines == list(lines)

    def prints_at_end(self):
        return 'print("end")' if self.language == "python" else "console.log('end')"


@pytest.fixture(params=["python", "js"])
def scene(request, site, tmp_path):
    return Scene(request.param, site.url, tmp_path / "state")


@asynchronous
async def test_the_first_python_client_publishes(site):
    (code,) = blocks("docs/guide/network.md", "python", "Connect")
    client = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", code.replace("http://127.0.0.1:3516", site.url)),
        env=os.environ | {"SRPNODE_SECRET": "lobby"},
        stdout=asyncio.subprocess.PIPE,
    )
    assert (await client.communicate())[0] == b"confirmed\n"


def run_first_sample(page, site, folder):
    return run_javascript(blocks(page, "js")[0].replace("http://127.0.0.1:3516", site.url), folder)


def test_the_first_javascript_client_publishes(site, tmp_path):
    assert run_first_sample("docs/guide/network.md", site, tmp_path) == "confirmed\n"


def test_the_javascript_test_passes(site, tmp_path):
    assert " pass 1\n" in run_first_sample("docs/guide/testing.md", site, tmp_path)


def test_a_reader_sees_a_protected_document(site):
    (code,) = blocks("docs/guide/yjs.md", "js", "Read-only documents")
    code += f"""
    import {{ Doc }} from 'yjs'
    const options = {{ peers: {site.url!r}, password: await Encryption.createId(), secret: 'ours' }}
    const editor = await edit(new Doc(), options)
    editor.doc.getText().insert(0, 'minutes')
    await editor.flush()
    const {{ publicKey }} = await Encryption.createKeyPair('ours')
    const text = view(new Doc(), {{ ...options, publicKey }}).doc.getText()
    text.observe(() => process.exit(console.log(String(text))))"""
    command = [nodejs(), "--input-type=module", "-e", code]

    assert subprocess.check_output(command, cwd=web_dir(), timeout=DEADLINE_S) == b"minutes\n"


@pytest.mark.parametrize("number", [0, 1], ids=["callback", "loop"])
@asynchronous
async def test_a_listener_gets_the_text(scene, number):
    async with scene:
        await scene.publish("said", {"text": "hello"})
        scene.run("reference/delivery", "Receive events", number)
        await scene.prints("'hello'")


@asynchronous
async def test_direct_messages_arrive(scene):
    async with scene:
        whispers, typing = scene.room.events("whisper"), scene.room.events("typing")
        scene.run("reference/delivery", "Direct messages", then=scene.prints_at_end(), waits=True)
        await scene.prints("end")
        assert (await anext(whispers), await anext(typing)) == (b"only for you", b"Alice")


@asynchronous
async def test_a_reply_sorts_after_its_question(scene):
    async with scene:
        await scene.publish("question", "when?")
        scene.run("reference/delivery", "Order and history")
        await scene.prints("'when?'", "'at noon'")


@asynchronous
async def test_a_snapshot_replaces_the_numbers(scene):
    async with scene:
        totals = scene.room.events("total")
        await scene.publish("add", *["2"] * 100)
        call = "await keep_total(room)" if scene.language == "python" else "await keepTotal(room)"
        scene.run("reference/history", "Snapshots", then=call, start={"ordered": True})
        assert await anext(totals) == b"200"


@asynchronous
async def test_a_logout_leaves_no_state(scene):
    async with scene:
        scene.run("reference/history", "Delete stored state", then=scene.prints_at_end())
        await scene.prints("end")
        assert not [path for path in scene.folder.rglob("*") if path.stat().st_size]


@asynchronous
async def test_a_feed_has_the_posts_of_both_languages(site, tmp_path):
    """test_feeds.py runs the Python samples of this page."""
    secret = os.urandom(32).hex()
    calls = f"""
    const link = await post(net, {secret!r}, 'and on Tuesday')
    const other = await srpnode.network({{ clusterId: net.clusterId, peers: {site.url!r} }})
    await follow(other, link, post => console.log(String(post)))"""
    async with Scene("js", site.url, tmp_path) as scene:
        await define("docs/guide/feeds.md")["post"](scene.net, secret, "We open on Monday")
        scene.run("guide/feeds", "Publish a feed", then=calls, start=None)
        await scene.prints("We open on Monday", "and on Tuesday")


@asynchronous
async def test_an_erased_photo_is_gone(scene):
    calls = {
        "python": """
async with await net.subcluster(key, writer=net.public_key) as photo:
    await photo.emit("photo", "pixels")
    await photo.flush()
await take_back(net, key)
print(net.public_key.hex())""",
        "js": """
        const photo = await net.subcluster({ key, writer: net.publicKey })
        await photo.emit('photo', 'pixels')
        await photo.flush()
        await takeBack(net, key)
        console.log(Buffer.from(net.publicKey).toString('hex'))""",
    }
    async with scene:
        scene.run("guide/feeds", "Erase", then=calls[scene.language], start=None)
        await eventually(lambda: scene.lines, "the owner's key")
        photo = await scene.net.subcluster(scene.key, writer=bytes.fromhex(scene.lines[0]))
        await photo.once("#synced")
        assert photo.history() == []


@asynchronous
async def test_an_inbox_in_javascript_has_its_letter(site, tmp_path):
    calls = """
    const other = await srpnode.network({ clusterId: net.clusterId, peers: %r })
    await writeTo(other, net.publicKey, 'hello')
    await readLetters(net, (_, text) => console.log(text))
    console.log('erased')"""
    async with Scene("js", site.url, tmp_path) as scene:
        scene.run("guide/feeds", "Write to a public key", then=calls % site.url, start=None)
        await scene.prints("hello", "erased")
