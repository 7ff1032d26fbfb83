"""Puts the archive's report into the status."""

from srpnode.archive import report as reports
from srpnode.archive.report import Report
from srpnode.archive.settings import Settings
from srpnode.config.applications import OTHER, cluster_id
from srpnode.config.schema import Application, Config
from srpnode.daemon.status import ArchiveStatus, IdentityStatus, LargestRoom

TOO_SLOW = "its disk is stalled or too slow"


def explain_unsaved(report: Report) -> str:
    """Why the archive saves nothing. Empty while it works."""
    return report.failure or (TOO_SLOW if report.is_slow else "")


def describe(report: Report, settings: Settings, config: Config) -> ArchiveStatus:
    return {
        "is_open": report.is_open,
        "is_on_disk": config.cache.on_disk,
        "is_importing": report.is_importing,
        "is_import_paused": report.is_import_paused,
        "is_disk_tight": report.is_disk_tight,
        "failure": explain_unsaved(report),
        "bytes": report.used_bytes,
        "file_bytes": report.file_bytes,
        "max_bytes": report.limit_bytes,
        "packets": report.packets,
        "rooms": report.rooms,
        "retention_s": settings.keep_s(reports.OTHER),
        "reach_s": report.reach_s,
        "has_loss": report.has_loss,
        "eviction_age_s": report.eviction_age_s,
        "counters": dict(report.counters),
    }


def add_to(identity: IdentityStatus, report: Report, config: Config) -> None:
    """Each identity serves from the archive, so each shows its reach and its users."""
    identity["largest_room"] = _describe_largest_room(report, config.application)
    if identity["gauges"] and report.is_open:  # a stalled loop has no gauges
        identity["gauges"] |= {
            "cache_reach_s": report.reach_s,
            "cache_has_loss": int(report.has_loss),
            "cache_eviction_age_s": report.eviction_age_s,
        }
    clusters = {each.name: bytes.fromhex(cluster_id(each)) for each in config.application}
    for name, cluster in (clusters | {OTHER: reports.OTHER}).items():
        if usage := identity["applications"].get(name):
            usage["cache_packets"], usage["cache_bytes"] = report.usage.get(cluster, (0, 0))


def _describe_largest_room(report: Report, applications: list[Application]) -> LargestRoom | None:
    largest = report.largest_room
    if not largest:
        return None
    names = {cluster_id(each): each.name for each in applications}
    return {
        "application": names.get(largest.cluster.hex(), ""),
        "cluster": largest.cluster.hex(),
        "room": largest.room.hex(),
        "bytes": largest.bytes,
        "has_ttl": largest.has_ttl,
        "has_large_events": largest.has_large_events,
    }
