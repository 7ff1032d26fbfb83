"""The conditions of the cache: whether it is on the disk, and how far back it reaches."""

from collections.abc import Sequence

from srpnode.config.schema import Config
from srpnode.daemon.health.history import Found

UNSAVED_REMEDY = "make room on that disk, and check its owner; or set cache.on_disk = false"


def conditions(config: Config, problems: Sequence[str]) -> Found:
    """`problems` say why the cache's files cannot be written."""
    for problem in problems:
        text = f"the cache cannot be saved in {config.state_dir} ({problem})"
        yield "cache_unsaved", f"{text}, so a restart loses events"
