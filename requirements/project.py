"""Prints what pyproject.toml asks for: requirements/project.py build | oldest | newest"""

import sys
import tomllib
from pathlib import Path

WHOLE = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text())
EXTRAS = WHOLE["project"]["optional-dependencies"]
NODE = WHOLE["project"]["dependencies"] + EXTRAS["systemd"] + EXTRAS["http"]
OLDEST = dict(each.split(">=") for each in NODE)
if sys.version_info >= (3, 12):
    OLDEST["aiohttp"] = "3.11.16"  # that of Debian 13; Debian 12's does not compile here
PACKAGES = {
    "build": WHOLE["build-system"]["requires"],
    "oldest": [f"{name}=={version}" for name, version in OLDEST.items()],
    "newest": NODE,
}

print(*PACKAGES[sys.argv[1]])
