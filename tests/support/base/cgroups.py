"""Control groups that limit the memory, the disk or the CPU time of some processes. Needs root."""

import re
import subprocess
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
CPU_PERIOD_US = 100_000
CPU_WEIGHT = 20  # times that of another process, so that the group does get its share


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


def limit_cpu(name: str, cores: float) -> Path:
    """Creates a control group with this share of a core, or changes the share."""
    quota_us = round(cores * CPU_PERIOD_US)
    membership = re.search(r":cpu(?:,cpuacct)?:/(.*)", Path("/proc/self/cgroup").read_text())
    settings: dict[str, object]
    if membership:
        group = CGROUPS / "cpu" / membership[1] / name
        settings = {"cpu.cfs_quota_us": quota_us, "cpu.shares": 1024 * CPU_WEIGHT}
    else:
        group = CGROUPS / name
        settings = {"cpu.max": f"{quota_us} {CPU_PERIOD_US}", "cpu.weight": 100 * CPU_WEIGHT}
    group.mkdir(exist_ok=True)
    for file, value in settings.items():
        (group / file).write_text(str(value))
    return group


def enter_groups(*groups: Path) -> list[str]:
    """The words to put before a command that is to run in these control groups."""
    enter = "".join(f"echo $$ >{group}/cgroup.procs; " for group in groups)
    return ["sh", "-c", f'{enter} exec "$@"', "sh"]


def remove_group(group: Path) -> None:
    subprocess.run(["find", group, "-depth", "-type", "d", "-delete"], capture_output=True)
