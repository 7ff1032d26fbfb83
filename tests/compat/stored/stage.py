"""What recording stored data and opening it have in common."""

import json
import subprocess
from contextlib import closing, contextmanager
from hashlib import shake_128
from pathlib import Path

from tests.browser.pages import Handler
from tests.cli.running import DEADLINE_S
from tests.daemon.node import Node
from tests.node import node as nodejs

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


@contextmanager
def fixed_node(command, **start):
    with closing(Node()) as node:
        node.ports[:4] = PORTS
        node.write()
        node.file.write_text(node.file.read_text().replace('"127.0.0.1"', f'"{ADDRESS}"'))
        node.command = lambda *words: [*command, *words]
        node.start(**start)
        yield node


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


def open_page(internet, release):
    """Runs the steps of client.mjs in a browser."""
    files = {f"/{name}": HERE / name for name in ("page.html", "client.mjs")}
    files["/library.js"] = release.web / "dist/srpnode.js"

    class Files(Handler):
        def translate_path(self, path):
            return str(files.get(path.partition("?")[0]) or super().translate_path(path))

    internet.web.RequestHandlerClass = Files
    return internet.page("chromium", "/page.html")
