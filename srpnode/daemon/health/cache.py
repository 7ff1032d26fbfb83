"""The conditions of the cache: how far back it reaches, and whether it is on the disk."""

from collections.abc import Sequence

from srpnode.config.schema import Cache, Config
from srpnode.daemon.health.history import Found
from srpnode.daemon.status import Facts
from srpnode.process.units import duration

LOW_PART = 0.75  # of cache.retention
SHORT_REMEDY = (
    "raise cache.max_bytes or application.cache_bytes if the machine has free memory, "
    "or else lower cache.retention; then restart, and the reach grows day by day"
)
UNSAVED_REMEDY = "check the space, speed and owner of that disk; or set cache.on_disk = false"


def find_short_reach(status: Facts, config: Config) -> Found:
    """Expired packets give way without counting as evictions, so no limit reports this."""
    wanted_s = config.cache.retention if config.cache.ttl >= Cache().ttl else 0
    gauges = (item["gauges"] for item in status["identities"])
    reach_s = min((each.get("cache_reach_s", wanted_s) for each in gauges), default=wanted_s)
    if reach_s < LOW_PART * wanted_s:
        text = f"the cache reaches back only {duration(reach_s)} of {duration(wanted_s)}"
        yield "cache_full", f"{text}, so programs that stay away longer miss events", SHORT_REMEDY


def find_unsaved(config: Config, problems: Sequence[str]) -> Found:
    """`problems` say why the cache's files may lack confirmed packets."""
    for problem in problems:
        text = f"the cache is not saved in {config.state_dir} ({problem})"
        yield "cache_unsaved", f"{text}, so a restart loses events"
