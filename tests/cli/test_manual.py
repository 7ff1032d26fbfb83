"""The documents name what exists, and the site needs nobody else."""

import inspect
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from docs.generate import make_pages
from srpnode.cli.grammar import COMMANDS, GROUPS, parser
from srpnode.daemon.health.conditions import KINDS, advise
from tests.support.servers.command import srpnode

pytestmark = pytest.mark.full

ROOT = Path(__file__).parents[2]
SITE = ROOT / "build/docs"
READMES = ROOT / "packaging/README.md", ROOT / "tests/README.md"
DOCUMENTS = {
    str(path.relative_to(ROOT)): path.read_text()
    for path in [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *READMES]
    if path.name != "CHANGELOG.md"
}
URL = "http://127.0.0.1:3516"
FOLDERS = [
    ROOT / name
    for name in (".", "tests", "srpnode", "srpnode/peer", "web", "web/src", "web/socket")
]


def find_commands(text: str) -> Iterator[str]:
    """Command lines of srpnode: indented ones, and those with options between backticks."""
    for found in re.findall(
        r"`(srpnode [^`]*--(?!help)[^`]+)`|^    (?:\S*/|sudo )?(srpnode .+)", text, re.M
    ):
        line = re.split(r" #| \| | >", "".join(found))[0]
        line = line.replace("--room ID", f"--room {'0' * 64}")
        yield line.replace("HOST:PORT", "192.0.2.1:3511").replace("…", "")


@pytest.mark.parametrize("name", DOCUMENTS)
def test_commands_of_a_document_are_understood(name: str) -> None:
    for line in find_commands(DOCUMENTS[name]):
        parser().parse_args(shlex.split(line)[1:])


def test_the_generated_pages_are_current():
    stale = [path.name for path, text in make_pages().items() if path.read_text() != text]
    assert not stale, "run make generated"


def test_the_help_lists_each_command_once():
    assert sorted(sum(GROUPS.values(), ())) == sorted(COMMANDS)
    listed = re.findall(r"^  (\w+)  ", srpnode("--help", check=True).stdout, re.M)
    assert sorted(listed) == sorted(COMMANDS)
    assert "srpnode token alice" in srpnode("token", "--help", check=True).stdout


def test_each_condition_is_explained():
    """Advice has the form of a condition, but is not in KINDS."""
    advice = re.findall(r'"name": "(\w+)"', inspect.getsource(advise))
    page = DOCUMENTS["docs/server/monitoring.md"]

    assert "history_unshared" in advice
    assert [name for name in (*KINDS, *advice) if f"`{name}`" not in page] == []


@pytest.mark.parametrize("name", DOCUMENTS)
def test_links_lead_to_files_and_to_the_tests_that_they_name(name):
    for target, test in re.findall(r'\]\(([\w./-]+)(?:#[\w-]+| "(\w+)")?\)', DOCUMENTS[name]):
        path = (ROOT / name).parent / target
        assert path.exists(), target
        assert not test or f"def {test}(" in path.read_text(), test


def test_every_page_reads_without_sphinx():
    stubs = [Path(name).name for name, text in DOCUMENTS.items() if text.startswith("```{include}")]
    for name, text in DOCUMENTS.items():
        assert "{literalinclude}" not in text, name
        assert not re.search(rf"\]\(([a-z./]+/)?({'|'.join(stubs)})", text), name


@pytest.mark.parametrize("file", ["conf/Caddyfile", "conf/nginx.conf"])
def test_the_gateway_page_shows_the_tested_files(file):
    assert (ROOT / file).read_text() in DOCUMENTS["docs/server/gateway-deployment.md"]


def test_the_guide_has_the_page_that_the_start_page_shows():
    page = (ROOT / "web/examples/first.html").read_text().replace("../dist/", f"{URL}/srp/")
    page = re.sub("const server = .*", f"const server = '{URL}'", page)
    assert page in DOCUMENTS["docs/guide/browser.md"]


@pytest.mark.parametrize("name", DOCUMENTS)
def test_files_and_tests_that_a_document_names_exist(name: str) -> None:
    for path, test in re.findall(
        r"`([a-z]\w*/(?!dist/)[a-z_/]+\.[a-z]+)(?:::(\w+))?`", DOCUMENTS[name]
    ):
        found = [folder / path for folder in FOLDERS if (folder / path).exists()]
        assert found, path
        assert not test or f"def {test}(" in found[0].read_text(), test


def test_the_site_brings_all_that_it_loads() -> None:
    if not SITE.exists():
        pytest.skip("there is no site: make docs")
    loads = r"<(?:script|img|link|iframe)\b[^>]*(?:src|href)=\"([^\"?#]+)|url\([\"']?([^\"')?#]+)"
    for path in SITE.rglob("*"):
        if path.suffix in {".html", ".css", ".svg"}:
            for found in re.findall(loads, path.read_text()):
                name = "".join(found)
                assert name.startswith("data:") or (path.parent / name).exists(), (path, name)
