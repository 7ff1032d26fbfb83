"""A worker keeps its position over a downgrade and an upgrade, and can then pass a restore."""

import shutil
import subprocess

import pytest

from srpnode.config.load import load
from srpnode.history.engines import database_path
from srpnode.sync import create_secret, join
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.release import RELEASED, TODAY
from tests.support.servers.site import Site
from tools.node import node

pytestmark = pytest.mark.full

PYTHON = """
import sys
from srpnode.sync import join
url, secret, state, on_gap = sys.argv[1:]
with join(url, "chat", secret, state=state) as room:
    room.consume("job", lambda event: print(event.data), until="end", on_gap=on_gap or None)
"""
NODEJS = """
const [library, url, secret, state, onGap] = process.argv.slice(1)
const room = await (await import(library)).join(url, 'chat', secret, { state })
const options = { until: 'end', onGap: onGap || undefined }
await room.consume('job', event => console.log(event.data), options)
await room.close()
"""


def run(*argv):
    return subprocess.check_output(argv, text=True, timeout=DEADLINE_S).split()


def test_each_job_runs_once_over_versions_and_a_restore(tmp_path):
    RELEASED.require()
    secret = create_secret()
    site = Site('[[application]]\nname = "chat"\nhistory = "1d"', gateway=False)

    def work(version, name, data, on_gap=""):
        """What the workers in Python and Node.js print."""
        room.send(name, data, timeout_s=DEADLINE_S)
        workers = {
            "python": [*version.python, "-c", PYTHON],
            "nodejs": [node(), "--input-type=module", "-e", NODEJS, version.web / "src/node.js"],
        }
        return [run(*argv, site.url, secret, tmp_path / at, on_gap) for at, argv in workers.items()]

    def history(command):
        run(*TODAY.srpnode, "history", command, tmp_path / "export", "-c", site.node.file)

    with site, join(site.url, "chat", secret) as room:
        assert work(TODAY, "job", "first") == [["first"]] * 2
        assert work(RELEASED, "job", "downgraded") == [["downgraded"]] * 2
        history("export")
        assert work(TODAY, "reading", "lost", "skip") == [[]] * 2
        site.service.end()
        shutil.rmtree(database_path(load(str(site.node.file)).config).parent)
        history("import")
        site.service.start()

        assert work(TODAY, "job", "restored", "skip") == [["restored"]] * 2
