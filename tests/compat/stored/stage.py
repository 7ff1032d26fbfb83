"""What recording stored data and opening it have in common."""

import asyncio
import json
import shutil
import subprocess
from contextlib import closing, contextmanager
from hashlib import shake_128
from pathlib import Path

import aiohttp

from tests.support.clients.members import THIS_NAMESPACE, serve_on_loopback
from tests.support.clients.pages import Browser, Handler
from tests.support.servers.cluster import Cluster
from tests.support.servers.node import Node
from tests.support.servers.running import DEADLINE_S
from tests.support.servers.site import Site
from tests.support.wire.log_client import Client
from tools.node import node as nodejs

HERE = Path(__file__).parent
# Tickets and known peers contain endpoints, so these never change.
ADDRESS = "127.251.0.1"
PORTS = [13511, 13512, 13513, 13514]
VIA = f"--via={ADDRESS}:{PORTS[0]},{ADDRESS}:{PORTS[1]}"
SENDER = {"address": "127.251.0.2", "port": 13520}
SILENT = [{"address": ADDRESS, "port": 13519, "peerId": "ab" * 32}]
TIME_S = 1_760_000_000  # the clients' clock, because delivered IDs expire
SEEN, WAITING = "already delivered", "fragmented " * 120
FILES = {
    name: shake_128(name.encode()).digest(size)
    for name, size in {"a complete": 1000, "b/größer": 9000, "c missing": 500}.items()
}
PART_BYTES = 2000

URL = f"http://{ADDRESS}:13516"
PRIVATE = f"""
[access]
require_token = true
[[application]]
name = "stored"
cluster_id = "{"07" * 32}"
history = "forever"
gossip = false
history_snapshots = true
"""
PUBLIC = """
[[application]]
name = "rooms"
history = "forever"
history_snapshots = true
"""
READ, UNREAD = ["read", "also read"], ["unread", "in parts " * 7500, "last"]
DATA = ["größer", 21.5, None, {"list": [True, -1]}]
ATTACHED = "attached " * 6000
DOCUMENT = "before and after the snapshot"
VALUE_WRITERS = ["python", "nodejs"]


def values_of(writer):
    """The clients store the value `bytes` as bytes, and None by deleting the value."""
    values = {"json": {"list": DATA}, "bytes": "raw", "large": "large " * 6000, "deleted": None}
    return {f"{name} by {writer}": data for name, data in values.items()}


COPIED_VALUES = {name: data for name, data in values_of("python").items() if data is not None}


@contextmanager
def fixed_node(command, **start):
    with closing(Node()) as node:
        node.ports[:4] = PORTS
        node.write()
        node.file.write_text(node.file.read_text().replace('"127.0.0.1"', f'"{ADDRESS}"'))
        node.command = lambda *words: [*command, *words]
        node.start(**start)
        yield node


def private_site(version, nats=None, gateway=True):
    """A private server with history at URL. It starts in a `with` statement."""
    http = {"listen": URL.removeprefix("http://")}
    return _make_site(version, nats, PRIVATE, gateway=gateway, http=http)


def public_site(version, nats=None, gateway=False):
    """A server with history and without tokens. It starts in a `with` statement."""
    return _make_site(version, nats, PUBLIC, gateway=gateway)


def _make_site(version, nats, configuration, **options):
    engine = ["[history]", f'engine = "{nats.url}"', "replicas = 1"] if nats else []
    site = Site(configuration, *engine, **options)
    (site.node.directory / "state").mkdir(0o700)
    return version.runs(site)


@contextmanager
def restored_nats(archive):
    nats = Cluster(1)
    shutil.unpack_archive(archive, nats.directory)
    with nats:
        yield nats


def restore_database(site, file):
    folder = site.node.directory / "state/http"
    folder.mkdir(0o700)
    shutil.copy(file, folder)


@contextmanager
def open_client(kind, version, folder, databases=None):
    """An application or a page that runs the steps of client.py or client.mjs."""
    if kind != "page":
        yield Application(kind, version, folder)
        return
    with open_local_page(version) as page:
        page.request("restore", databases=databases or {})
        yield page


def append_records(site, records):
    """Puts records into the log of the room `chat`, without any client."""

    async def append():
        async with aiohttp.ClientSession() as session:
            client = await Client.connect(session, site.url, "rooms")
            room = await client.open("chat")
            for record in records:
                await room.append(record)

    asyncio.run(append())


def run_command(version, site, *words):
    command = [*version.srpnode, *words, "--json", "-c", site.node.file]
    return json.loads(subprocess.check_output(command, timeout=DEADLINE_S))


def write_offer(parent):
    for name, data in FILES.items():
        path = parent / "offer" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
    return parent / "offer"


class Application:
    """Runs the steps of client.py or client.mjs with a release, in a folder."""

    def __init__(self, language, release, folder):
        self.folder = folder
        self.program = {
            "python": [*release.python, HERE / "client.py"],
            "nodejs": [nodejs(), HERE / "client.mjs", release.web / "src/node.js"],
        }[language]

    def command(self, step, **arguments):
        return [*self.program, step, json.dumps(arguments)]

    def request(self, step, **arguments):
        command = self.command(step, **arguments)
        return json.loads(subprocess.check_output(command, cwd=self.folder, timeout=DEADLINE_S))


def serve_files(web_server, release):
    files = {f"/{name}": HERE / name for name in ("page.html", "client.mjs")}
    files["/library.js"] = release.web / "dist/srpnode.js"

    class Files(Handler):
        def translate_path(self, path):
            return str(files.get(path.partition("?")[0]) or super().translate_path(path))

    web_server.RequestHandlerClass = Files


def open_page(internet, release):
    """Runs the steps of client.mjs in a browser."""
    serve_files(internet.web, release)
    return internet.page("chromium", "/page.html")


@contextmanager
def open_local_page(release):
    """The same on the loopback interface."""
    with serve_on_loopback() as server:
        serve_files(server, release)
        page = server.page("page")
        with closing(Browser("chromium", THIS_NAMESPACE, f"{server.origin}/page.html?name=page")):
            page.wait(lambda: page.events("page", "loaded"), lambda: "the page has loaded")
            yield page
