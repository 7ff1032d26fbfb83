"""The conditions of the archive: whether it saves, and how far back it reaches."""

from srpnode.config.schema import Cache, Config
from srpnode.daemon.health.history import Found
from srpnode.daemon.status import ArchiveStatus, Facts, LargestRoom
from srpnode.process.units import amount, duration

LOW_PART = 0.75  # of the retention
NOISY_PART = 0.25  # of the archive, for one room
SHOWN_DIGITS = 16  # of an ID; the whole IDs would let readers of the journal join the room
TTL_REMEDY = "give that room's events a ttl if they soon lose their value, as positions do; or "
DISK_REMEDY = (
    "raise cache.disk_bytes or application.cache_bytes and reload, and the reach grows day by day; "
    "or lower cache.retention and restart"
)
MEMORY_REMEDY = (
    "remove cache.on_disk = false, raise cache.max_bytes or application.cache_bytes if the "
    "machine has free memory, or lower cache.retention; then restart"
)
TIGHT_REMEDY = "make room on the disk, and the reach grows day by day"
WAITING_REMEDY = (
    "wait: the archive has space, so the reach grows day by day, unless application.cache_bytes "
    "limits it"
)
UNSAVED_REMEDY = "check the space and owner of that disk; if it is slow, use a faster one"
PAUSED_REMEDY = "make room on that disk, or raise cache.disk_bytes and reload"
WITHHOLDING = (
    "events still flow, but senders get no confirmation from this server, and keep waiting"
)


def conditions(status: Facts, config: Config) -> Found:
    archive = status["archive"]
    place = config.state_dir if archive["is_on_disk"] else "memory"
    if failure := archive["failure"]:
        yield "cache_unsaved", f"the archive is not saved in {place} ({failure}): {WITHHOLDING}"
    if archive["is_disk_tight"]:
        text = f"the disk of {place} is nearly full, so new events displace the oldest ones"
        yield "disk_full", text
    if archive["is_import_paused"]:
        text = f"the archive lacks the space to import the .cache files in {place}"
        yield "archive_importing", f"{text}, so they stay, and their events wait", PAUSED_REMEDY
    elif archive["is_importing"]:
        yield "archive_importing", f"the archive is still importing older files in {place}"
    yield from find_short_reach(status)


def find_short_reach(status: Facts) -> Found:
    """A full archive is normal, as long as it covers most of the retention, and six hours."""
    archive = status["archive"]
    wanted_s = archive["retention_s"]
    enough_s = max(LOW_PART * wanted_s, min(wanted_s, Cache().ttl))
    if 0 < archive["eviction_age_s"] < enough_s:
        text = f"the archive is full, and evicts events after {duration(archive['eviction_age_s'])}"
    elif archive["is_open"] and not archive["has_loss"] and archive["reach_s"] < enough_s:
        text = f"the archive reaches back only {duration(archive['reach_s'])}"
    else:
        return
    text += f" of {duration(wanted_s)}, so programs that stay away longer miss events"
    remedy = _choose_remedy(archive)
    if largest := _find_largest(status):
        text += f"; {describe_largest(status)}"
        is_noisy = largest["bytes"] > NOISY_PART * archive["bytes"]
        if is_noisy and not largest["has_ttl"] and not largest["has_large_events"]:
            remedy = TTL_REMEDY + remedy  # it suits many small events, but no photos
    yield "cache_full", text, remedy


def _choose_remedy(archive: ArchiveStatus) -> str:
    if not archive["is_on_disk"]:
        return MEMORY_REMEDY
    if archive["is_disk_tight"]:
        return TIGHT_REMEDY
    has_space = archive["bytes"] < archive["max_bytes"] // 2 and not archive["eviction_age_s"]
    return WAITING_REMEDY if has_space else DISK_REMEDY


def describe_largest(status: Facts) -> str:
    """Names the room that takes most of the archive. Empty if the archive is."""
    largest = _find_largest(status)
    if not largest:
        return ""
    application = largest["application"] or f"cluster {largest['cluster'][:SHOWN_DIGITS]}"
    room = largest["room"][:SHOWN_DIGITS]
    return f"room {room} of {application} takes most ({amount(largest['bytes'], 'B')})"


def _find_largest(status: Facts) -> LargestRoom | None:
    """All identities name the same room."""
    return next((each["largest_room"] for each in status["identities"]), None)
