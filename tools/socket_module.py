"""Joins web/socket into the one file that applications copy: python -m tools.socket_module

The parts share one scope there, so their top-level names must differ.
"""

import re
import tempfile
from collections import defaultdict
from pathlib import Path

from tools.node import WEB, installed, npm_run

SOURCE = WEB / "socket"
MODULE = WEB.parent / "examples/socket-relay.js"
IMPORT = re.compile(r"^import \{([^}]*)\} from '([^']*)'\n", re.MULTILINE)
EXPORT = re.compile(r"^export ", re.MULTILINE)
# The compiler declares these types, and also keeps the comments that they come from.
TYPEDEF = re.compile(r"^/\*\*[\s*]*@typedef .*?\*/\n", re.MULTILINE | re.DOTALL)
# An application's compiler has options of its own, so it reads only the types of the exports.
NOTICE = """\
// @ts-nocheck
// Copy this file unchanged. `make generated` joins it from the files in srpnode's web/socket.
"""


def list_folders() -> list[Path]:
    """In the order of the map in README.md."""
    names = re.findall(r"^\| \[(\w+)\]", (SOURCE / "README.md").read_text(), re.MULTILINE)
    return [SOURCE / name for name in names]


def list_parts() -> list[Path]:
    """index.js comes first, because it has the exports. Each folder follows those that it uses."""
    folders = [*list_folders(), SOURCE]
    parts = [part for folder in folders for part in sorted(folder.glob("*.js"))]
    return sorted(parts, key=lambda part: part.name != "index.js")


def merge_imports(parts: list[Path]) -> str:
    """Returns one import statement for each module of the runtime."""
    names = defaultdict(set)
    for part in parts:
        for listed, origin in IMPORT.findall(part.read_text()):
            if origin.startswith("socket:"):
                names[origin].update(re.findall(r"\w+", listed))
    return "".join(
        f"import {{ {', '.join(sorted(names[origin]))} }} from '{origin}'\n"
        for origin in sorted(names)
    )


def join_parts() -> str:
    parts = list_parts()
    index, *others = (IMPORT.sub("", part.read_text()) for part in parts)
    head, _, exports = index.partition("\n\n")
    sections = [NOTICE + head, merge_imports(parts), exports]
    for part, text in zip(parts[1:], others, strict=True):
        sections.append(f"// --- {part.relative_to(SOURCE)} ---\n{EXPORT.sub('', text)}")
    return re.sub(r"\n{3,}", "\n\n", "\n\n".join(sections))


def declare_types() -> str:
    with tempfile.TemporaryDirectory() as folder:
        npm_run(installed(WEB), "run", "pretypes", "--", "--noCheck", "--outDir", folder)
        return TYPEDEF.sub("", Path(folder, "index.d.ts").read_text())


def make_files() -> dict[Path, str]:
    return {MODULE: join_parts(), MODULE.with_suffix(".d.ts"): declare_types()}


if __name__ == "__main__":
    for path, text in make_files().items():
        path.write_text(text)
