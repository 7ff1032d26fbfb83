"""Starts a node with other mounts, and reads its health conditions."""

import re
from pathlib import Path


def active(node):
    return set(re.findall(r"^(\w+): ", node.http("/readyz")[1], re.M)) - {"private_address"}


def with_mounts(node, script):
    """Starts a node that has its keys, after a script in a mount namespace of its own."""
    node.ask("info")
    prologue = f'cd {node.directory}; {script}; exec "$@"'
    node.start(through=["unshare", "--mount", "sh", "-ec", prologue, "sh"])
    return Path(f"/proc/{node.process.pid}/root{node.directory}")
