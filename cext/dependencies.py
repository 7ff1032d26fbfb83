"""Finds the files that a Cython module is compiled from.

Cython's own search misses most names in `from package cimport a, b`, which the core uses
throughout.
"""

import re
from collections.abc import Iterator
from pathlib import Path

CIMPORT = re.compile(r"^from\s+([\w.]+)\s+cimport\s+(\([^)]*\)|[^#\n]*)", re.MULTILINE)
INCLUDE = re.compile(r'^include\s+"([^"]+)"', re.MULTILINE)


def find_sources(pyx: Path, root: Path = Path()) -> set[Path]:
    """The .pyx, and each .pxd and .pxi below root that it reads, directly or not."""
    found: set[Path] = set()
    waiting = [pyx, pyx.with_suffix(".pxd")]
    while waiting:
        path = waiting.pop()
        if path not in found and path.exists():
            found.add(path)
            waiting += _candidates(path, root)
    return found


def _candidates(path: Path, root: Path) -> Iterator[Path]:
    text = path.read_text()
    yield from (path.parent / name for name in INCLUDE.findall(text))
    for module, names in CIMPORT.findall(text):
        base = root.joinpath(*module.split("."))
        yield base.with_suffix(".pxd")
        yield from (base / f"{name}.pxd" for name in re.findall(r"\w+", names))
