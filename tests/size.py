"""Prints the size of the code by part: python -m tests.size

Blank lines, comments and docstrings do not count.
"""

import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[1]
PYTHON_FOLDERS = ("cli", "config", "daemon", "peer")
PARTS = {
    "core": ["srpnode/core/*.p*"],
    "net+sim": ["srpnode/net/*.p*", "srpnode/sim/*.p*"],
    "Python": ["srpnode/*.py", *(f"srpnode/{name}/*.py" for name in PYTHON_FOLDERS)],
    "cext": ["cext/*.[ch]"],
    "web": ["srpnode/gateway/*.[ch]", "srpnode/gateway/*.p*"],
}
NO_CODE = {
    "c": re.compile(r"/\*.*?\*/", re.DOTALL),
    "python": re.compile(r'^\s*r?"""(?:.*?)"""|^\s*#[^\n]*', re.DOTALL | re.MULTILINE),
}
START = {
    "c": re.compile(r"(?!typedef|struct|enum|#)\w[^;=]*?(\w+)\("),
    "python": re.compile(r"\s*(?:async )?(?:def|cdef|cpdef) [^=]*?(\w+)\((?!.*\)$)"),
}
IMPORT = re.compile(r"^(?:from .*)?c?import (?:\([^)]*\)|.*)", re.MULTILINE)


def functions(lines: list[str], language: str) -> Iterator[tuple[int, str]]:
    """(lines, name) of each function: it ends before the next line that is not indented deeper."""
    for first, line in enumerate(lines):
        if found := START[language].match(line):
            indent = len(line) - len(line.lstrip())
            last = first + 1
            while last < len(lines) and (
                len(lines[last]) - len(lines[last].lstrip()) > indent or lines[last] in "{}"
            ):
                last += 1
            yield last - first, found[1]


def source(pattern: str) -> Iterator[tuple[Path, str]]:
    """The files of a pattern that people write, with their text."""
    for path in ROOT.glob(pattern):
        if path.suffix in {".c", ".h", ".py", ".pyx", ".pxd", ".pxi"}:
            text = path.read_text(encoding="utf-8")
            if not text.startswith("# Written by "):
                yield path, text


def main() -> None:
    print(f"{'part':10}{'lines':>7}{'longest line':>14}  longest function")
    everything = [pattern for patterns in PARTS.values() for pattern in patterns]
    for part, patterns in {**PARTS, "all": everything}.items():
        lines, width, longest = 0, 0, (0, "")
        for path, text in (file for pattern in patterns for file in source(pattern)):
            language = "c" if path.suffix in {".c", ".h"} else "python"
            code = [line for line in NO_CODE[language].sub("", text).split("\n") if line.strip()]
            lines += len(code)
            width = max(width, *map(len, text.split("\n")))
            longest = max([longest, *functions(code, language)])
        print(f"{part:10}{lines:7}{width:14}  {longest[1]} ({longest[0]})")
    imports = [found for _, text in source(PARTS["core"][0]) for found in IMPORT.findall(text)]
    print("import lines in the core:", sum(1 + found.count("\n") for found in imports))
    print("files in the root of srpnode/:", len(list(source("srpnode/*.*"))))


if __name__ == "__main__":
    main()
