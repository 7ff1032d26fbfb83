"""Makes files cold, as after a reboot."""

import os
from contextlib import suppress
from pathlib import Path


def drop_cached(folder: Path) -> None:
    """Drops all files below a folder from the kernel's page cache."""
    for path in filter(Path.is_file, folder.rglob("*")):
        with suppress(FileNotFoundError), path.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
