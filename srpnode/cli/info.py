"""The command info. It also works without a running node."""

import argparse
import contextlib
import json
import sys
from typing import Any

from srpnode.config import load as configuration
from srpnode.config.schema import Config, Peer
from srpnode.daemon.commands import control
from srpnode.daemon.node.info import entry, text
from srpnode.daemon.state import identity
from srpnode.errors import OperatorError
from srpnode.process import interfaces, own_names, state_dir

ANSWER_S = 2.0


def info(options: argparse.Namespace) -> int:
    """Prints the bootstrap entries, for an application or for another node."""
    entries = _collect(configuration.load(options.config).config)
    if options.toml:
        from srpnode.config import write

        peers = [write.settings(Peer(at["address"], at["port"], at["peerId"])) for at in entries]
        print(write.text({"peer": peers}))
    else:
        print(json.dumps(entries, indent=2) if options.json else text(entries))
    for remark in _remarks(entries):
        print(remark, file=sys.stderr)
    return 0


def _collect(config: Config) -> list[dict[str, Any]]:
    """Asks the running node. Without one, takes the entries from configuration and keys.

    Makes missing keys. Raises OperatorError.
    """
    with contextlib.suppress(OperatorError):
        control.await_start(config, ANSWER_S)  # the entries name the gateway only once it runs
    with contextlib.suppress(OperatorError):
        entries: list[dict[str, Any]] = control.ask(config, "info", ANSWER_S)
        return entries
    if problems := own_names.find_problems(config.listen, wait=True):
        raise OperatorError(f"advertise: {problems[0]}")
    state_dir.prepare(config.state_dir)
    keys = [identity.load_or_make(config.state_dir, listen.name) for listen in config.listen]
    snapshot = interfaces.snapshot_for(config)
    return [
        entry(listen, snapshot.advertised(listen), key.peer_id)
        for listen, key in zip(config.listen, keys, strict=True)
    ]


def _remarks(entries: list[dict[str, Any]]) -> list[str]:
    """Warnings about entries that applications cannot use."""
    remedy = "behind a 1:1 NAT set advertise to the public address"
    return [
        f"{address} cannot be reached from the Internet; {remedy}"
        for address in sorted({item["address"] for item in entries})
        if interfaces.is_private(address)
    ]
