"""Decides where a restore may write.

A backup's configuration says where each file belongs, but a backup may be forged. So these rules go
by this machine alone. They admit the places that the manual suggests, and none where another
program would read a file.
"""

import os
from pathlib import Path

from srpnode.config.schema import Config
from srpnode.daemon.state import server_files

PREFIXES = ("/etc/srpnode", "/var/lib/srpnode")
SYSTEM_FOLDERS = ("/etc", "/run", "/usr", "/var")


def find_foreign(
    targets: list[str], config_path: str, present: Config | None, allowed: list[str]
) -> list[Path]:
    """The targets that are not the server's own. `present` is this machine's configuration."""
    own = [".srpnode", *allowed]
    named = []
    if present:
        own += present.state_dir, present.web.state_dir, present.http.state_dir
        named = [place.path for place in server_files.locate(present).values() if place.group]
    own_paths = [*(Path(os.path.realpath(each)) for each in own), *map(_resolve, named + allowed)]
    folder = _resolve(config_path).parent
    paths = dict.fromkeys(map(_resolve, targets))
    return [path for path in paths if not _is_own(path, own_paths, folder)]


def _resolve(path: str) -> Path:
    """A link at the end stays, because a restore replaces the link itself."""
    directory, name = os.path.split(path)
    return Path(os.path.normpath(os.path.join(os.path.realpath(directory), name)))


def _is_own(path: Path, own_paths: list[Path], folder: Path) -> bool:
    if path.suffix == ".toml":  # it could become configuration that nothing has checked
        return False
    if str(path).startswith(PREFIXES) or any(map(path.is_relative_to, own_paths)):
        return True
    if os.path.lexists(path):
        return False
    return path.match("/etc/*.secret") or _is_unused_part(path, folder)


def _is_unused_part(path: Path, folder: Path) -> bool:
    """The folder of the configuration may also be a home, or have a virtual environment."""
    is_system = folder == folder.parent or any(map(folder.is_relative_to, SYSTEM_FOLDERS))
    if is_system or folder not in path.parents:
        return False
    top = path.relative_to(folder).parts[0]
    return not top.startswith(".") and not any(files for _, _, files in os.walk(folder / top))
