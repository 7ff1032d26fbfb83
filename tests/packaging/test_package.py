"""The Debian package on booted releases of Debian: the days of an operator, in this order.

Needs root, `make machines` and `make deb` (make test does both). Each test finds the machine as the
one before left it.
"""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from srpnode.daemon.shared import journal
from tests.compat import release
from tests.interop import reference
from tests.interop.waiting import DEADLINE_S, eventually
from tests.packaging import settings
from tests.packaging.machine import IMAGES, ROOT, Machine, MachineError

CONF = "/etc/srpnode.toml"
SOURCE = "deb [signed-by=/etc/apt/keyrings/srpnode.asc] http://127.0.0.1:8000 ./"
NEWER = "99.0"
UNITS = ["srpnode", "srpnode-web", "srpnode-http"]
READINESS = "import urllib.request as r; print(r.urlopen('http://127.0.0.1:9511/readyz').read())"
PUBLIC = "203.0.113.9"
REPOSITORY = "https://srpnode.example/apt"  # as the examples name it


def package(name: str = "srpnode") -> Path:
    """The package for this machine."""
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    return next(ROOT.glob(f"dist/{name}_*_{architecture}.deb"), ROOT / "dist/none")


def missing() -> str:
    """What a machine cannot be booted without, "" when all is here."""
    needs = {
        "booting a machine needs root": os.geteuid() == 0,
        "systemd-nspawn is not installed": shutil.which("systemd-nspawn") is not None,
        "there are no images: make machines": IMAGES.exists(),
        "there is no package: make deb": package().exists(),
    }
    return next((reason for reason, here in needs.items() if not here), "")


def one_release(name: str) -> object:
    """All tests of a release run in one process, in their order."""
    return pytest.param(name, marks=pytest.mark.xdist_group(name))


@pytest.fixture(scope="module", params=[one_release("bookworm"), one_release("trixie")])
def machine(request: pytest.FixtureRequest) -> Iterator[Machine]:
    if reason := missing():
        pytest.skip(reason)
    try:
        made = Machine(request.param)
    except MachineError as error:
        pytest.skip(f"no machine can be booted here: {error}")
    made.path("/etc/apt/sources.list").write_text("")  # apt would wait for Debian's servers
    yield made
    made.close()


@pytest.fixture(scope="module")
def repository(machine: Machine, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """An empty directory that a web server in the machine's network serves."""
    directory = tmp_path_factory.mktemp("apt") / "repository"
    command = machine.network(
        sys.executable, "-m", "http.server", "8000", "--directory", str(directory)
    )
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        yield directory
        server.kill()


def publish(machine: Machine, repository: Path, *packages: Path) -> None:
    """Makes a repository of these packages, which the machine then knows."""
    subprocess.run([ROOT / "packaging/build-repo", repository, *packages], check=True, timeout=60)
    shutil.copy(repository / "srpnode.asc", machine.path("/etc/apt/keyrings/srpnode.asc"))
    machine.path("/etc/apt/sources.list.d/srpnode.list").write_text(SOURCE)
    apt(machine, "update")


def apt(machine: Machine, *words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    return machine.run("DEBIAN_FRONTEND=noninteractive", "apt-get", "-y", *words, check=check)


def repacked(directory: Path, field: str, value: str, *, comment: str = "") -> Path:
    """The package with another value of a control field and a comment in its configuration."""
    tree, made = directory / "tree", directory / f"srpnode_{value}.deb"
    subprocess.run(["dpkg-deb", "-R", package(), tree], check=True, timeout=60)
    control = tree / "DEBIAN/control"
    control.write_text(
        re.sub(rf"^{field}: .*", f"{field}: {value}", control.read_text(), flags=re.M)
    )
    with (tree / CONF.lstrip("/")).open("a") as conf:
        conf.write(comment)
    command = ["dpkg-deb", "-Znone", "-b", tree, made]
    subprocess.run(command, check=True, timeout=60, capture_output=True)
    return made


def show(machine: Machine, name: str) -> str:
    return machine.run("systemctl", "show", "srpnode", "--property", name, "--value").stdout.strip()


def wait_active(machine: Machine, *, other_than: str = "") -> str:
    """Waits until the service is active; its process id."""
    deadline = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline:
        if show(machine, "ActiveState") == "active" and show(machine, "MainPID") not in (
            "0",
            other_than,
        ):
            return show(machine, "MainPID")
        time.sleep(0.1)
    raise AssertionError(
        machine.run("journalctl", "-u", "srpnode", "--no-pager", "-n", "40").stdout
    )


def entries(machine: Machine, kind: journal.Kind) -> list[dict[str, str]]:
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
        self._process = subprocess.Popen(words, cwd=ROOT, stdout=subprocess.PIPE, text=True)
        time.sleep(1.0)

    def result(self) -> dict[str, float]:
        said, _ = self._process.communicate(timeout=DEADLINE_S)
        answered: dict[str, float] = json.loads(said)
        return answered


def test_apt_installs_a_healthy_node(machine: Machine, repository: Path) -> None:
    publish(machine, repository, package(), package("srpnode-web"))
    apt(machine, "install", "srpnode")
    wait_active(machine)
    assert show(machine, "UnitFileState") == "enabled"
    assert machine.run("srpnode", "check").stdout.strip() == f"fine: {CONF}"
    ready = entries(machine, journal.READY)[-1]
    assert (ready["SRPNODE_EVENT"], ready["PRIORITY"], ready["SYSLOG_IDENTIFIER"]) == (
        "ready",
        "5",
        "srpnode",
    )
    told = {entry["SRPNODE_PEER"] for entry in entries(machine, journal.IDENTITY)}
    info = json.loads(machine.run("srpnode", "info", "--json").stdout)
    assert told == {entry["peerId"] for entry in info}
    assert [(entry["port"], entry["probePort"]) for entry in info] == [(3511, 3513), (3512, 3514)]
    assert "peers" in show(machine, "StatusText")
    # Two identities, each with two ports over IPv4 and IPv6.
    assert int(show(machine, "FDStore") or show(machine, "NFileDescriptorStore")) == 8


def test_the_autopkgtest_passes(machine: Machine) -> None:
    shutil.copytree(ROOT / "packaging/debian", machine.path("/root/source/debian"))
    machine.path("/root/source/debian/files").touch()  # it need not build the package
    here = "--ignore-restrictions=isolation-container"  # the runner does not know that it is in one
    machine.run("autopkgtest", "--no-built-binaries", here, "/root/source", "--", "null")


def test_files_belong_to_whom_they_should(machine: Machine) -> None:
    said = machine.run(
        "stat",
        "-c",
        "%a %U %G %n",
        "/var/lib/srpnode",
        "/var/lib/srpnode/a.key",
        "/run/srpnode/control.sock",
    )
    assert said.stdout.split("\n")[:3] == [
        "700 srpnode srpnode /var/lib/srpnode",
        "600 srpnode srpnode /var/lib/srpnode/a.key",
        "660 srpnode srpnode /run/srpnode/control.sock",
    ]
    machine.run("test", "-f", "/usr/share/man/man8/srpnode.8.gz")
    assert "draft" in machine.run("srpnode", "sim", "--help").stdout  # a shipped scenario
    assert "srpnode" in machine.run("cat", "/etc/ufw/applications.d/srpnode").stdout


def exposure(machine: Machine, service: str) -> float:
    said = machine.run("systemd-analyze", "security", "--no-pager", service).stdout
    found = re.search(r"Overall exposure level for .*: ([0-9.]+)", said)
    assert found, said
    return float(found[1])


def test_exposure(machine: Machine) -> None:
    assert exposure(machine, "srpnode") <= 1.2


def test_it_answers_from_outside(machine: Machine) -> None:
    result = Pinging(machine, 1.0).result()
    assert result["answered"] == result["sent"] > 0


def test_figures_are_served_in_the_sandbox(machine: Machine) -> None:
    program = (
        "import urllib.request as r;"
        'print(r.urlopen("http://127.0.0.1:9511/metrics", timeout=60).read().decode())'
    )
    done = subprocess.run(
        machine.network(sys.executable, "-c", program),
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
    )
    assert done.returncode == 0, done.stderr
    assert 'srpnode_packets_received_total{identity="a",type="ping"}' in done.stdout
    assert "process_resident_memory_bytes" in done.stdout  # although the unit hides /proc
    assert 'srpnode_handling_seconds_bucket{identity="b",le="+Inf"}' in done.stdout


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


def test_reference_peers_meet_through_it(machine: Machine) -> None:
    check_introduction(machine)


def test_the_example_unit_exposes_a_port(machine: Machine) -> None:
    unit = (ROOT / "packaging/debian/examples/srpnode-expose@.service").read_text()
    machine.path("/etc/systemd/system/srpnode-expose@.service").write_text(
        unit.replace("node.example.org", "127.0.0.1")
    )
    script = """systemctl start srpnode-expose@9; trap 'systemctl stop srpnode-expose@9' EXIT
        ticket=/var/lib/srpnode-expose-9/ticket
        timeout 60 sh -c "until test -s $ticket; do sleep 0.1; done"
        srpnode connect @$ticket 2>&1 || true"""
    assert "exposed port 9: Connection refused" in machine.run("sh", "-ec", script).stdout


def check_introduction(machine):
    with reference_peers(machine, 2) as (one, other):
        for client in (one, other):
            client.join("subcluster")
        one.wait_join(other)
        other.wait_join(one)
    figures = json.loads(machine.run("srpnode", "status", "--json").stdout)
    assert sum(identity["counters"]["introductions"] for identity in figures["identities"]) >= 1


def test_reload_takes_over_and_a_bad_edit_changes_nothing(machine: Machine) -> None:
    pid = show(machine, "MainPID")
    conf = machine.path(CONF)
    edited = conf.read_text().replace("#replicated_per_minute = 1024", "replicated_per_minute = 99")
    # Without this limit a busy machine answers the pings below, too.
    conf.write_text(re.sub(r"^#(un\w+_per_second) = .*", r"\1 = 0", edited, flags=re.M))
    machine.run("systemctl", "reload", "srpnode")
    assert "limits.replicated_per_minute" in entries(machine, journal.RELOADED)[-1]["MESSAGE"]
    good = conf.read_text()
    conf.write_text(good.replace("replicated_per_minute = 99", "replicated_per_minutes = 99"))
    assert machine.run("systemctl", "reload", "srpnode", check=False).returncode == 1
    said = machine.run("journalctl", "-u", "srpnode", "--no-pager", "-n", "5").stdout
    assert f"{CONF}:" in said
    assert "nearest known one is limits.replicated_per_minute" in said
    assert (show(machine, "ActiveState"), show(machine, "MainPID")) == ("active", pid)
    machine.run("systemctl", "restart", "srpnode", check=False)
    assert show(machine, "ActiveState") != "active"
    conf.write_text(good)
    machine.run("systemctl", "restart", "srpnode")
    wait_active(machine, other_than=pid)


def test_a_restart_loses_no_datagram(machine: Machine) -> None:
    pid = wait_active(machine)
    pinging = Pinging(machine, 4.0)
    machine.run("systemctl", "restart", "srpnode")
    assert wait_active(machine, other_than=pid)
    result = pinging.result()
    assert result["answered"] == result["sent"] >= 400, result


def test_a_crash_loses_no_datagram_that_was_still_in_the_socket(machine: Machine) -> None:
    pid = wait_active(machine)
    info = machine.run("srpnode", "info", "--json").stdout
    pinging = Pinging(machine, 4.0)
    machine.run("kill", "-KILL", pid)
    assert wait_active(machine, other_than=pid)
    result = pinging.result()
    assert result["answered"] >= result["sent"] - 2, (
        result
    )  # at most what was being handled at that moment
    assert machine.run("srpnode", "info", "--json").stdout == info


def test_the_watchdog_revives_a_node_that_stands_still(machine: Machine) -> None:
    pid = wait_active(machine)
    machine.run("kill", "-STOP", pid)
    wait_active(machine, other_than=pid)
    assert (
        "Watchdog timeout"
        in machine.run("journalctl", "-u", "srpnode", "--no-pager", "-n", "30").stdout
    )
    assert Pinging(machine, 0.5).result()["answered"] > 0


def test_a_changed_listen_address_needs_only_a_restart(machine):
    drop_in = machine.path(f"{CONF}.d/address.toml")
    drop_in.write_text('[[listen]]\naddress = "127.0.0.1"\n' * 2)
    machine.run("systemctl", "restart", "srpnode")
    assert "127.0.0.1:3511" in subprocess.check_output(machine.network("ss", "-uln"), text=True)
    drop_in.unlink()
    machine.run("systemctl", "restart", "srpnode")


def test_an_unreadable_drop_in_folder_fails_check_reload_and_start(machine):
    machine.path(f"{CONF}.d").chmod(0o750)
    try:
        assert "srpnode cannot read it" in machine.run("srpnode", "check", check=False).stderr
        assert machine.run("systemctl", "reload", "srpnode", check=False).returncode == 1
        assert "the last reload was refused" in machine.run("srpnode", "status").stdout
        machine.run("systemctl", "restart", "--no-block", "srpnode")
        eventually(
            lambda: (
                "sleep 4\n" in machine.run("systemctl", "status", "srpnode", check=False).stdout
            ),
            "a pause before the next start",
        )
    finally:
        machine.path(f"{CONF}.d").chmod(0o755)
    wait_active(machine)


def test_the_documented_overrides_allow_a_low_port_and_another_state_dir(machine):
    lines = re.findall(r"`([A-Z]\w+=\w+)`", (ROOT / "docs/server.md").read_text())
    override = machine.path("/etc/systemd/system/srpnode.service.d/override.conf")
    override.parent.mkdir(exist_ok=True)
    override.write_text("\n".join(["[Service]", *lines]).replace("DIRECTORY", "/srv/state"))
    drop_in = machine.path(f"{CONF}.d/low.toml")
    drop_in.write_text('state_dir = "/srv/state"\nlisten = [{port = 443}, {}]')
    machine.run("install", "-d", "-o", "srpnode", "/srv/state")
    restart = ("sh", "-ec", "systemctl daemon-reload; systemctl restart srpnode")
    try:
        machine.run(*restart)
        machine.run("srpnode", "ping", "-n", "1", "127.0.0.1:443")
    finally:
        override.unlink()
        drop_in.unlink()
        machine.run(*restart)


def test_info_without_privileges_asks_for_sudo(machine):
    nobody = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
    said = machine.run(*nobody, "srpnode", "info", check=False).stderr
    assert "use sudo" in said
    assert "move" not in said


def test_keys_restored_by_root_are_adopted(machine):
    info = machine.run("srpnode", "info").stdout
    machine.run(
        "sh", "-ec", "cd /var/lib/srpnode; cat a.key >/root/a.key; rm a.key; cp /root/a.key ."
    )
    machine.run("systemctl", "restart", "srpnode")
    assert machine.run("srpnode", "info").stdout == info


@pytest.mark.usefixtures("repository")
def test_the_manual_moves_a_node_to_a_fresh_installation(machine):
    guide = (ROOT / "docs/backup.md").read_text()  # tests/manual runs its steps for history
    archive, _, restore = re.findall(r"```sh\n(.*?)```", guide, re.S)
    restore = re.sub(r"srpnode history .*", "", restore)
    info, conf = machine.run("srpnode", "info").stdout, machine.path(CONF).read_text()
    machine.run("sh", "-ec", archive)
    apt(machine, "purge", "srpnode")
    apt(machine, "install", "srpnode")
    wait_active(machine)
    assert machine.run("srpnode", "info").stdout != info
    assert machine.run("sh", "-ec", restore).stdout == info
    assert machine.path(CONF).read_text() == conf


def test_stop_means_stop(machine: Machine) -> None:
    machine.run("systemctl", "stop", "srpnode")
    deadline = time.monotonic() + DEADLINE_S
    while "3511" in subprocess.check_output(machine.network("ss", "-uln"), text=True):
        assert time.monotonic() < deadline, (
            "systemd keeps the sockets"
        )  # it closes them a moment later
        time.sleep(0.1)
    assert machine.run("srpnode", "ping", "-n", "1", "127.0.0.1:3511", check=False).returncode == 1
    stops = entries(machine, journal.STOP)
    assert "SIGTERM" in stops[-1]["MESSAGE"]
    machine.run("systemctl", "start", "srpnode")
    wait_active(machine)


def test_pip_installs_a_peer_and_a_node_without_compiler(machine: Machine) -> None:
    """The wheel and the newest packages that it allows, in an environment without anything else."""
    shutil.copytree(ROOT / "build/wheelhouse", machine.path("/root/wheels"))
    assert machine.run("which", "cc", check=False).returncode == 1
    machine.run("python3", "-m", "venv", "--without-pip", "/root/env")
    (pip,) = machine.path("/root/wheels").glob("pip-*.whl")
    command = ["/root/env/bin/python", f"/root/wheels/{pip.name}/pip", "install", "--no-index"]
    machine.run(*command, "--no-compile", "--find-links=/root/wheels", "srpnode")

    where = ["--cluster=app", "--subcluster=room", "--via=127.0.0.1:3511", "--via=127.0.0.1:3512"]
    machine.run("/root/env/bin/srpnode", "publish", *where, "news", "from a wheel")
    said = machine.run("/root/env/bin/srpnode", "listen", *where, "-n", "1", "news").stdout
    assert json.loads(said.splitlines()[-1])["data"] == "from a wheel"

    send = "srpnode send /bin/bash --via 127.0.0.1 --timeout 30"
    receive = "/root/env/bin/srpnode receive $(head -n 1) --into /root/in"
    machine.run("bash", "-ec", f"{send} | {receive}; cmp /bin/bash /root/in/bash")
    (licence,) = machine.path("/root/env").glob("**/srpnode-*.dist-info/**/copyright")
    assert "ngtcp2 contributors" in licence.read_text()
    assert "Static-Built-Using: ngtcp2 (= 1." in machine.run("dpkg", "--status", "srpnode").stdout

    machine.run("ip", "address", "add", "192.0.2.9/32", "dev", "lo")
    machine.path("/root/other.toml").write_text(
        'state_dir = "/root/state"\n[control]\nsocket = "/root/socket"\n'
    )
    said = machine.run("/root/env/bin/srpnode", "info", "--json", "-c", "/root/other.toml").stdout
    machine.run("ip", "address", "del", "192.0.2.9/32", "dev", "lo")
    assert {entry["address"] for entry in json.loads(said)} == {"192.0.2.9"}

    pages = "from srpnode.service import files; files.FOLDERS = files.FOLDERS[:1]; "
    pages += "assert not files.Files().are_missing"
    machine.run("/root/env/bin/python", "-c", pages)
    assert len([*machine.path("/root/env").glob("**/service/web/examples/start.html")]) == 1

    machine.run(*command[:2], "uninstall", "--yes", "toml")
    done = machine.run("/root/env/bin/srpnode", "check", "--print", check=False)
    assert done.returncode == 1
    assert done.stderr == (
        "the Python package toml is missing: apt install python3-toml, or pip install toml\n"
    )


def gateway(machine: Machine) -> dict[str, object]:
    """What pages need to know of the gateway for browsers."""
    entry = json.loads(machine.run("srpnode", "info", "--json").stdout)[0]
    told: dict[str, object] = entry["web"]
    return told


def check_port_443_and_blocks(machine):
    script = """import socket
with socket.create_connection(("127.0.0.1", 443), 30, ("127.9.0.1", 0)) as tunnel:
    tunnel.sendall(bytes([0, 7]) + bytes(6) + b"+")
    print(tunnel.recv(2000))"""

    def is_greeted():
        return "label" in machine.run("python3", "-c", script, check=False).stdout

    drop_in = f"{CONF}.d/443.toml"
    machine.run("sh", "-c", f"printf '[web]\\ntcp_port = 443\\n' > {drop_in}")
    for _ in range(2):  # the first run must release the port
        machine.run("systemctl", "restart", "srpnode-web")
        assert gateway(machine)["tcpPort"] == 443
        eventually(is_greeted, "a tunnel at port 443")
    machine.run("srpnode", "block", "127.9.0.0/16")
    eventually(lambda: not is_greeted(), "that the block reaches the gateway")
    machine.run("srpnode", "unblock", "127.9.0.0/16")
    eventually(is_greeted, "that the block ends at the gateway")
    machine.run("rm", drop_in)


def check_http_service(machine):
    script = """import aiohttp, asyncio
async def main():
    async with aiohttp.ClientSession("http://127.0.0.1:3516", raise_for_status=True) as session:
        for path in ("", "srpnode.js", "yjs.js", "examples/chat.html", "dist/editor.js"):
            await (await session.get("/srp/" + path)).read()
        print(await (await session.get("/srp/peers")).text())
        async with session.ws_connect("/srp/tunnel", protocols=["srp-tunnel-1"]) as tunnel:
            await tunnel.send_bytes(bytes([0, 7]) + bytes(6) + b"+")
            assert b"label" in await tunnel.receive_bytes()
asyncio.run(main())"""
    served = json.loads(machine.run("python3", "-c", script).stdout)
    assert served["peers"][0]["web"] == gateway(machine)
    assert json.loads(machine.run("srpnode", "status", "--json").stdout)["http"]
    assert machine.run("ss", "-Htln", "sport = :3516").stdout.split()[3::5] == ["127.0.0.1:3516"]


def check_going_private(machine):
    """Follows docs/access.md. The HTTP service reaches the node's check as another user."""
    drop_in = machine.path(f"{CONF}.d/private.toml")
    drop_in.write_text(
        '[access]\nrequire_token = true\n[[application]]\nname = "kept"\nhistory = "1d"\n'
    )
    token = machine.run("srpnode", "token", "laptop").stdout.strip()  # root makes the secret
    machine.run("systemctl", "reload", "srpnode")
    where = "--cluster=kept", "--subcluster=room", "--via=http://127.0.0.1:3516"
    publish = "srpnode", "publish", "news", "private", *where
    assert "requires an access token" in machine.run(*publish, check=False).stderr
    eventually(lambda: "committed" in machine.run(*publish, "--token", token).stdout, "history")
    machine.run("srpnode", "block", "node:laptop")
    assert "revoked" in machine.run(*publish, "--token", token, check=False).stderr
    secret = machine.path("/var/lib/srpnode/node.secret").read_text().strip()
    assert not re.search(f"{secret}|{token[-64:]}", machine.run("journalctl", "-o", "json").stdout)
    machine.run("srpnode", "unblock", "node:laptop")
    drop_in.unlink()
    machine.run("systemctl", "reload", "srpnode")


def check_container_command(machine):
    """Runs what the image runs, as its user, with only its volume writable."""
    machine.run("systemctl", "stop", "srpnode")
    machine.run("cp", "/usr/share/srpnode/container.toml", f"{CONF}.d")
    properties = ("User=srpnode", "ProtectSystem=strict", "ReadWritePaths=/var/lib/srpnode")
    options = [f"--property={setting}" for setting in properties]
    machine.run("systemd-run", "--unit=image", *options, "srpnode", "run", "--web")
    eventually(
        lambda: re.search(
            "(?ms)^browsers .*^HTTP ", machine.run("srpnode", "status", "--all", check=False).stdout
        ),
        "both children",
        nap_s=1,
    )
    check_http_service(machine)
    machine.run("systemctl", "stop", "image")
    machine.run("rm", f"{CONF}.d/container.toml")
    machine.run("systemctl", "start", "srpnode")


@pytest.mark.usefixtures("repository")
def test_a_gateway_for_browsers_comes_with_its_package(machine: Machine) -> None:
    assert "package srpnode-web" in machine.run("srpnode", "web", check=False).stderr
    apt(machine, "install", "srpnode-web")
    told = gateway(machine)
    assert told["port"] == 3515
    machine.run("systemctl", "restart", "srpnode-web")
    assert gateway(machine) == told
    owner = machine.run("stat", "-c", "%a %U", "/var/lib/srpnode-web/gateway.pem").stdout
    assert owner == "600 srpnode-web\n"
    assert exposure(machine, "srpnode-web") <= 1.3
    assert exposure(machine, "srpnode-http") <= 1.3
    check_http_service(machine)
    check_going_private(machine)
    machine.run("PYTHONPATH=/usr/share/srpnode/python", "python3", "-B", "-c", "import nats")


def status_of(machine):
    return json.loads(machine.run("srpnode", "status", "--json").stdout)


def conditions_of(machine):
    return {item["name"]: item["text"] for item in status_of(machine)["conditions"]}


def process_ids(machine):
    """Of node, gateway and HTTP service, once systemd has done its jobs. 0: not running."""
    eventually(lambda: "srpnode" not in machine.run("systemctl", "list-jobs").stdout, "no jobs")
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
    return machine.run("journalctl", "-u", "srpnode", "--no-pager", "-n", "60").stdout


def test_one_name_starts_stops_enables_and_disables_all_three(machine):
    assert systemctl(machine, "disable", "--now", "srpnode") == [0, 0, 0]
    assert started_at_boot(machine) == set()
    for name in ("srpnode", "srpnode-web"):
        shutil.copy(package(name), machine.path(f"/root/{name}.deb"))
    machine.run("dpkg", "--install", "/root/srpnode.deb", "/root/srpnode-web.deb")
    assert process_ids(machine) == [0, 0, 0]

    assert all(systemctl(machine, "enable", "--now", "srpnode"))
    assert started_at_boot(machine) == set(UNITS)


@pytest.mark.parametrize("part", [1, 2], ids=["gateway", "http"])
def test_a_crashed_part_restarts_alone_and_the_journal_of_the_server_says_so(machine, part):
    before = process_ids(machine)

    machine.run("kill", "-KILL", str(before[part]))

    eventually(lambda: process_ids(machine)[part] not in (0, before[part]), "a new process")
    assert [a != b for a, b in zip(before, process_ids(machine), strict=True)].count(True) == 1
    text = f"{['gateway', 'HTTP service'][part - 1]} failed: signal, status KILL"
    eventually(lambda: text in journal_of(machine), text)


def test_a_restart_of_all_three_keeps_the_cache_and_a_crash_of_the_node_ends_no_part(machine):
    publish_event(machine, "before the restart of all three")
    packets, before = sum(cached_packets(machine)), process_ids(machine)

    after = systemctl(machine, "restart", "srpnode")

    assert not set(after) & {0, *before}
    assert sum(cached_packets(machine)) >= packets > 0
    machine.run("kill", "-KILL", str(after[0]))
    wait_active(machine, other_than=str(after[0]))
    eventually(lambda: all(process_ids(machine)), "all three processes")


def test_the_journal_of_the_server_says_why_a_part_cannot_start(machine):
    drop_in = machine.path(f"{CONF}.d/taken.toml")
    drop_in.write_text('http.listen = "127.0.0.1:8000"')  # the repository has this port
    assert "TCP port 8000 is taken" in machine.run("srpnode", "check").stderr

    machine.run("systemctl", "restart", "srpnode")

    failure = "the HTTP service failed: http.listen"
    eventually(lambda: failure in journal_of(machine), failure, nap_s=0.5)
    assert "http.listen" in conditions_of(machine)["http_down"]
    assert machine.run("systemctl", "reload", "srpnode", check=False).returncode == 1
    drop_in.unlink()
    machine.run("srpnode", "reload")  # it waits for the next attempt
    assert all(process_ids(machine))


def test_a_file_that_only_the_node_can_read_fails_check_and_reload(machine):
    machine.run("sh", "-ec", f"chgrp srpnode {CONF}; chmod 640 {CONF}")

    checked = machine.run("srpnode", "check", check=False)
    reloaded = machine.run("systemctl", "reload", "srpnode", check=False)

    assert (checked.returncode, reloaded.returncode) == (1, 1)
    assert re.findall(r"the user (\S+) cannot read it", checked.stderr) == UNITS[1:]
    assert CONF in conditions_of(machine)["reload_failed"]
    machine.run("sh", "-ec", f"chgrp root {CONF}; chmod 644 {CONF}; systemctl reload srpnode")
    assert "reload_failed" not in conditions_of(machine)


def test_check_knows_the_sandbox_of_each_service(machine):
    machine.run("install", "-m", "644", "/dev/null", "/root/nats")
    machine.run("install", "-m", "640", "-g", "srpnode", "/dev/null", "/etc/nats.pem")
    keys = "engine=nats://127.0.0.1", "credentials_file=/root/nats", "ca_file=/etc/nats.pem"
    options = [f"--set=history.{key}" for key in (*keys, "certificate_file=/etc/none.pem")]
    options += ["--set=web.state_dir=/srv/web", "--set=http.listen=127.0.0.1:80"]

    said = machine.run("srpnode", "check", *options, check=False).stderr

    assert "/root/nats:1: file: the sandbox of srpnode-http hides it" in said
    assert "/etc/nats.pem:1: file: the user srpnode-http cannot read it" in said
    assert "history.certificate_file: there is no file /etc/none.pem" in said
    assert "ReadWritePaths=/srv/web with `systemctl edit srpnode-web`" in said
    assert "http.listen: port 80 needs privileges" in said


def test_a_restart_gives_each_process_the_new_value_of_every_key(machine):
    text, values = settings.changed()
    original, before = machine.path(CONF).read_text(), process_ids(machine)
    machine.run("install", "-m", "640", "-g", "srpnode-http", "/dev/null", settings.NATS_FILE)
    machine.path(CONF).write_text(f'{text}\n[[application]]\nname = "kept"\nhistory = "1d"\n')
    machine.run("srpnode", "check")
    readiness = machine.run("python3", "-c", READINESS).stdout
    pending = re.search("restart_pending: not in effect: (.*?);", readiness)
    assert set(pending[1].split(", ")) == {re.sub(r"^listen\..*", "listen", key) for key in values}

    after = systemctl(machine, "restart", "srpnode")

    assert all(after)
    assert not set(after) & set(before)
    status = status_of(machine)
    used = [process["settings"] for process in status["processes"].values()]
    assert {key: {at[key] for at in used if key in at} for key in values} == {
        key: {value} for key, value in values.items()
    }
    assert [status["pid"], status["web"]["pid"], status["http"]["pid"]] == after
    assert status["http"]["history"]["engine"] == "nats"
    assert "restart_pending" not in conditions_of(machine)
    ports = set(re.findall(r":(\d+) ", machine.run("ss", "-Htuln").stdout))
    assert ports & {"3512", "3515", "3516", "9511"} == set()
    assert ports >= {"4512", "4514", "4515", "4516", "9611"}
    machine.run("test", "-f", f"{values['web.state_dir']}/gateway.pem")
    machine.path(CONF).write_text(original)
    assert all(systemctl(machine, "restart", "srpnode"))


def test_the_gateway_goes_with_its_package(machine):
    machine.run("systemctl", "stop", "srpnode-web")
    is_down = "the browser gateway is not running"
    eventually(lambda: is_down in machine.run("srpnode", "status").stdout, is_down, nap_s=1)
    check_port_443_and_blocks(machine)
    check_container_command(machine)
    apt(machine, "purge", "srpnode-web")
    assert not machine.path("/var/lib/srpnode-http").exists()
    assert is_down not in machine.run("srpnode", "status").stdout
    assert machine.run("test", "-e", "/var/lib/srpnode-web", check=False).returncode == 1
    wait_active(machine)


def cached_packets(machine):
    status = json.loads(machine.run("srpnode", "status", "--json").stdout)
    return [identity["gauges"]["cache_packets"] for identity in status["identities"]]


def publish_event(machine, text):
    where = ["--cluster=stored", "--subcluster=room", "--via=127.0.0.1"]
    machine.run("srpnode", "publish", "news", text, *where)


def test_the_cache_survives_a_restart_that_fails_at_first(machine):
    publish_event(machine, "before the restart")
    before, good = cached_packets(machine), machine.path(CONF).read_text()
    machine.path(CONF).write_text("[unclosed")
    assert machine.run("systemctl", "restart", "srpnode", check=False).returncode != 0
    machine.path(CONF).write_text(good)
    machine.run("systemctl", "restart", "srpnode")
    wait_active(machine)
    assert sum(cached_packets(machine)) >= sum(before) > 0
    assert "memfd:cache" not in machine.run("ls", "-l", "/proc/1/fd", check=False).stdout


def test_an_upgrade_keeps_identity_configuration_enabledness_and_events(
    machine: Machine, repository: Path, tmp_path: Path
) -> None:
    info = machine.run("srpnode", "info", "--json").stdout
    conf = machine.path(CONF).read_text()
    pid = wait_active(machine)
    publish_event(machine, "before the upgrade")
    machine.run("systemctl", "disable", "srpnode")
    publish(machine, repository, repacked(tmp_path, "Version", NEWER, comment="# new\n"))
    apt(machine, "-o", "DPkg::Options::=--force-confold", "upgrade")
    assert f"Version: {NEWER}" in machine.run("dpkg", "-s", "srpnode").stdout
    wait_active(machine, other_than=pid)
    assert show(machine, "UnitFileState") == "disabled"
    assert machine.run("srpnode", "info", "--json").stdout == info
    assert machine.path(CONF).read_text() == conf
    machine.run("systemctl", "enable", "srpnode")
    with reference_peers(machine, 1, cluster="stored") as (late,):
        late.listen("room", "news")
        late.wait_message(b"before the upgrade")


def test_remove_keeps_state_purge_deletes_it(machine: Machine) -> None:
    info = machine.run("srpnode", "info", "--json").stdout
    apt(machine, "remove", "srpnode")
    assert show(machine, "ActiveState") == "inactive"
    machine.run("test", "-f", "/var/lib/srpnode/a.key")
    machine.run("test", "-f", CONF)
    apt(machine, "install", "srpnode")
    wait_active(machine)
    assert machine.run("srpnode", "info", "--json").stdout == info
    apt(machine, "purge", "srpnode")
    for path in ("/var/lib/srpnode", CONF, "/run/srpnode", "/usr/bin/srpnode"):
        assert machine.run("test", "-e", path, check=False).returncode == 1, path


@pytest.mark.parametrize("old", release.RELEASES, ids=str)
def test_the_previous_release_upgrades_and_keeps_serving(machine, repository, old):
    publish(machine, repository, *old.packages())
    apt(machine, "install", "srpnode", "srpnode-web")
    conf = machine.path(CONF)
    edited = re.sub(r"^#max_bytes = .*", "max_bytes = 20_000_000", conf.read_text(), flags=re.M)
    has_history = old is release.WITH_HISTORY
    edited += '[[application]]\nname = "kept"\nhistory = "1d"\n' * has_history
    conf.write_text(edited)
    machine.run("systemctl", "restart", "srpnode", *["srpnode-http"] * has_history)
    pid = wait_active(machine)
    logged = "--cluster=kept", "--subcluster=room", "--via=http://127.0.0.1:3516"
    if has_history:
        assert "committed" in machine.run("srpnode", "publish", "news", "kept", *logged).stdout
    machine.run("srpnode", "block", "127.9.0.0/16")
    before = json.loads(machine.run("srpnode", "info", "--json").stdout)
    hands_over_cache = old is not release.BEST_EFFORT
    if hands_over_cache:
        publish_event(machine, "before the upgrade")
    is_gateway_disabled = old is release.RELEASES[1]
    if is_gateway_disabled:
        machine.run("systemctl", "disable", "--now", "srpnode-web")

    publish(machine, repository, package(), package("srpnode-web"))
    apt(machine, "-o", "DPkg::Options::=--force-confold", "--with-new-pkgs", "upgrade")
    wait_active(machine, other_than=pid)
    assert package().name.split("_")[1] in machine.run("dpkg", "-s", "srpnode").stdout
    assert conf.read_text() == edited
    assert [*map(bool, process_ids(machine))] == [True, not is_gateway_disabled, True]
    if is_gateway_disabled:
        assert started_at_boot(machine) == {"srpnode", "srpnode-http"}
        machine.run("systemctl", "enable", "--now", "srpnode-web")
    status = json.loads(machine.run("srpnode", "status", "--json").stdout)
    assert [each["peerId"] for each in status["identities"]] == [each["peerId"] for each in before]
    assert status["identities"][0]["gauges"]["cache_max_bytes"] == 20_000_000
    assert status["blocks"] == 1
    assert gateway(machine)["fingerprint"] == before[0]["web"]["fingerprint"]
    machine.run("python3", "-c", "import srpnode.web.service")
    if hands_over_cache:
        with reference_peers(machine, 1, cluster="stored") as (late,):
            late.listen("room", "news")
            late.wait_message(b"before the upgrade")
    if has_history:
        lines = machine.run("srpnode", "listen", "news", "-n1", *logged).stdout.splitlines()
        event = json.loads(lines[-1])
        assert (event["data"], bool(event["cursor"])) == ("kept", True)
    check_introduction(machine)
    assert started_at_boot(machine) == set(UNITS)
    assert systemctl(machine, "disable", "--now", "srpnode") == [0, 0, 0]
    assert started_at_boot(machine) == set()
    apt(machine, "purge", "srpnode", "srpnode-web")
    assert not list(machine.path("/etc/systemd/system").glob("*.wants/srpnode*"))


def test_a_package_for_another_architecture_is_refused(machine: Machine, tmp_path: Path) -> None:
    shutil.copy(repacked(tmp_path, "Architecture", "s390x"), machine.path("/root/other.deb"))
    done = apt(machine, "install", "/root/other.deb", check=False)
    assert done.returncode != 0
    assert "srpnode:s390x : Depends: " in done.stdout + done.stderr


def check_first_server(machine: Machine) -> None:
    wait_active(machine)
    info = json.loads(machine.run("srpnode", "info", "--json").stdout)
    assert [entry["address"] for entry in info] == [PUBLIC, PUBLIC]
    assert "ufw allow srpnode" in machine.run("ufw", "show", "added").stdout


@pytest.mark.parametrize("machine", [one_release("bookworm")], indirect=True)
@pytest.mark.usefixtures("repository")
def test_cloud_init_sets_up_a_first_server(machine: Machine) -> None:
    example = (ROOT / "examples/cloud-init.yaml").read_text()
    assert REPOSITORY in example
    seed = machine.path("/var/lib/cloud/seed/nocloud")
    seed.mkdir(parents=True)
    (seed / "user-data").write_text(example.replace(REPOSITORY, "http://127.0.0.1:8000"))
    (seed / "meta-data").write_text(f"instance-id: first\npublic-ipv4: {PUBLIC}\n")
    for stage in ("init --local", "init", "modules --mode=config", "modules --mode=final"):
        machine.run("cloud-init", *stage.split(), check=False)  # it also wants locales and ssh
    check_first_server(machine)
    last_command = ("sh", "-c", example.rpartition("  - ")[2])
    machine.run(*last_command)
    machine.path(f"{CONF}.d/address.toml").write_text('advertise = "10.0.0.2"')
    machine.run("systemctl", "reload", "srpnode")
    assert machine.run(*last_command, check=False).returncode != 0


@pytest.mark.parametrize("machine", [one_release("trixie")], indirect=True)
@pytest.mark.usefixtures("repository")
def test_ansible_sets_up_a_first_server(machine: Machine) -> None:
    shutil.copytree(ROOT / "examples/ansible", machine.path("/root"), dirs_exist_ok=True)
    variables = f"repository=http://127.0.0.1:8000 advertise={PUBLIC}"
    where = ["-i", "/root/inventory.ini", "--limit=node1*", "--connection=local", "-e", variables]
    command = ["HOME=/root", "LC_ALL=C.UTF-8", "ansible-playbook", *where, "/root/srpnode.yml"]
    machine.run(*command)
    check_first_server(machine)
    remotes = json.loads(machine.run("srpnode", "status", "--json").stdout)["federation"]
    assert [row["host"] for row in remotes] == [f"node{n}.example.org" for n in (1, 2, 3)]
    assert "changed=0" in machine.run(*command).stdout
