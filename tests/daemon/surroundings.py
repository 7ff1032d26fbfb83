"""Starts a node in other surroundings, and reads its health conditions."""

import re
import sys
from pathlib import Path


def run_before_main(node, code):
    """Each later process of the node runs this Python code first."""
    program = f"import sys\n{code}\nfrom srpnode.cli.main import main\nsys.exit(main())"
    node.command = lambda *words: [sys.executable, "-c", program, *words]


def active(node):
    return set(re.findall(r"^(\w+): ", node.http("/readyz")[1], re.M)) - {"private_address"}


def with_mounts(node, script):
    """Starts a node that has its keys, after a script in a mount namespace of its own."""
    node.ask("info")
    prologue = f'cd {node.directory}; {script}; exec "$@"'
    node.start(through=["unshare", "--mount", "sh", "-ec", prologue, "sh"])
    return Path(f"/proc/{node.process.pid}/root{node.directory}")
