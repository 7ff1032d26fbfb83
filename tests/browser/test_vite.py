"""The manual's configuration for Vite, with the packages that `make platforms` installs."""

import contextlib
import functools
import http.server
import socket
import subprocess
import tempfile
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from srpnode.sync import create_secret, join
from tests.browser.front import PATH, Front
from tests.support.base.needs import ROOT
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.manual import blocks
from tests.support.clients.pages import Browser, WebServer, poll
from tests.support.clients.visiting import sees, visit
from tests.support.servers.site import Site
from tools.node import web_dir

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("vite")]

FRAMEWORKS = ROOT / "build/frameworks"
VITE = [FRAMEWORKS / "nodejs/bin/node", FRAMEWORKS / "node_modules/.bin/vite"]
HERE = SimpleNamespace(enter=list, socket=socket.socket)
INDEX = '<!doctype html><title>Chat</title><script type="module" src="/main.js"></script><body>'
MAIN = """
import { join } from 'srpnode'
const [server, secret] = JSON.parse(localStorage.room)
const room = await join(server, 'hello', secret, { state: 'chat', localFirst: true })
room.watch('said', events => (document.body.innerText = `RELEASE: ${events.map(at => at.data)}`))
"""
SCRIPTS = {
    "first": MAIN.replace("RELEASE", "first"),
    "broken": "document.body.innerText = 'broken:'; throw new Error('a bad release')",
    "repaired": MAIN.replace("RELEASE", "repaired"),
}


def build(project, name):
    (project / "main.js").write_text(SCRIPTS[name])
    command = [*VITE, "build", f"--base={PATH}/", f"--outDir={name}"]
    subprocess.run(command, cwd=project, check=True, timeout=DEADLINE_S)


@contextlib.contextmanager
def serve(folder):
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=folder)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


@pytest.fixture(scope="module")
def releases():
    """The URL of each release, and the name of the second one's script."""
    if not VITE[1].exists():
        pytest.skip("Vite is missing: make platforms")
    with tempfile.TemporaryDirectory(dir=FRAMEWORKS) as folder:
        project = Path(folder)
        (config,) = blocks("docs/reference/offline-recipes.md", "js", "With Vite")
        (project / "vite.config.js").write_text(config)
        (project / "package.json").write_text('{"name": "chat", "type": "module"}')
        (project / "index.html").write_text(INDEX)
        (package := project / "node_modules/srpnode").mkdir(parents=True)
        unpack = ["tar", "-xf", web_dir() / "dist/srpnode.tgz", "--strip-components=1"]
        subprocess.run(unpack, cwd=package, check=True)
        for name in SCRIPTS:
            build(project, name)
        (script,) = project.glob("broken/assets/index-*.js")
        with serve(folder) as url:
            yield {name: f"{url}/{name}" for name in SCRIPTS}, script.name


@pytest.mark.parametrize("kind", ["chromium", "firefox"])
def test_every_route_opens_offline_through_an_interrupted_and_a_bad_update(releases, kind):
    def open_route(route=""):
        visit(page, f"{PATH}/{route}")
        return sees(page, ":")

    def open_offline():
        for each in (files, events):
            each.set_line("down")
        text = open_route("rooms/7")
        for each in (files, events):
            each.set_line("up")
        return text

    def fail(_):
        failures.append(True)
        return 502, b""

    (urls, second_script), secret, failures = releases, create_secret(), []
    with (
        Site('[[application]]\nname = "hello"\nhistory = "1d"', gateway=False) as site,
        join(site.url, "hello", secret) as room,
        WebServer(HERE, "127.0.39.2", list, port=0) as driver,
        contextlib.closing(Front(driver.origin)) as files,
        contextlib.closing(Front(driver.origin)) as events,
    ):
        room.send("said", "hello")
        files.server, events.server, page = urls["first"], site.url, driver.page(kind)
        url = f"{files.origin}/tests/visitor.html?name={kind}"
        with contextlib.closing(Browser(kind, HERE, url)):
            page.wait(lambda: page.events(kind, "loaded"), lambda: "a tab", DEADLINE_S)
            page.request("store", item="room", value=f'["{events.origin}{PATH}", "{secret}"]')
            open_route()
            page.request("waitForWorker")
            assert open_offline() == "first: hello"

            files.server, files.edits = urls["broken"], {second_script: fail}
            eventually(lambda: open_route() and failures, "an interrupted update", nap_s=2)
            assert open_offline() == "first: hello"

            files.edits = {}
            poll(lambda: open_route() == "broken:", "the bad release", nap_s=2)
            files.server = urls["repaired"]
            poll(lambda: open_route() == "repaired: hello", "its repair", nap_s=2)
            assert open_offline() == "repaired: hello"
