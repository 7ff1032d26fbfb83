"""Deprecated names that all layers share: import paths and counters of earlier releases."""

import sys
from collections.abc import Callable, Mapping
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

# The modules that earlier releases had directly in srpnode.peer, by their package.
_REGROUPED = {
    "wire": "packing authorship reassembly history",
    "transport": "core bootstrap find probe nat64 connectivity fallback tunnel lan",
    "delivery": "failures",
    "delivery.publishing": "outbox publisher",
    "delivery.sessions": "handshake session channel roster courier",
    "delivery.state": "state known",
    "listening": "backlog callback iterator jobs listeners vacancies",
}
MOVED_MODULES = {
    **{
        f"srpnode.peer.{name}": f"srpnode.peer.{package}.{name}"
        for package, names in _REGROUPED.items()
        for name in names.split()
    },
    "srpnode.cli.gateway": "srpnode.cli.supervisor",
    "srpnode.cli.netcheck": "srpnode.peer.transport.netcheck",
    "srpnode.cli.rendezvous": "srpnode.transfer.rendezvous",
    "srpnode.cli.staging": "srpnode.transfer.staging",
    "srpnode.cli.ticket": "srpnode.transfer.ticket",
    "srpnode.cli.transfer": "srpnode.transfer.protocol",
    "srpnode.crypto": "srpnode.peer.crypto",
    "srpnode.events": "srpnode.peer.events",
    "srpnode.find": "srpnode.peer.transport.find",
    "srpnode.subcluster": "srpnode.peer.subcluster",
    "srpnode.web": "srpnode.gateway",
    "srpnode.web.gateway": "srpnode.gateway.gateway",
    "srpnode.web.nodes": "srpnode.gateway.nodes",
    "srpnode.web.service": "srpnode.gateway.service",
}

# Maps an old name to its successor, or to None if the event no longer occurs.
Aliases = Mapping[str, str | None]

# Counters of the core as 0.1.0 named them.
OLD_COUNTERS: Aliases = {
    "aliases": None,
    "cache_bucket_full": "cache_refused",
    "carried": "crossings",
    "carries_refused": "crossings_refused",
    "events_lost": None,
    "gate_evicted": "dedup_evicted",
    "joins_deferred": "deferred",
    "openers": "ports_opened",
    "proofs": "validations",
    "unproven_cuts": "admission_cuts",
    "unpublished_lost": None,
    "drop_app_full": "drop_events_full",
    "drop_attempt_budget": None,  # only clients counted it: see peer/compat.py
    "drop_budget": "drop_reply_budget",
    "drop_name_unproven": "drop_name_unvalidated",
    "drop_opened_share": None,
    "drop_peer_bandwidth": "drop_address_bandwidth",
    "drop_rate_address": None,
    "drop_rate_prefix": None,
    "drop_rate_unproven": "drop_rate_unvalidated",
    "drop_relay_budget": "drop_probe_budget",
    "drop_stranger_share": "drop_foreign_share",
    "drop_unproven": "drop_unvalidated",
}
OLD_PEER_KEYS: Aliases = {"proven": "validated"}


def read_aliases(values: Mapping[str, Any], aliases: Aliases) -> dict[str, Any]:
    """Returns the value of each old name."""
    return {old: values.get(new, 0) if new else 0 for old, new in aliases.items()}


def add_aliases(values: Mapping[str, Any], aliases: Aliases) -> dict[str, Any]:
    """Returns the values under both their current and their old names."""
    return {**values, **read_aliases(values, aliases)}


def forward_classes(old: str, new: str) -> Callable[[str], Any]:
    """Returns a __getattr__ for the module `old`, whose classes have moved to `new`."""

    def find(name: str) -> Any:
        if name[:1].isupper() and hasattr(module := import_module(new), name):
            return getattr(module, name)
        raise AttributeError(f"module {old!r} has no attribute {name!r}")

    return find


class MovedModules:
    """An import hook that resolves each path in MOVED_MODULES to the current module object."""

    def find_spec(self, name: str, path: object, target: object = None) -> ModuleSpec | None:
        # Deriving from importlib.abc.Loader would slow the start of every command.
        return ModuleSpec(name, self) if name in MOVED_MODULES else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(MOVED_MODULES[module.__name__])
