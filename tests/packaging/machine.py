"""Boots a Debian with systemd (systemd-nspawn) in its own network namespace. Needs root."""

import contextlib
import ctypes
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.support.base.cgroups import enter_groups, limit_memory, remove_group
from tests.support.base.parallel import CLONE_NEWNET
from tests.support.base.waiting import DEADLINE_S

ROOT = Path(__file__).parents[2]
IMAGES = ROOT / "build/machine"  # made by `make machines`


class MachineError(Exception):
    """The machine cannot be had here."""


def control_groups() -> list[str]:
    """Where systemd keeps its services. Two machines in one group would end each other's."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    return [at for _, at, kind, how, *_ in mounts if kind == "cgroup2" or "name=systemd" in how]


class Machine:
    """A release of Debian, booted when the constructor returns.

    Its network is loopback only, shared with whoever enters the namespace.
    """

    def __init__(self, release: str, *options: str, memory_bytes: int = 0) -> None:
        """`options` are those of systemd-nspawn. The commands of run() have no memory limit."""
        self.directory = Path(tempfile.mkdtemp(prefix=f"srpnode-{release}-"))
        self.namespace = self.directory.name.replace("_", "x")  # it is also the host name
        self._groups = [Path(mount, self.namespace) for mount in control_groups()]
        self._process: subprocess.Popen[bytes] | None = None
        self._options = options
        self.leader = 0
        try:
            # In memory: dpkg waits for the disk after each file, and so would its removal.
            self._run("mount", "-t", "tmpfs", "tmpfs", str(self.directory))
            self._run("tar", "-C", str(self.directory), "-xf", str(IMAGES / f"{release}.tar"))
            self._run("ip", "netns", "add", self.namespace)
            self._run("ip", "-n", self.namespace, "link", "set", "lo", "up")
            for group in self._groups:
                group.mkdir()
            if memory_bytes:
                self._groups.append(limit_memory(self.namespace, memory_bytes))
            self._boot(options)
        except BaseException:
            self.close()
            raise

    def _run(self, *words: str) -> None:
        done = subprocess.run(words, capture_output=True, text=True, timeout=DEADLINE_S)
        if done.returncode != 0:
            raise MachineError(f"{words[0]}: {done.stderr.strip()}")

    def _boot(self, options: tuple[str, ...]) -> None:
        log = (self.directory.parent / f"{self.directory.name}.log").open("wb")
        self._process = subprocess.Popen(
            [
                *enter_groups(*self._groups),
                "systemd-nspawn",
                "--quiet",
                f"--directory={self.directory}",
                "--boot",
                f"--network-namespace-path=/run/netns/{self.namespace}",
                f"--machine={self.namespace}",
                "--register=no",
                "--keep-unit",
                "--console=pipe",
                *options,
            ],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
        log.close()
        deadline = time.monotonic() + DEADLINE_S
        while time.monotonic() < deadline:
            if self._process.poll() is not None:
                said = Path(log.name).read_text(errors="replace")[-500:]
                raise MachineError(f"systemd-nspawn ended: {said}")
            children = (
                Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children")
                .read_text()
                .split()
            )
            if children:
                self.leader = int(children[0])
                state = self.run("systemctl", "is-system-running", check=False).stdout.strip()
                if state in ("running", "degraded"):
                    return
            time.sleep(0.2)
        raise AssertionError("the machine did not boot in time")

    def run(
        self, *words: str, check: bool = True, deadline_s: float = DEADLINE_S
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command inside, as root."""
        done = subprocess.run(
            [
                "nsenter",
                "--target",
                str(self.leader),
                "--all",
                "env",
                "-i",
                "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
                *words,
            ],
            capture_output=True,
            text=True,
            timeout=deadline_s,
        )
        if check and done.returncode != 0:
            journal = self.run("journalctl", "--no-pager", "--lines=30", check=False).stdout
            said = "\n".join((done.stdout, done.stderr, journal))
            raise AssertionError(f"{' '.join(words)}: exit {done.returncode}\n{said}")
        return done

    def cut_power_and_boot(self) -> None:
        """Kills all processes at once, and boots from the same files."""
        assert self._process is not None
        os.kill(self.leader, signal.SIGKILL)
        self._process.wait(DEADLINE_S)
        for mount in control_groups():
            remove_group(Path(mount, self.namespace))
            Path(mount, self.namespace).mkdir()
        self._boot(self._options)

    def pause(self, seconds: float) -> None:
        """Freezes every process, as a container's host does for a backup. The clocks go on."""
        (switch,) = (at / "cgroup.freeze" for at in self._groups if (at / "cgroup.freeze").exists())
        switch.write_text("1")
        try:
            time.sleep(seconds)
        finally:
            switch.write_text("0")

    def network(self, *words: str) -> list[str]:
        """The command line that runs a program of the host in the machine's network."""
        return ["nsenter", f"--net=/run/netns/{self.namespace}", *words]

    def make_socket(self, family: int, kind: int) -> socket.socket:
        """A socket in the machine's network. setns moves only the thread that calls it."""

        def enter_and_make() -> socket.socket:
            with open(f"/run/netns/{self.namespace}", "rb") as namespace:
                if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET):
                    raise OSError(ctypes.get_errno(), "setns")
            return socket.socket(family, kind)

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(enter_and_make).result()

    def path(self, inside: str) -> Path:
        """A file of the machine, seen from here."""
        return self.directory / inside.lstrip("/")

    def close(self) -> None:
        """Switches it off and removes all of it."""
        if self._process is not None and self._process.poll() is None:
            with contextlib.suppress(Exception):
                self.run("systemctl", "poweroff", "--force", "--force", check=False)
            try:
                self._process.wait(20)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.wait()
        subprocess.run(
            ["ip", "netns", "del", self.namespace], capture_output=True, timeout=DEADLINE_S
        )
        subprocess.run(["umount", "--lazy", self.directory], capture_output=True)
        shutil.rmtree(self.directory, ignore_errors=True)
        for group in self._groups:
            remove_group(group)
        with contextlib.suppress(OSError):
            os.unlink(f"{self.directory}.log")


def connect(machines: dict[str, Machine]) -> None:
    """Gives each machine its address in a common private network."""
    hub = next(iter(machines.values())).namespace
    lines = [f"ip -n {hub} link add hub up type bridge"]
    for index, (address, machine) in enumerate(machines.items()):
        own = machine.namespace
        lines += (
            f"ip -n {hub} link add port{index} up master hub type veth peer name lan netns {own}",
            f"ip -n {own} address add {address}/24 dev lan",
            f"ip -n {own} link set lan up",
        )
    subprocess.run(["sh", "-ec", "\n".join(lines)], check=True)
