"""Settings of the manual: make docs."""

import re
import sys
from pathlib import Path

from sphinx.application import Sphinx

sys.path[:0] = [str(Path(__file__).parent), str(Path(__file__).parents[1])]
import reference  # noqa: E402

project = "srpnode"
extensions = ["myst_parser", "sphinx.ext.autodoc"]
exclude_patterns = ["man/index.md"]  # the first page of the man pages, which are also built alone
myst_enable_extensions = ["deflist", "html_image"]
myst_heading_anchors = 4
nitpicky = True  # a reference that leads nowhere is an error
nitpick_ignore_regex = [("py:.*", r"asyncio\..*|collections\.abc\..*|Frame")]
add_module_names = False
default_role = "code"
autodoc_member_order = "bysource"

html_theme = "furo"
html_title = "srpnode"
html_static_path = ["style"]
html_css_files = ["tables.css"]
html_copy_source = False
html_show_copyright = False

man_pages = [
    ("srpnode.8", "srpnode", "introducer and relay of the Stream Relay Protocol", "", 8),
    ("srpnode.toml.5", "srpnode.toml", "configuration of srpnode", "", 5),
]


def insert_reference(_: Sphinx, page: str, text: list[str]) -> None:
    """Replaces the comments of a page that name a generated text."""
    for name, write in reference.TEXTS.items():
        comment = f"<!-- {name} -->"
        if comment in text[0]:
            text[0] = text[0].replace(comment, write())


def list_attributes(*event: list[str]) -> None:
    """Makes a list of the lines of a docstring that name an attribute and explain it."""
    lines, inside = [], False
    for line in event[-1]:
        found = re.match(r"(\w+(?:, \w+)*)  +(.+)", line)
        inside = bool(found) or (inside and line.startswith(" "))
        lines += [f"``{found[1]}``"] if found else []
        lines += ["    " + (found[2] if found else line.strip()) if inside else line]
    event[-1][:] = lines


def setup(app: Sphinx) -> None:
    app.connect("source-read", insert_reference)
    app.connect("autodoc-process-docstring", list_attributes)
