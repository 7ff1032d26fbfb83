"""A real node on a file system of its own, whose power a test can cut."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

from tests.support.base.c_files import built
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.servers.status import read_archive

# The file system thaws and goes when the test closes the pipe, however the test ends.
MOUNT = 'mount -o loop "$0" "$1"; echo mounted; cat; fsfreeze --unfreeze "$1" 2>/dev/null'
EXT4 = "mkfs.ext4", "-q", "-b4096", "-m0", "-Elazy_itable_init=0,lazy_journal_init=0", "-d"
BTRFS = "mkfs.btrfs", "-q", "--rootdir"


class Machine:
    """A node whose state_dir is a file system, in a mount namespace of its own."""

    def __init__(self, node, mkfs=EXT4, megabytes=40):
        self.node = node
        self.state = node.directory / "state"
        self.image = node.directory / "disk"
        node.ask("info")  # makes the keys
        with self.image.open("wb") as image:
            image.truncate(megabytes << 20)
        subprocess.run([*mkfs, self.state, self.image], check=True, stdout=subprocess.DEVNULL)
        self._mount()
        self.folder.chmod(0o700)

    def _mount(self):
        command = ["unshare", "--mount", "sh", "-ec", MOUNT, self.image, self.state]
        self._holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self._holder.stdout.readline() == b"mounted\n"
        self.enter = ["nsenter", f"--mount=/proc/{self._holder.pid}/ns/mnt"]
        self.folder = Path(f"/proc/{self._holder.pid}/root{self.state}")
        assert self.folder.stat().st_dev != self.state.stat().st_dev

    def close(self):
        self._holder.communicate(timeout=DEADLINE_S)

    def run(self, *words):
        subprocess.run([*self.enter, *words, self.state], check=True, timeout=DEADLINE_S)

    def start(self, days_later=0):
        clock = {"LD_PRELOAD": str(built("skew.so")), "SKEW_S": str(days_later * 86_400)}
        self.node.start(through=self.enter, environment=clock if days_later else {})

    def cut_power(self):
        """Keeps only what has reached the device."""
        device = shutil.copy(self.image, self.image.with_name("device"))
        self.node.process.kill()
        self.close()
        self.node.end(signal.SIGKILL)
        os.rename(device, self.image)
        self._mount()

    def fill(self, name="filler"):
        subprocess.run(["cp", "/dev/zero", self.folder / name], stderr=subprocess.DEVNULL)

    def count_written_bytes(self):
        device = self.folder.stat().st_dev
        figures = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
        return 512 * int(figures.split()[6])

    def await_packets(self, count):
        eventually(lambda: read_archive(self.node)["packets"] == count, f"{count} packets")

    def read_conditions(self):
        return {each["name"]: each["text"] for each in self.node.query("status")["conditions"]}
