"""Which process uses which of the keys that need a restart."""

from fnmatch import fnmatchcase
from typing import Any

from srpnode.config.load import all_keys
from srpnode.config.schema import Config

Settings = dict[str, Any]  # values by the full names of their keys

_OWN = {"web": ("web.*",), "http": ("http.*", "history.*")}
_SHARED = {
    "node": ("web.network", "*.status_file"),
    "web": ("listen.*", "keep_alive", "control.socket"),
    "http": ("web.status_file", "control.socket"),
}


def is_used_by(process: str, name: str) -> bool:
    """`process` is "node", "web" or "http". The node uses every key that no other owns."""
    owner = next((at for at, patterns in _OWN.items() if _matches(name, patterns)), "node")
    return process == owner or _matches(name, _SHARED[process])


def fixed_at_start(config: Config, process: str) -> Settings:
    """The values that this process cannot change while it runs."""
    return {
        name: getattr(table, entry.name)
        for name, table, entry in all_keys(config)
        if entry.known and entry.known.restart and is_used_by(process, name)
    }


def differences(running: Settings, wanted: Settings) -> list[str]:
    """The keys that differ. A key that only one side has is named by its table."""
    return [
        name if name in running and name in wanted else name.partition(".")[0]
        for name in wanted | running
        if running.get(name) != wanted.get(name)
    ]


def _matches(name: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)
