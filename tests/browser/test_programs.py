"""Node.js programs with a real node: those of the manual, and a full room."""

import json
import re
import signal
import subprocess

import pytest

from tests.browser.scripts import SUBCLUSTER
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.manual import blocks
from tools.node import WEB, web_dir
from tools.node import node as nodejs

pytestmark = pytest.mark.full

DOCS = WEB.parent / "docs"
KEY = "5be1c09a7d43f6e28c7b10d94fa3e6c2"
AFTER_SCHEMA = """
declare const server: string, secret: string
await sameRoom.send('said', { text: 'hello' })
// @ts-expect-error the schema has no such name
await sameRoom.send('siad', { text: 'hello' })
"""


@pytest.fixture
def start(node, tmp_path):
    """Starts the program on a page of the manual, in a project that has the packages."""
    modules = tmp_path / "node_modules"
    modules.mkdir()
    (modules / "srpnode").symlink_to(web_dir())
    (modules / "yjs").symlink_to(WEB / "node_modules/yjs")
    peers = json.dumps([entry.wire() for entry in node.entries])
    processes = []

    def run(page, word):
        source, *_ = re.findall(r"```js\n(.*?)```", (DOCS / page).read_text(), re.DOTALL)
        (tmp_path / f"{word}.mjs").write_text(source)
        with (tmp_path / word).open("w") as output:
            command = [nodejs(), f"{word}.mjs", peers, KEY, word]
            processes.append(subprocess.Popen(command, cwd=tmp_path, stdout=output))
        return processes[-1], (tmp_path / word).read_text

    yield run
    for process in processes:
        process.kill()
        process.wait()


def test_the_list_of_the_manual_outlasts_its_authors(start):
    authors = [start("guide/yjs.md", item) for item in ("apples", "bread")]
    eventually(lambda: all("apples, bread" in printed() for _, printed in authors), "both items")
    for process, _ in authors:
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE_S) == 0

    _, printed = start("guide/yjs.md", "cheese")

    eventually(lambda: "apples, bread, cheese" in printed(), "the retained items")


def test_the_reference_names_every_export():
    program = "console.log(...Object.keys(await import('srpnode')))"
    command = [nodejs(), "--input-type=module", "-e", program]
    names = subprocess.check_output(command, cwd=web_dir(), text=True).split()
    text = (DOCS / "reference/javascript-api.md").read_text() + (
        DOCS / "guide/browser.md"
    ).read_text()
    assert [name for name in names if name not in text] == []


@pytest.mark.parametrize(
    "target",
    [{"module": "nodenext"}, {"module": "preserve", "customConditions": ["browser"]}],
    ids=["node", "bundler"],
)
def test_the_schema_of_the_reference_passes_the_strictest_type_check(tmp_path, target):
    (sample,) = blocks("docs/reference/javascript-api.md", "ts", "Types")
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules/srpnode").symlink_to(web_dir())
    (tmp_path / "sample.mts").write_text(sample + AFTER_SCHEMA)
    project = {"extends": f"{WEB}/tests/tsconfig.json", "files": ["sample.mts"]}
    (tmp_path / "tsconfig.json").write_text(json.dumps(project | {"compilerOptions": target}))

    subprocess.run([nodejs(), WEB / "node_modules/.bin/tsc"], cwd=tmp_path, check=True)


@pytest.mark.parametrize("size", [18, pytest.param(30, marks=pytest.mark.long)])
def test_in_a_large_room_everyone_lists_everyone(node, scripts, size):
    """One join brings only 16 introductions. The members share a process, so they come in turn."""
    members = []
    for _ in range(size):
        members.append(scripts(node, cluster=f"room of {size}"))
        members[-1].join(SUBCLUSTER)
        eventually(lambda: len(members[-1].met()) == len(members) - 1, f"member {len(members)}")

    eventually(lambda: all(len(each.info()["peers"]) == size - 1 for each in members), "full lists")

    for member in members:
        member.close()
