"""Control groups that limit the memory or the disk of some processes. Needs root."""

import re
import subprocess
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")


def limit_memory(name: str, limit_bytes: int) -> Path:
    """Creates a control group whose processes have this much memory together, and no swap."""
    membership = re.search(r":memory:/(.*)", Path("/proc/self/cgroup").read_text())
    if membership:  # version 1 of cgroups
        group = CGROUPS / "memory" / membership[1] / name
        settings = {"memory.limit_in_bytes": limit_bytes, "memory.swappiness": 0}
    else:
        group = CGROUPS / name
        settings = {"memory.max": limit_bytes, "memory.swap.max": 0}
    group.mkdir(exist_ok=True)
    for file, value in settings.items():
        (group / file).write_text(str(value))
    return group


def limit_disk(name: str, device: str, operations_per_second: int) -> Path:
    """Creates a control group with so many reads, and as many writes, on a device MAJOR:MINOR."""
    rate = operations_per_second
    membership = re.search(r":blkio:/(.*)", Path("/proc/self/cgroup").read_text())
    if membership:
        group = CGROUPS / "blkio" / membership[1] / name
        settings = {f"blkio.throttle.{kind}_iops_device": rate for kind in ("read", "write")}
    else:
        group = CGROUPS / name
        settings = {"io.max": f"riops={rate} wiops={rate}"}
    group.mkdir(exist_ok=True)
    for file, value in settings.items():
        (group / file).write_text(f"{device} {value}")
    return group


def enter_groups(*groups: Path) -> list[str]:
    """The words to put before a command that is to run in these control groups."""
    enter = "".join(f"echo $$ >{group}/cgroup.procs; " for group in groups)
    return ["sh", "-c", f'{enter} exec "$@"', "sh"]


def remove_group(group: Path) -> None:
    subprocess.run(["find", group, "-depth", "-type", "d", "-delete"], capture_output=True)
