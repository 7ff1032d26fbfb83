"""Options of 0.1.0 that still work, but appear in neither help, manual nor completions."""

import argparse
from pathlib import Path
from typing import Any

OLD_OPTIONS: dict[str, dict[str, dict[str, Any]]] = {
    "ping": {"-c --config": {}},  # never had an effect
    "publish": {"--l": {"action": "store_true", "dest": "lan"}},  # now also begins --lines
    "sim": {"--png": {"type": Path}, "--compare": {"action": "store_true"}},
}


def add_old_options(root: argparse.ArgumentParser) -> argparse.ArgumentParser:
    """Adds the deprecated options to the parser, and returns it."""
    (commands,) = (action.choices for action in root._actions if isinstance(action.choices, dict))
    for command, options in OLD_OPTIONS.items():
        for names, settings in options.items():
            commands[command].add_argument(*names.split(), help=argparse.SUPPRESS, **settings)
    return root
