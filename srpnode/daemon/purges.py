"""Keeps the cache from handing out events that history has removed."""

import time
from typing import Any

from srpnode.config.applications import cluster_id, retention_s
from srpnode.daemon import journal
from srpnode.daemon.identities import Identities
from srpnode.daemon.journal import Journal
from srpnode.daemon.units import amount
from srpnode.errors import OperatorError

SWEEP_MAX_S = 60  # as often as history expires
AGE_MAX_S = 2**32 - 1


class Purges:
    """Its methods raise OperatorError."""

    def __init__(self, identities: Identities, log: Journal) -> None:
        self._identities = identities
        self._log = log
        self._swept_s: dict[str, float] = {}  # by cluster

    def purge(self, request: dict[str, Any]) -> dict[str, int]:
        """The command by which `srpnode history purge` reports what it has removed."""
        try:
            cluster, size = bytes.fromhex(request["cluster"]), int(request["bytes"])
            room = bytes.fromhex(request["room"]) if request["room"] else None
            age_s = min(max(int(request["age_s"] or 0), 0), AGE_MAX_S)
        except (KeyError, TypeError, ValueError, OverflowError):
            raise OperatorError("purge needs cluster, room, age_s and bytes") from None
        where = f"room {room.hex()}" if room else f"cluster {cluster.hex()[:16]}"
        self._log.write(journal.REMOVED, f"purged {amount(size, 'B')} of the history of {where}")
        return {"packets": self._forget(cluster, room, age_s)}

    def expire(self) -> None:
        """Applies each retention that is shorter than the time in the cache."""
        config, now_s, swept_s = self._identities.config, time.monotonic(), {}
        for application in config.application:
            if 0 < (age_s := retention_s(application)) < config.cache.ttl:
                cluster = cluster_id(application)
                swept_s[cluster] = self._swept_s.get(cluster, 0)
                if now_s - swept_s[cluster] >= min(age_s / 10, SWEEP_MAX_S):
                    self._forget(bytes.fromhex(cluster), None, age_s)
                    swept_s[cluster] = now_s
        self._swept_s = swept_s

    def _forget(self, cluster: bytes, room: bytes | None, age_s: int) -> int:
        return max(worker.forget(cluster, room, age_s) for worker in self._identities.workers)
