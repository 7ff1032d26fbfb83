"""Yjs documents with history, beside y-websocket, in Node.js on a used node. Needs root.

python -m bench.documents [open] [aged] [paste] [crowd]
"""

import subprocess
import sys

from bench.pages import PORT, SOURCES
from tests.support.clients.internet import CLUSTER, Internet
from tests.support.lab.link import REALISTIC
from tools.node import installed, node, web_dir

TIMEOUT_S = 900
# It would mix two prereleases of Yjs 14, and lose all updates, so package.json gives it Yjs 13.
RIVAL = "node_modules/@y/websocket-server/src/server.js"


def main(names: list[str]) -> None:
    web_dir()
    with Internet(link=REALISTIC) as internet:
        server = internet.server
        url = server.keep_history(CLUSTER, last="history_snapshots = true")
        urls = [url, f"ws://{server.address}:{PORT}"]
        settings = ["env", f"HOST={server.address}", f"PORT={PORT}"]
        rival = subprocess.Popen(
            server.namespace.enter([*settings, node(), RIVAL]),
            cwd=installed(SOURCES),
            stdout=subprocess.PIPE,
        )
        try:
            assert rival.stdout is not None
            rival.stdout.readline()
            for name in names:
                home = internet.home(name).namespace
                command = home.enter([node(), "documents.js", name, CLUSTER, *urls])
                subprocess.run(command, cwd=SOURCES, check=True, timeout=TIMEOUT_S)
        finally:
            rival.kill()
            rival.communicate()


if __name__ == "__main__":
    main(sys.argv[1:] or ["open", "aged", "paste", "crowd"])
