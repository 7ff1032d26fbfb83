"""The conditions of the cache: how far back it reaches."""

from srpnode.config.schema import Cache, Config
from srpnode.daemon.health.history import Found
from srpnode.daemon.status import Facts, LargestRoom
from srpnode.process.units import amount, duration

LOW_PART = 0.75  # of cache.retention
NOISY_PART = 0.25  # of the cache, for one room
SHOWN_DIGITS = 16  # of an ID; the whole IDs would let readers of the journal join the room
TTL_REMEDY = "give that room's events a ttl if they soon lose their value, as positions do; or "
EVICTION_REMEDY = "raise that setting if clients miss events; cache.max_bytes needs a restart"
SHORT_REMEDY = (
    "raise cache.max_bytes or application.cache_bytes if the machine has free memory, "
    "or else lower cache.retention; then restart, and the reach grows day by day"
)


def find_short_reach(status: Facts, config: Config) -> Found:
    """Expired packets give way without counting as evictions, so no limit reports this."""
    wanted_s = config.cache.retention if config.cache.ttl >= Cache().ttl else 0
    gauges = [item["gauges"] for item in status["identities"]]
    gauges = [each for each in gauges if not each.get("cache_has_loss")]  # no size would help
    reach_s = min((each.get("cache_reach_s", wanted_s) for each in gauges), default=wanted_s)
    if reach_s < LOW_PART * wanted_s:
        text = f"the cache reaches back only {duration(reach_s)} of {duration(wanted_s)}"
        text += ", so programs that stay away longer miss events"
        yield "cache_full", *_blame(status, text, SHORT_REMEDY)


def report_evictions(status: Facts, text: str) -> Found:
    """Completes the condition of a cache that evicts packets before their expiry."""
    ages_s = [item["gauges"].get("cache_eviction_age_s", 0) for item in status["identities"]]
    if age_s := min(filter(None, ages_s), default=0):  # a refill or a reservation reports none
        text += f", so packets are evicted after {duration(age_s)}"
    yield "cache_full", *_blame(status, text, EVICTION_REMEDY)


def describe_largest(status: Facts) -> str:
    """Names the room that takes most of the cache. Empty if the cache is."""
    largest = _find_largest(status)
    if not largest:
        return ""
    application = largest["application"] or f"cluster {largest['cluster'][:SHOWN_DIGITS]}"
    room = largest["room"][:SHOWN_DIGITS]
    return f"room {room} of {application} takes most ({amount(largest['bytes'], 'B')})"


def _find_largest(status: Facts) -> LargestRoom | None:
    rooms = filter(None, (item.get("largest_room") for item in status["identities"]))
    return max(rooms, key=lambda room: room["bytes"], default=None)


def _blame(status: Facts, text: str, remedy: str) -> tuple[str, str]:
    """Adds the largest room to a condition. A ttl suits many small events, but no photos."""
    largest = _find_largest(status)
    if not largest:
        return text, remedy
    cache_bytes = max(item["gauges"].get("cache_bytes", 0) for item in status["identities"])
    is_noisy = largest["bytes"] > NOISY_PART * cache_bytes
    if is_noisy and not largest["has_ttl"] and not largest["has_large_events"]:
        remedy = TTL_REMEDY + remedy
    return f"{text}; {describe_largest(status)}", remedy
