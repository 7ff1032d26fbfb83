"""A small server for a benchmark: a disk of its own, little memory, and few operations a second."""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.base.cgroups import enter_groups, limit_disk, limit_memory, remove_group

MEMORY_BYTES = 400_000_000  # for the node and its page cache, on a machine with 512 MB
SECTOR_BYTES = 512


@dataclass(frozen=True)
class LimitedDisk:
    folder: Path
    device: str  # as MAJOR:MINOR
    through: list[str]  # the words before a command that shall have the limits

    def read_totals(self) -> tuple[int, int, int]:
        """The reads, the writes and the bytes written so far."""
        figures = Path(f"/sys/dev/block/{self.device}/stat").read_text().split()
        return int(figures[0]), int(figures[4]), SECTOR_BYTES * int(figures[6])


def _run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@contextmanager
def make_disk(operations_per_second: int) -> Iterator[LimitedDisk]:
    """ext4 on a loop device, with so many reads and as many writes. 0: no limit. Needs root."""
    with tempfile.TemporaryDirectory(prefix="srpnode-") as name, ExitStack() as undo:
        image, folder = Path(name, "image"), Path(name, "disk")
        folder.mkdir()
        _run("mkfs.ext4", "-q", "-Elazy_itable_init=0,lazy_journal_init=0", image, "10G")
        _run("mount", "-o", "loop,noatime", image, folder)
        undo.callback(_run, "umount", folder)
        _run("losetup", "--direct-io=on", _run("findmnt", "-no", "SOURCE", folder))
        number = folder.stat().st_dev
        device = f"{os.major(number)}:{os.minor(number)}"
        groups = {limit_memory(Path(name).name, MEMORY_BYTES)}
        if operations_per_second:
            groups.add(limit_disk(Path(name).name, device, operations_per_second))
        for group in groups:
            undo.callback(remove_group, group)
        yield LimitedDisk(folder, device, enter_groups(*groups))
