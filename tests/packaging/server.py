"""Installs the packages on a booted machine, and looks at the server as its operator would."""

import contextlib
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

from tests.packaging.machine import IMAGES, ROOT, Machine
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.wire import reference

CONF = "/etc/srpnode.toml"
# This is the line that the manual gave up to 0.13.0, which machines still have.
SOURCE = "deb [signed-by=/etc/apt/keyrings/srpnode.asc] http://127.0.0.1:8000 ./"
UNITS = ["srpnode", "srpnode-web", "srpnode-http"]
HISTORY = '[[application]]\nname = "kept"\nhistory = "1d"\n'
LOGGED = "--cluster=kept", "--subcluster=a-secret-of-enough-length", "--via=http://127.0.0.1:3516"
# Without these limits, a busy machine still answers every ping.
UNLIMITED = "[limits]\nunvalidated_per_second = 0\n"
NAP_S = 0.5  # each look starts a process


def package(name: str = "srpnode") -> Path:
    """The package for this machine."""
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    return next(ROOT.glob(f"dist/{name}_*_{architecture}.deb"), ROOT / "dist/none")


def missing() -> str:
    """What a machine cannot be booted without, "" when all is here."""
    required = {
        "booting a machine needs root": needs.is_privileged(),
        "systemd-nspawn is not installed": shutil.which("systemd-nspawn") is not None,
        "there are no images: make machines": IMAGES.exists(),
        "there is no package: make deb": package().exists(),
    }
    return next((reason for reason, here in required.items() if not here), "")


def publish(machine: Machine, repository: Path, *packages: Path) -> None:
    """Makes a repository of these packages, which the machine then knows."""
    subprocess.run(
        [ROOT / "packaging/build-repo", repository, *packages], check=True, timeout=DEADLINE_S
    )
    shutil.copy(repository / "srpnode.asc", machine.path("/etc/apt/keyrings/srpnode.asc"))
    machine.path("/etc/apt/sources.list.d/srpnode.list").write_text(SOURCE)
    apt(machine, "update")


def apt(machine: Machine, *words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    return machine.run("DEBIAN_FRONTEND=noninteractive", "apt-get", "-y", *words, check=check)


def install(machine, *packages):
    """Today's two packages unless others are given. Returns when all that they start serves."""
    packages = packages or (package(), package("srpnode-web"))
    for path in packages:
        shutil.copy(path, machine.path("/root"))
    apt(machine, "install", *(f"/root/{path.name}" for path in packages))
    process_ids(machine)


def configure(machine, text):
    """Writes a drop-in of the configuration."""
    machine.path(f"{CONF}.d/test.toml").write_text(text)


def forget_history(machine):
    """Stops the server, so that the next test on this machine finds no trace of a history."""
    systemctl(machine, "stop", "srpnode")
    files = "srpnode-http/* srpnode/histories.json srpnode/stamps.json srpnode/backup.json"
    machine.run("sh", "-ec", f"cd /var/lib; rm -f {files}")


def override(machine, unit, *lines):
    """Does what `systemctl edit` does."""
    folder = machine.path(f"/etc/systemd/system/{unit}.service.d")
    folder.mkdir(exist_ok=True)
    (folder / "override.conf").write_text("\n".join(["[Service]", *lines]))
    machine.run("systemctl", "daemon-reload")


def show(machine: Machine, name: str, unit: str = "srpnode") -> str:
    return machine.run("systemctl", "show", unit, "--property", name, "--value").stdout.strip()


def wait_active(machine: Machine, *, other_than: str = "") -> str:
    """Waits until the node serves. Returns its process ID."""

    def new_process():
        said = machine.run("systemctl", "show", "--property=ActiveState,MainPID", "srpnode").stdout
        pid = re.search(r"MainPID=(\d+)", said)[1]
        return "ActiveState=active" in said and pid not in ("0", other_than) and pid

    return eventually(new_process, "an active node", nap_s=0.1)


def entries(machine: Machine, kind) -> list[dict[str, str]]:
    """Entries of one kind in the journal, oldest first."""
    said = machine.run(
        "journalctl", "-o", "json", "--no-pager", f"MESSAGE_ID={kind.message_id}"
    ).stdout
    return [json.loads(line) for line in said.splitlines() if line.startswith("{")]


class Pinging:
    """Pings in the machine's network while something happens to the node."""

    def __init__(self, machine: Machine, seconds: float) -> None:
        words = machine.network(
            sys.executable, "-m", "tests.packaging.pinger", "3511", str(seconds), "200"
        )
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(words, cwd=ROOT, stdin=pipe, stdout=pipe, text=True)
        assert self._process.stdout.readline() == "pinging\n"

    def result(self) -> dict[str, float]:
        """Call it when the node serves again."""
        said, _ = self._process.communicate(timeout=DEADLINE_S)
        answered: dict[str, float] = json.loads(said)
        return answered


def exposure(machine: Machine, service: str) -> float:
    said = machine.run("systemd-analyze", "security", "--no-pager", service).stdout
    found = re.search(r"Overall exposure level for .*: ([0-9.]+)", said)
    assert found, said
    return float(found[1])


@contextlib.contextmanager
def reference_peers(machine, count, cluster="cluster"):
    """Unmodified reference peers in the machine's network, ready."""
    info = json.loads(machine.run("srpnode", "info", "--json").stdout)
    keys = ("name", "address", "port", "probePort", "peerId")
    nodes = [reference.Entry(*(entry[key] for key in keys)) for entry in info]
    command = machine.network(*reference.reference_command())
    with contextlib.closing(reference.ReferenceProcess(command)) as process:
        clients = [
            reference.Client(process, f"peer-{i}", f"127.50.0.{i + 1}", nodes, cluster=cluster)
            for i in range(count)
        ]
        for client in clients:
            client.ready()
        yield clients
        assert process.errors() == []


def check_introduction(machine):
    with reference_peers(machine, 2) as (one, other):
        for client in (one, other):
            client.join("subcluster")
        one.wait_join(other)
        other.wait_join(one)
    figures = json.loads(machine.run("srpnode", "status", "--json").stdout)
    assert sum(identity["counters"]["introductions"] for identity in figures["identities"]) >= 1


def gateway(machine: Machine) -> dict[str, object]:
    """What pages need to know of the gateway for browsers."""
    entry = json.loads(machine.run("srpnode", "info", "--json").stdout)[0]
    told: dict[str, object] = entry["web"]
    return told


def status_of(machine):
    return json.loads(machine.run("srpnode", "status", "--json").stdout)


def conditions_of(machine):
    return {item["name"]: item["text"] for item in status_of(machine)["conditions"]}


def process_ids(machine):
    """Of node, gateway and HTTP service, once systemd has done its jobs. 0: not running."""
    eventually(
        lambda: "srpnode" not in machine.run("systemctl", "list-jobs").stdout, "no jobs", nap_s=0.2
    )
    said = machine.run("systemctl", "show", "--property=MainPID", "--value", *UNITS).stdout
    return [*map(int, said.split())]


def systemctl(machine, *words):
    machine.run("systemctl", *words)
    return process_ids(machine)


def started_at_boot(machine):
    def wanted_by(unit):
        names = machine.run("systemctl", "show", "--property=Wants", "--value", unit).stdout.split()
        return {name for name in UNITS if f"{name}.service" in names}

    first = wanted_by("multi-user.target")
    return first.union(*map(wanted_by, first))


def journal_of(machine):
    return machine.run("journalctl", "-u", "srpnode", "--no-pager", "--output=cat").stdout


def stored_packets(machine):
    """Those of the archive, which opens a moment after the start."""

    def read_archive():
        archive = json.loads(machine.run("srpnode", "status", "--json").stdout)["archive"]
        return archive["is_open"] and not archive["is_importing"] and archive

    return eventually(read_archive, "the open archive", nap_s=0.2)["packets"]


def publish_event(machine, text):
    where = ["--cluster=stored", "--subcluster=a-secret-of-enough-length", "--via=127.0.0.1"]
    machine.run("srpnode", "publish", "news", text, *where)


def wait_logged(machine, text):
    eventually(lambda: text in journal_of(machine), f"{text!r} in the journal", nap_s=NAP_S)


def wait_verdict(machine, text):
    """Waits until `systemctl status` shows this text."""
    eventually(lambda: text in show(machine, "StatusText"), f"the verdict {text!r}", nap_s=NAP_S)


def left_behind(machine):
    """The files and folders of srpnode, after a purge."""
    places = "/etc", "/var/lib", "/run", "/usr/bin", "/usr/libexec"
    own = r".*/srpnode\(-web\|-http\|-retry\)?\(\..*\)?"
    search = "-path", "/run/systemd", "-prune", "-o", "-regex", own, "-print"
    found = machine.run("find", *places, *search).stdout.split()
    return [path for path in found if not path.startswith(("/etc/apt/", "/var/lib/systemd/"))]
