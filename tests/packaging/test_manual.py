"""The manual in the built package."""

import subprocess

import pytest

from tests.packaging import server
from tests.support.clients.manual import ROOT, find_dead_links

pytestmark = pytest.mark.full


def test_the_package_has_every_page_and_no_dead_link(tmp_path):
    if reason := server.missing():
        pytest.skip(reason)
    subprocess.run(["dpkg-deb", "--extract", server.package(), tmp_path], check=True)
    folder = tmp_path / "usr/share/doc/srpnode"
    pages = [
        page.relative_to(ROOT) for page in ROOT.glob("docs/*/*.md") if page.parent.name != "man"
    ]
    expected = [*pages, "README.md", "docs/README.md", "CHANGELOG.md.gz", "examples"]

    assert [name for name in expected if not (folder / name).exists()] == []
    module = "examples/socket-relay.js"
    assert (folder / module).read_text() == (ROOT / module).read_text()
    script = "examples/blocklist.sh"
    assert (folder / script).read_text() == (ROOT / "packaging/debian" / script).read_text()
    assert find_dead_links(folder.rglob("*.md")) == []
