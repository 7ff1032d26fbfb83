"""The first page, and the tutorial's server with Caddy and Chromium and its backup."""

import asyncio
import contextlib
import re
import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import parse_qsl

import pytest

from srpnode import AccessError, create_secret, join, sync
from tests.support.base import needs
from tests.support.base.ports import free_port
from tests.support.base.waiting import eventually
from tests.support.clients.manual import ROOT, blocks, shell, substitute
from tests.support.clients.pages import Browser
from tests.support.servers.node import DEADLINE_S
from tests.support.servers.proxies import PATH
from tests.support.servers.site import Site
from tools.node import web_dir

pytestmark = pytest.mark.full

TUTORIAL = "docs/guide/tutorial.md"
URL = "http://127.0.0.1:3516"
HELLO = ("[[application]]", 'name = "hello"', 'history = "30d"')
BLOCK = re.compile(r"sudo (srpnode block .*)")
CADDY = shutil.which("caddy", path=PATH)
# A visitor who first tries a truncated link. Then they respond to the stored note, and report what
# the page said of the response.
VISITOR = """<script type="module">
const until = async test => { while (!test()) await new Promise(go => setTimeout(go, 50)) }
const type = text => { line.value = text; line.onchange() }
await until(() => window === top)
const frame = document.createElement('iframe')
frame.src = `?truncated${location.hash.slice(0, -9)}`
document.body.append(frame)
await until(() => frame.contentWindow.report?.textContent.includes('truncated'))
await until(() => notes.textContent === 'welcome\\n')
await until(() => frame.contentWindow.line.hidden && !line.hidden)
type('thanks')
await until(() => notes.textContent === 'welcome\\nthanks\\n')
type('saved')
</script>"""
# A user of the first page, who types one line before srpnode.js has loaded.
HASTY = "<script>line.value = 'hasty'; say.requestSubmit()</script></main>"
# Then they type one when the page is complete, and one in an outage.
CHATTER = """
const until = async test => { while (!test()) await new Promise(go => setTimeout(go, 50)) }
const type = text => { line.value = text; say.requestSubmit() }
await until(() => here.textContent === '2 here' && talk.textContent === 'earlier\\nhasty')
const outage = new Promise(resolve => room.onStatus(status => status.ok || resolve()))
type('ready')
await outage
type('later')
await until(() => talk.textContent.endsWith('later (not sent yet)'))
await until(() => talk.textContent === 'earlier\\nhasty\\nready\\nlater')
type('done')
</script>"""
# A user of the tutorial's page, who tries to leave before, during and after an outage.
LEAVER = """<script type="module">
const until = async test => { while (!test()) await new Promise(go => setTimeout(go, 50)) }
const type = text => { line.value = text; line.onchange() }
const isAsked = () => !dispatchEvent(new Event('beforeunload', { cancelable: true }))
await until(() => !line.hidden)
const [asked, online] = [[isAsked()], report.textContent]
type('ready')
await until(() => report.textContent !== online)
type('later')
await until(() => notes.textContent.includes('later (saving)'))
asked.push(isAsked())
await until(() => notes.textContent === 'ready\\nlater\\n' && !isAsked())
type(String(asked))
</script>"""
# Without automatic HTTPS, Caddy contacts no certificate authority.
CADDY_OPTIONS = "{\nadmin off\nauto_https off\ndefault_bind 127.0.0.1\n}\n"


@contextlib.contextmanager
def deployed(folder):
    """Follows steps 4 to 6. Yields the site, its URL and the invitation link."""
    url = f"http://127.0.0.1:{free_port()}"
    (page,) = blocks(TUTORIAL, "html")
    (folder / "index.html").write_text(page + VISITOR)
    web_dir()
    with Site() as site:
        Path(f"{site.node.file}.d").mkdir()
        own = {
            "/etc/srpnode.toml": str(site.node.file),
            "/etc/caddy": str(folder),
            "/var/www": str(folder),
            "/tmp/index.html": f"{folder}/index.html",
            "https://node.example.org": url,
            "node.example.org {": f"{url} {{",
            "/usr/share/srpnode/Caddyfile": f"{folder}/shipped",
            "node.example.org": "127.0.0.1",
            ":3516": f":{site.port}",
        }
        (folder / "shipped").write_text(substitute((ROOT / "conf/Caddyfile").read_text(), own))
        (folder / "Caddyfile").write_text(CADDY_OPTIONS)
        configure, serve, invite = (substitute(each, own) for each in blocks(TUTORIAL, "sh"))
        shell(configure + serve, site.node)
        eventually(lambda: b'"log"' in site.get("/srp/peers").body, "the service's reload")
        with subprocess.Popen([CADDY, "run"], cwd=folder, env={"HOME": str(folder)}) as caddy:
            try:
                yield site, url, shell(invite, site.node).splitlines()[0]
            finally:
                caddy.kill()


async def read_notes(url, room, token, count):
    async with asyncio.timeout(DEADLINE_S), await join(url, "hello", room, token=token) as joined:
        notes = asyncio.Queue()
        joined.on("note", notes.put_nowait, after="start")
        return {(await notes.get()).data for _ in range(count)}


@needs.program("chromium")
@pytest.mark.skipif(not CADDY, reason="caddy is missing: make proxies")
@pytest.mark.usefixtures("link")  # its namespace also keeps the browser off the Internet
def test_the_invited_visitor_saves_notes_that_a_backup_restores(tmp_path):
    (back_up,) = blocks("docs/server/backup.md", "sh", "Make a backup")
    written = {"welcome", "thanks", "saved"}
    with deployed(tmp_path) as (site, url, link):
        room, token = dict(parse_qsl(link.partition("#")[2])).values()
        with contextlib.closing(Browser("chromium", SimpleNamespace(enter=list), link)):
            assert asyncio.run(read_notes(url, room, token, 3)) == written
        with pytest.raises(AccessError, match="requires an access token"):
            asyncio.run(read_notes(url, room, None, 1))
        shell(BLOCK.search((ROOT / "docs/guide/members.md").read_text())[1], site.node)
        with pytest.raises(AccessError, match="revoked"):
            asyncio.run(read_notes(url, room, token, 4))
        shell(back_up.replace("/root", str(tmp_path)), site.node)

    with Site(*HELLO, gateway=False) as fresh:
        shell(f"srpnode history import {tmp_path}/srpnode.tar", fresh.node)
        assert asyncio.run(read_notes(fresh.url, room, None, 2)) == {"welcome", "thanks"}


@needs.program("chromium")
@pytest.mark.usefixtures("link")
def test_the_first_page_chats_from_a_file_and_waits_for_the_history(tmp_path):
    (page,) = blocks("docs/guide/browser.md", "html")
    file, secret, lines = tmp_path / "hello.html", create_secret(), []
    web_dir()
    with Site(*HELLO) as site, sync.join(site.url, "hello", secret) as room:
        file.write_text(substitute(page, {URL: site.url, "</main>": HASTY, "</script>": CHATTER}))
        room.send("said", {"text": "earlier"})
        room.set_presence("here")
        room.on("said", lambda event: lines.append(event.data["text"]), after="start")
        link = f"{file.as_uri()}#{secret}"

        with contextlib.closing(Browser("chromium", SimpleNamespace(enter=list), link)):
            eventually(lambda: "ready" in lines, "the page")
            site.service.end()
            site.service.start()
            eventually(lambda: "done" in lines, lambda: lines)

    assert lines == ["earlier", "hasty", "ready", "later", "done"]


def test_the_browser_asks_before_it_discards_an_unsent_note(tmp_path):
    (page,) = blocks(TUTORIAL, "html")
    file, secret, notes = tmp_path / "index.html", create_secret(), []
    web_dir()
    with Site(*HELLO) as site, sync.join(site.url, "hello", secret) as room:
        file.write_text(substitute(page, {URL: site.url}) + LEAVER)
        room.on("note", lambda event: notes.append(event.data), after="start")
        link = f"{file.as_uri()}#room={secret}"

        with contextlib.closing(Browser("chromium", SimpleNamespace(enter=list), link)):
            eventually(lambda: notes, "the page")
            site.service.end()
            site.service.start()
            eventually(lambda: len(notes) == 3, lambda: notes)

    assert notes == ["ready", "later", "false,true"]


def test_the_commands_of_the_tutorial_share_a_room():
    commands = re.search(r"    export SRPNODE_SERVER.*\n.*\n.*", (ROOT / TUTORIAL).read_text())[0]
    secret = create_secret()
    with Site(*HELLO, gateway=False) as site:
        script = substitute(commands, {URL: site.url, ".venv/bin/": "", "=SECRET": f"={secret}"})

        assert '"data": "buy milk"' in shell(f"{script} -n 1", site.node)
