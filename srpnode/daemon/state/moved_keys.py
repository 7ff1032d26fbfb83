"""Warns when state_dir has changed, but the identity keys are still in the old directory."""

import os

from srpnode.config import locations, schema
from srpnode.config.load import Loaded
from srpnode.config.schema import Config
from srpnode.daemon.state import identity
from srpnode.process.state_dir import is_missing


def list_missing(config: Config) -> list[str]:
    """The identities that have no key in state_dir. A key that this user cannot see may exist."""
    names = [listen.name for listen in config.listen]
    return [name for name in names if is_missing(identity.path_of(config.state_dir, name))]


def find_warnings(loaded: Loaded, running_dir: str = "") -> list[str]:
    """For `check` and `reload`. `running_dir` is the state_dir of the running node, if any."""
    old_dir, keys = _find_left_behind(loaded, running_dir)
    if not keys:
        return []
    problem = f"{loaded.config.state_dir} lacks {keys}, so the next start would change the peer IDs"
    return [f"state_dir: {problem}; {_describe_move(loaded.config, old_dir)}"]


def find_start_warnings(loaded: Loaded) -> list[str]:
    """Call this before making the missing keys, and show the result once they are made."""
    old_dir, keys = _find_left_behind(loaded, "")
    if not keys:
        return []
    problem = f"{loaded.config.state_dir} lacked {keys}, so the server has new peer IDs"
    remedy = f"to get the old ones back, {_describe_move(loaded.config, old_dir)}"
    return [f"state_dir: {problem}; {remedy}, replacing the new keys"]


def _find_left_behind(loaded: Loaded, running_dir: str) -> tuple[str, str]:
    """The directory that has keys which state_dir lacks, and their file names; or two ""."""
    directories = [running_dir] if running_dir else []
    # Any other file may configure a second instance, which needs keys of its own.
    if loaded.files and locations.is_default(loaded.files[0]):
        directories.append(schema.DEFAULT_STATE_DIR)
    missing = list_missing(loaded.config)
    for directory in directories:
        paths = [identity.path_of(directory, name) for name in missing]
        if keys := [os.path.basename(path) for path in paths if os.path.exists(path)]:
            return directory, ", ".join(keys)
    return "", ""


def _describe_move(config: Config, old_dir: str) -> str:
    is_temporary = locations.is_temporary(config.state_dir)
    target = "a permanent state_dir" if is_temporary else config.state_dir
    return f"stop the node, and move all files from {old_dir} to {target}"
