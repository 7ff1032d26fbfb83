"""Settings of the manual: make docs."""

import sys
from pathlib import Path

from docutils import nodes
from sphinx.application import Sphinx

sys.path.insert(0, str(Path(__file__).parents[1]))
from docs.generate import fill

project = "srpnode"
extensions = ["myst_parser"]
# The man pages are built alone, and the site has its contents in the sidebar.
include_patterns = ["index.md", "srpnode.*", "guide/*", "server/*", "reference/*", "internals/*"]
myst_enable_extensions = ["deflist", "html_image"]
myst_heading_anchors = 4
nitpicky = True  # a reference that leads nowhere is an error

html_theme = "furo"
html_title = "srpnode"
html_static_path = ["style"]
html_css_files = ["tables.css"]
html_copy_source = False
html_show_copyright = False

man_pages = [
    ("srpnode.8", "srpnode", "server and client of the Stream Relay Protocol", "", 8),
    ("srpnode.toml.5", "srpnode.toml", "configuration of srpnode", "", 5),
]


INCLUDED = {
    "README.md": "index.md",
    "CHANGELOG.md": "reference/changes.md",
    "CONTRIBUTING.md": "internals/contributing.md",
    "tests/README.md": "internals/tests.md",
    "packaging/README.md": "internals/releasing.md",
    "srpnode/gateway/README.md": "internals/gateway.md",
}


def insert_reference(_: Sphinx, page: str, text: list[str]) -> None:
    if page.startswith("srpnode."):
        text[0] = fill(text[0])


def link_included_files(_: Sphinx, _page: str, text: list[str]) -> None:
    """Pages link to the real files, so that they read in the repository. The site includes them."""
    for file, page in INCLUDED.items():
        text[0] = text[0].replace(f"](../../{file}", f"](../{page}")


def link_between_included_files(_: Sphinx, _file: Path, _page: str, text: list[str]) -> None:
    """The same for a file at the top of the repository, whose links MyST corrects afterwards."""
    for file, page in INCLUDED.items():
        text[0] = text[0].replace(f"]({file}", f"](docs/{page}")


def locate_readme_pictures(_: Sphinx, page: nodes.document) -> None:
    """MyST corrects the paths of an included file's pictures, but not those of its img tags."""
    for picture in page.findall(nodes.image):
        picture["uri"] = picture["uri"].removeprefix("docs/")


def setup(app: Sphinx) -> None:
    app.connect("source-read", link_included_files)
    app.connect("source-read", insert_reference)
    app.connect("include-read", link_between_included_files)
    app.connect("doctree-read", locate_readme_pictures, priority=0)  # before Sphinx looks for them
