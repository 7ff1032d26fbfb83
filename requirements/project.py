"""Prints the packages that pyproject.toml asks for: requirements/project.py GROUP...

A group is `build`, `node` or `systemd`.
"""

import sys
import tomllib
from pathlib import Path


def on_linux(requirements: list[str]) -> list[str]:
    """The requirements that apply to Linux, without their markers."""
    return [each.partition(";")[0] for each in requirements if "!= 'linux'" not in each]


WHOLE = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text())
EXTRAS = WHOLE["project"]["optional-dependencies"]
GROUPS = {
    "build": WHOLE["build-system"]["requires"],
    "node": on_linux(WHOLE["project"]["dependencies"]),
    "systemd": on_linux(EXTRAS["systemd"]),
}

for group in sys.argv[1:]:
    print(*GROUPS[group], sep="\n")
