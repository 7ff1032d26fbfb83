"""The command `srpnode reload`: it succeeds only when every process has applied the change."""

import argparse
import sys
import time

from srpnode.cli.answers import query
from srpnode.cli.formatting import fields, show
from srpnode.config.schema import Config
from srpnode.daemon.commands import control
from srpnode.daemon.status import Part
from srpnode.errors import OperatorError
from srpnode.process.follower import TITLES
from srpnode.terminal import printable

PATIENCE_S = 15.0  # systemd allows a reload 30 s
POLL_S = 0.1


def reload(options: argparse.Namespace) -> int:
    """Shows what was applied. Raises OperatorError."""
    config, answer = query(options.config, "reload", {})
    warnings = await_parts(config)
    titles = {"applied": "applied", "restart": "needs a restart"}
    rows = {title: ", ".join(answer[key]) or "nothing" for key, title in titles.items()}
    show(options, answer, fields(rows))
    for text in (*answer.get("warnings", ()), *warnings):
        print(printable(f"warning: {text}"), file=sys.stderr)
    return 0


def await_parts(config: Config) -> list[str]:
    """Waits until the other processes have followed a reload. Raises OperatorError.

    Returns warnings. A part that was stopped reads the file when it starts.
    """
    end_s = time.monotonic() + PATIENCE_S
    due: set[str] = set()
    while True:
        parts = control.ask_status(config)["processes"]
        due |= {name for name, part in parts.items() if part["reloading"] or part["failure"]}
        due -= {name for name, part in parts.items() if _has_followed(part)}
        if not due or time.monotonic() > end_s:
            break
        time.sleep(POLL_S)
    problems = [
        f"{TITLES[name]} has not: {_explain(part)}"
        for name, part in parts.items()
        if name in due or part["refusal"]
    ]
    if problems:
        remedy = "fix what `srpnode check` reports, then reload again"
        lines = ["the node has applied the configuration, but", *problems, remedy]
        raise OperatorError(printable("\n".join(lines)))
    return [f"{TITLES[name]} is not running" for name, at in parts.items() if at["state"] == "down"]


def _explain(part: Part) -> str:
    if part["failure"]:
        return f"it is not running, and tries again every few seconds ({part['failure']})"
    return part["refusal"] or "it does not respond"


def _has_followed(part: Part) -> bool:
    return part["state"] == "running" and not part["reloading"]
