"""The commands run, web, check and info. They need no running node."""

import argparse
import json
import sys

from srpnode.config import load as configuration
from srpnode.config.schema import DEFAULT_FILE
from srpnode.errors import OperatorError


def run(options: argparse.Namespace) -> int:
    """Runs the node until a signal."""
    loaded = configuration.load(options.config)
    from srpnode.daemon import process

    if not options.web:
        return process.run(loaded, options.config)
    from srpnode.cli import gateway

    with gateway.running(loaded.config, options.config):
        return process.run(loaded, options.config)


def web(options: argparse.Namespace) -> int:
    """Runs the gateway for browsers until a signal."""
    loaded = configuration.load(options.config)
    try:
        from srpnode.gateway import service
    except ImportError as error:
        remedy = "apt install srpnode-web, or SRPNODE_WEB=1 for a build from source"
        raise OperatorError(f"the gateway for browsers is not installed: {remedy}") from error
    return service.run(loaded)


def check(options: argparse.Namespace) -> int:
    """Validates the configuration."""
    problems: list[str] = []
    files: tuple[str, ...] = ()
    try:
        files = configuration.load(options.config).files
    except OperatorError as error:
        problems = str(error).split("\n")
        print(error, file=sys.stderr)
    origin = ", ".join(files) or f"no {DEFAULT_FILE}, the embedded defaults apply"
    if options.json:
        print(json.dumps({"ok": not problems, "files": files, "problems": problems}, indent=2))
    elif not problems:
        print(f"fine: {origin}")
    return 1 if problems else 0


def info(options: argparse.Namespace) -> int:
    """Prints the entries for an application."""
    from srpnode.daemon import info as module

    entries = module.collect(configuration.load(options.config).config)
    print(json.dumps(entries, indent=2) if options.json else module.text(entries))
    for remark in module.remarks(entries):
        print(remark, file=sys.stderr)
    return 0
