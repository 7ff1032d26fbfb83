"""Keeps programs working that were written for the Python API of 0.1.0."""

import asyncio
import sys
from collections.abc import Mapping
from types import ModuleType
from typing import Any, cast

from srpnode.compat import OLD_COUNTERS, OLD_PEER_KEYS, add_aliases
from srpnode.peer.errors import NoPeersError
from srpnode.peer.options import NO_PEERS, Options, complete

OLD_CLIENT_COUNTERS = {**OLD_COUNTERS, "drop_attempt_budget": "drop_probe_budget"}


def add_old_counters(counters: Mapping[str, int]) -> dict[str, int]:
    return add_aliases(counters, OLD_CLIENT_COUNTERS)


def add_old_peer_keys(rows: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [add_aliases(row, OLD_PEER_KEYS) for row in rows]


def read_options(options: Options | None, keywords: Mapping[str, Any]) -> Options:
    """Completes the arguments of Network(), which are a dictionary or keywords."""
    merged = complete(cast(Options, {**(options or {}), **keywords}))
    if options is None and not merged["peers"] and not merged["lan"]:
        raise NoPeersError(NO_PEERS)
    return merged


def has_event_loop() -> bool:
    """A Network may be constructed before asyncio.run(), and is then started later."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


class _NetworkModule(ModuleType):
    def __call__(self, **options: Any) -> Any:
        return self.network(**options)


def make_callable(module: str) -> None:
    """`from srpnode.peer import network` was the function in 0.1.0, and is now its module."""
    sys.modules[module].__class__ = _NetworkModule
