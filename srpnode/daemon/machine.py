"""How much memory and disk space the machine leaves to this process."""

import contextlib
import os
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
# The limit in version 2 of cgroups, and in a container on version 1.
LIMIT_FILES = ("memory.max", "memory/memory.limit_in_bytes")


def memory_bytes() -> int:
    """The physical memory, or the lowest limit of this process's cgroup and its ancestors."""
    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    own = Path()
    with contextlib.suppress(OSError):
        own = Path(Path("/proc/self/cgroup").read_text().partition("0::/")[2].strip())
    for group in (own, *own.parents):
        for name in LIMIT_FILES:
            with contextlib.suppress(OSError, ValueError):  # "max" means no limit
                limits.append(int((CGROUPS / group / name).read_text()))
    return min(limits)


def is_full(directory: str) -> bool:
    """Whether an unprivileged process lacks the space or the inode for a new file there."""
    try:
        disk = os.statvfs(directory)
    except OSError:
        return False
    return bool((disk.f_blocks and not disk.f_bavail) or (disk.f_files and not disk.f_favail))
