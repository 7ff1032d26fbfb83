"""Prints what pyproject.toml asks for: requirements/project.py build | oldest | newest"""

import sys
import tomllib
from pathlib import Path

WHOLE = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text())
EXTRAS = WHOLE["project"]["optional-dependencies"]
NODE = WHOLE["project"]["dependencies"] + EXTRAS["systemd"] + EXTRAS["http"]
PACKAGES = {
    "build": WHOLE["build-system"]["requires"],
    "oldest": [each.replace(">=", "==") for each in NODE],
    "newest": NODE,
}

print(*PACKAGES[sys.argv[1]])
