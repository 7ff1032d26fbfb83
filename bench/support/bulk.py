"""The rows of bench.growth that move a file. A client prints its CPU time without its start."""

import filecmp
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.support.servers import cpu_s_of
from tests.support.clients.release import Version
from tests.support.servers.site import Site
from tools.node import node

HERE = Path(__file__).parent


@contextmanager
def random_file(megabytes: int) -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "file")
        file.write_bytes(os.urandom(megabytes * 1_000_000))
        yield file


def run_client(language: str, action: str, version: Version, site: Site, file: Path) -> float:
    """Returns the CPU seconds of the client and the server."""

    def server_s() -> float:
        return cpu_s_of(site.service.process.pid) + cpu_s_of(site.node.process.pid)

    if language == "python":
        command = [*version.python, HERE / "bulk_client.py", action]
    else:
        command = [node(), HERE / "bulk.mjs", action, version.web / "src/node.js"]
    before_s = server_s()
    client_s = float(subprocess.check_output([*command, site.url, file]))
    return client_s + server_s() - before_s


def send(language: str, action: str, version: Version, site: Site, megabytes: int) -> float:
    with random_file(megabytes) as file:
        return run_client(language, action, version, site, file)


def download(language: str, version: Version, site: Site, megabytes: int) -> float:
    with random_file(megabytes) as file:
        run_client("python", "upload", version, site, file)
        cpu_s = run_client(language, "download", version, site, file)
        assert filecmp.cmp(file, f"{file}.copy", shallow=False)
        return cpu_s


ROWS = {
    "stream": partial(send, "node", "stream"),
    "upload-python": partial(send, "python", "upload"),
    "upload-node": partial(send, "node", "upload"),
    "download-python": partial(download, "python"),
    "download-node": partial(download, "node"),
}
