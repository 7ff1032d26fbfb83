"""Turns the configuration into the settings of the archive."""

from srpnode.archive.settings import Settings
from srpnode.config import applications
from srpnode.config.load import has_history
from srpnode.config.schema import Config
from srpnode.process import machine

RESERVE_BYTES = 16_000_000  # of the disk, for the other state files
HISTORY_RESERVE_BYTES = 320_000_000  # history warns below 256 MB


def choose(config: Config) -> Settings:
    """A start may find a smaller machine. Its default size then grows to hold the reservations."""
    named = {bytes.fromhex(applications.cluster_id(each)): each for each in config.application}
    retentions_s = {key: applications.cache_retention_s(each) for key, each in named.items()}
    return Settings(
        max_bytes=max(machine.archive_bytes(config), applications.archive_bytes_needed(config)),
        ttl_s=config.cache.ttl,
        retention_s=config.cache.retention,
        own_retention_s={key: seconds for key, seconds in retentions_s.items() if seconds},
        own_bytes={key: each.cache_bytes for key, each in named.items() if each.cache_bytes},
        clusters=frozenset(named),
        is_size_held=config.cache.has_mistyped_size and config.cache.on_disk,
    )


def choose_reserve_bytes(config: Config) -> int:
    """The space that the archive leaves free on its disk."""
    return HISTORY_RESERVE_BYTES if has_history(config) else RESERVE_BYTES


def find_excess(config: Config) -> str:
    """Why the reservations do not fit this machine's archive. Empty if they do."""
    return applications.explain_excess(config, machine.archive_bytes(config))
