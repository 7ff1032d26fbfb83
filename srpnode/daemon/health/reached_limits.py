"""Notices when a limit that an honest application can reach has cost a user something."""

import math
from dataclasses import dataclass

from srpnode.config.load import all_keys
from srpnode.config.schema import Config
from srpnode.daemon.health import conntrack
from srpnode.daemon.health.history import Found
from srpnode.daemon.status import Facts

HOLD_S = 300  # a limit stays reported so long after it was last reached
# Clients ask again for what these limits refuse, so a burst costs them nothing: a photo, or the
# return of all clients after an outage. Only an overload that lasts defeats their retries too.
RETRIED = (
    "drop_rate_unvalidated",
    "drop_deferred_full",
    "drop_deferred_peer",
    "drop_sync_jobs",
    "drop_address_bandwidth",
    "members_postponed",
)
REFUSED = "drop_archive_busy"  # is retried too, but has no setting
LASTING_S = 120  # longer than the keep-alive of any client
PAUSE_S = 45  # ends an overload; the default keep-alive and the time between two looks are shorter

# counter: what to raise
SETTINGS = {
    "drop_peers_full": "limits.peers",
    "drop_peers_address": "limits.peers_per_address",
    "drop_peers_prefix": "limits.peers_per_prefix",
    "cluster_table_full": "limits.peers",
    "member_table_full": "limits.peers",
    "cache_dropped": "cache.max_bytes",
    "members_postponed": "limits.introductions_per_minute",
    "drop_rate_endpoint": (
        "limits.replicated_per_minute, limits.introducer_per_minute or limits.control_per_minute"
    ),
    "drop_rate_unvalidated": "limits.unvalidated_per_second",
    "drop_deferred_full": "limits.deferred_joins",
    "drop_deferred_peer": "limits.deferred_joins_per_peer",
    "drop_sync_jobs": "limits.sync_jobs",
    "drop_queue_full": "limits.queue_datagrams",
    "drop_bandwidth": "limits.bandwidth_out_bytes_per_second",
    "drop_address_bandwidth": "limits.address_out_bytes_per_second",
    "streams_dropped": "limits.address_out_bytes_per_second",
    "drop_subject_peers": "issuer.peers_per_subject",
    "drop_file_quota": "the files' share of limits.volume_bytes_per_month",
    "drop_address_limit": "http.connections_per_address",
    "drop_connection_limit": "http.connections",
    "drop_sessions": "web.sessions",
    "drop_address": "web.sessions_per_address",
    "drop_prefix": "web.sessions_per_prefix",
    "drop_tcp_limit": "web.sessions, web.sessions_per_address or web.sessions_per_prefix",
    "drop_rate": "web.connections_per_minute",
    "drop_bandwidth of the gateway": "web.bytes_per_second",
    "drop_memory": "http.memory_bytes",
    "drop_memory_limit": "http.memory_bytes",
    "drop_session_memory": "web.memory_bytes",
    "drop_application_peers": "application.peers",
    "drop_application_bandwidth": "application.bytes_per_second",
}
FIXED_AT_START = {
    name for name, _, entry in all_keys(Config()) if entry.known and entry.known.restart
}
RESTART_REMEDY = "raise that setting and restart, unless the traffic is unwanted"
MEMORY_REMEDY = "raise that setting if the machine has free memory, and restart"
# Where merely raising the setting can miss the cause, or do harm.
REMEDIES = {
    "cache_dropped": (
        "events came faster than the archive could save them; unless the traffic is unwanted, "
        "use a faster disk, or raise that setting and restart"
    ),
    "drop_address_limit": "add any proxy to http.trusted_proxies; otherwise raise that setting",
    "drop_rate_endpoint": (
        "unless the traffic is unwanted, raise replicated_per_minute for publishes, joins and "
        "queries, introducer_per_minute if a [[peer]] sends them, or control_per_minute for "
        "relayed streams"
    ),
    "drop_bandwidth": (
        "keep that setting if it protects a slow line, because the heaviest users lose first; "
        "otherwise raise it, or limits.volume_bytes_per_month if that is exhausted"
    ),
    "drop_memory": MEMORY_REMEDY,
    "drop_memory_limit": MEMORY_REMEDY,
    "drop_session_memory": MEMORY_REMEDY,
}
REFUSALS = "the archive refuses requests, so programs catch up late"
REFUSALS_REMEDY = (
    "unless the traffic is unwanted, give the server more CPU time or a faster disk, "
    "or move an application to another server"
)
IN_GATEWAY = {
    "drop_bandwidth": "drop_bandwidth_out",
    "drop_application_bandwidth": "drop_application",
    "drop_session_memory": "drop_memory",
    "drop_sessions": "drop_sessions",
    "drop_address": "drop_address",
    "drop_prefix": "drop_prefix",
    "drop_tcp_limit": "drop_tcp_limit",
    "drop_rate": "drop_rate",
    "drop_bandwidth of the gateway": "drop_bandwidth",
}


@dataclass
class Growth:
    """What one counter has done. The times are uptimes."""

    total: int = 0
    began_s: float = -math.inf  # it has grown since then without a pause
    grown_s: float = -math.inf
    reported_until_s: float = -math.inf


def _count_refusals(status: Facts) -> int:
    """The cores refuse some requests, and the archive's reader drops others."""
    archive = status.get("archive")
    dropped = archive["counters"].get("dropped_questions", 0) if archive else 0
    return dropped + sum(item["counters"].get(REFUSED, 0) for item in status["identities"])


class Ceilings:
    """Remembers when each counter last grew."""

    def __init__(self) -> None:
        self._growths: dict[str, Growth] = {}
        self._overflows = conntrack.Overflows()

    def observe(self, status: Facts) -> Found:
        """A condition for each limit that was reached lately."""
        for counter, setting in SETTINGS.items():
            total = sum(item["counters"].get(counter, 0) for item in status["identities"])
            if web := status["web"]:
                total += web["counters"].get(IN_GATEWAY.get(counter, ""), 0)
            if http := status["http"]:
                total += http["counters"].get(counter, 0)
            if self._note(counter, total, status["uptime"]):
                text = f"{setting} was reached ({counter})"
                if counter in REMEDIES:
                    yield "limit_reached", text, REMEDIES[counter]
                elif FIXED_AT_START.intersection(setting.split()):
                    yield "limit_reached", text, RESTART_REMEDY
                else:
                    yield "limit_reached", text
        if self._note(REFUSED, _count_refusals(status), status["uptime"]):
            yield "limit_reached", f"{REFUSALS} ({REFUSED})", REFUSALS_REMEDY
        overflows = self._overflows.count(status["uptime"])
        if self._note(conntrack.SETTING, overflows, status["uptime"]):
            effect = "the kernel drops new flows of all programs; see `srpnode doctor`"
            yield "limit_reached", f"{conntrack.SETTING} was reached ({effect})"

    def _note(self, counter: str, total: int, now_s: float) -> bool:
        """Remembers the total. Returns whether the limit should be reported now."""
        growth = self._growths.setdefault(counter, Growth())
        if total > growth.total:
            if now_s - growth.grown_s > PAUSE_S:
                growth.began_s = now_s
            growth.grown_s = now_s
            is_retried = counter in RETRIED or counter == REFUSED
            if not is_retried or now_s - growth.began_s >= LASTING_S:
                growth.reported_until_s = now_s + HOLD_S
        growth.total = total
        return now_s < growth.reported_until_s
