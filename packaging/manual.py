"""Installs the manual as Markdown, with its folders and pictures: packaging/manual.py TARGET

A link to a file that is not installed, such as a test, becomes text.
"""

import os
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
INCLUDE = re.compile(r"```\{include\} (\S+)")
LINK = re.compile(r'\[(?P<text>[^\[\]]*)\]\((?P<file>[\w./-]+)(?P<anchor>#[\w-]+)?(?: "\w+")?\)')


def list_files() -> dict[Path, Path]:
    """Each source, and its place in the manual. A page that includes a file gets that file."""
    places = {ROOT / name: ROOT / name for name in ("README.md", "SECURITY.md")}
    for path in sorted(ROOT.glob("docs/**/*")):
        if path.suffix in {".png", ".svg"}:
            places[path] = path
        elif path.suffix == ".md" and path.parent.name != "man":
            included = INCLUDE.match(path.read_text("utf-8"))
            source = (path.parent / included[1]).resolve() if included else path
            places.setdefault(source, path)
    return places


def adapt_links(source: Path, places: dict[Path, Path]) -> str:
    def adapt(link: re.Match[str]) -> str:
        place = places.get((source.parent / link["file"]).resolve())
        if place is None:
            return link["text"]
        file = os.path.relpath(place, places[source].parent)
        return f"[{link['text']}]({file}{link['anchor'] or ''})"

    return LINK.sub(adapt, source.read_text("utf-8"))


def install(target: Path) -> None:
    places = list_files()
    for source, place in places.items():
        file = target / place.relative_to(ROOT)
        file.parent.mkdir(parents=True, exist_ok=True)
        if source.suffix == ".md":
            file.write_text(adapt_links(source, places), "utf-8")
        else:
            shutil.copyfile(source, file)


if __name__ == "__main__":
    install(Path(sys.argv[1]))
