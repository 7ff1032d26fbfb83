"""Turns the short IDs that `status` and `peers` show into whole ones, for a purge.

Anybody can choose an ID that begins like another. So history and the node's archive together must
know exactly one that fits. Otherwise these functions raise OperatorError.
"""

import re

from srpnode.config.applications import cluster_id
from srpnode.config.schema import Config
from srpnode.daemon.commands import control
from srpnode.errors import OperatorError
from srpnode.history.engine import Engine


def is_short(text: str) -> bool:
    return bool(re.fullmatch("[0-9a-f]{16,63}", text))


def is_whole(text: str) -> bool:
    return bool(re.fullmatch("[0-9a-f]{64}", text))


async def complete_cluster(engine: Engine | None, config: Config, digits: str) -> str:
    known = {cluster_id(each) for each in config.application}
    if engine:
        known |= {cluster.hex() for cluster in await engine.usage()}
    return _choose(config, digits, None, known)


async def complete_room(engine: Engine | None, config: Config, cluster: str, digits: str) -> str:
    known = set()
    if engine and bytes.fromhex(cluster) in await engine.usage():
        known = {room.id.hex() async for room in engine.rooms(bytes.fromhex(cluster))}
    return _choose(config, digits, cluster, known)


def _choose(config: Config, digits: str, cluster: str | None, known: set[str]) -> str:
    """cluster: that of the room, or None if the digits are those of a cluster"""
    kind = "room" if cluster else "cluster"
    found = {each for each in known if each.startswith(digits)}
    try:
        found.update(control.ask(config, "complete_id", digits=digits, cluster=cluster))
    except OperatorError as error:
        if not found:  # history can be purged while the node is stopped
            raise OperatorError(f"cannot look up the {kind} {digits}: {error}") from None
    if not found:
        raise OperatorError(f"no {kind} with events begins with {digits}; check the IDs")
    if len(found) > 1:
        problem = f"nothing was purged, because several {kind}s begin with {digits}; name one:"
        raise OperatorError("\n  ".join([problem, *sorted(found)]))
    return found.pop()
