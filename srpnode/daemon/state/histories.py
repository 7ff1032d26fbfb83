"""Remembers which histories this server has had; history/identity.py describes their identities.

The node keeps this in its own state_dir, because the HTTP service's directory is what goes missing.
"""

import os
from collections.abc import Sequence
from typing import Any

from srpnode.daemon.shared.journal import Journal
from srpnode.daemon.state.state_files import StateFile

KNOWN_MAX = 16  # beyond these, the first and the newest stay
MISSING_REMEDY = "bring it back, import its export, or give it up with `srpnode history accept`"


class KnownHistories:
    """The stores in which the server has had events, unless the present store continues them."""

    def __init__(self, state_dir: str, log: Journal) -> None:
        self._file = StateFile(os.path.join(state_dir, "histories.json"), "histories", log)
        saved = self._file.read()
        entries = saved.items() if isinstance(saved, dict) else ()
        self.locations = {name: str(location) for name, location in entries}  # by identity

    @property
    def is_unsaved(self) -> bool:
        return self._file.failed

    def find_missing(self, identities: Sequence[str]) -> dict[str, str]:
        """The histories that a store with these identities lacks, and where they last were."""
        return {name: at for name, at in self.locations.items() if name not in identities}

    def observe(self, figures: dict[str, Any] | None) -> str:
        """Takes the history's status from the HTTP service. Returns the problem, if any."""
        if not figures or not figures["ready"] or not figures.get("location"):  # or a 0.4.0 service
            return ""
        identities = figures.get("identities", [])
        missing = self.find_missing(identities)
        own = identities[0] if identities else None
        has_events = any(usage["bytes"] for usage in figures["applications"].values())
        if own and (has_events or own in self.locations):
            known = [*missing.items(), (own, figures["location"])]
            del known[1 : -KNOWN_MAX + 1]
            self.locations = dict(known)
            self._file.write(self.locations)
        return describe(missing, figures["location"]) if missing else ""


def describe(missing: dict[str, str], location: str) -> str:
    """Names the present store and the places of the missing ones."""
    places = sorted({"there" if at == location else f"in {at}" for at in missing.values()})
    return f"{location} lacks the history that this server had {' and '.join(places)}"
