"""Gives each history an identity, so that a server can tell its own from an empty or another one.

A store has a list of identities: its own, then those of the histories that were imported into it.
An export carries that list. The node remembers the identities of the stores in which it has had
events (daemon/state/histories.py), and raises a condition while the store lacks one of them.
"""

import os
from collections.abc import Sequence

from srpnode.history.engine import Engine

UNNAMED = "0" * 32  # stands for every history of 0.4.0 or earlier
RELEASED = "0" * 12  # starts the identity that such a history gets later


def is_released(identity: str) -> bool:
    """Whether a history began in 0.4.0 or earlier, so that it can have exports without identity."""
    return identity.startswith(RELEASED)


def named(identities: Sequence[str]) -> list[str]:
    return [each for each in identities if each != UNNAMED]


def own(identities: Sequence[str]) -> str:
    return next((each for each in identities if each != UNNAMED), UNNAMED)


def continues(newer: Sequence[str], older: Sequence[str]) -> bool:
    """Whether a store or an export is a later state of another, or has imported it."""
    return own(older) in (newer or [UNNAMED])


async def has_rooms(engine: Engine) -> bool:
    """Whether a store has been written to, even if its records have expired since."""
    for cluster, size in (await engine.usage()).items():
        if size:
            return True
        async for _ in engine.rooms(cluster):
            return True
    return False


async def establish(engine: Engine) -> list[str]:
    """Gives a store its identity unless it has one. Returns its list. Raises EngineError."""
    identities = await engine.identities()
    if own(identities) == UNNAMED:
        new = os.urandom(16).hex()
        if identities or await has_rooms(engine):
            identities = [RELEASED + new[len(RELEASED) :], UNNAMED]
        else:
            identities = [new]
    await engine.add_identities(identities)  # in NATS, also to the streams of a new application
    return await engine.identities()
