"""What the packages and the wheel install, how it is confined, and what a purge leaves."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from srpnode.process import journal
from tests.packaging.booting import OTHER, booted
from tests.packaging.machine import ROOT, Machine
from tests.packaging.server import (
    CONF,
    HISTORY,
    UNITS,
    UNLIMITED,
    Pinging,
    apt,
    check_introduction,
    conditions_of,
    configure,
    entries,
    exposure,
    gateway,
    install,
    left_behind,
    package,
    process_ids,
    show,
    started_at_boot,
    systemctl,
    wait_active,
    wait_verdict,
)
from tests.support.base.waiting import DEADLINE_S, eventually

pytestmark = pytest.mark.full

LIST_PEERS_WHILE_JOINED = """
import subprocess
from srpnode.sync import create_secret, join
with join("http://127.0.0.1:3516", "kept", create_secret()) as room:
    room.send("said", "hello")
    subprocess.run(["srpnode", "peers", "--json", "--all"], check=True)
"""


def test_the_command_the_status_and_the_journal_name_the_version_of_the_package(machine):
    name = f"srpnode {package().name.split('_')[1]}"

    systemctl(machine, "restart", "srpnode")

    assert machine.run("srpnode", "--version").stdout.strip() == name
    assert name in machine.run("srpnode", "status", check=False).stdout
    assert f"{name} listens" in machine.run("journalctl", "-ocat", "-u", "srpnode").stdout


def test_a_new_server_is_healthy_and_says_first_where_it_listens(machine):
    assert machine.run("srpnode", "check").stdout.strip() == f"fine: {CONF}"
    assert started_at_boot(machine) == set(UNITS)
    configure(machine, "private_network = true")

    systemctl(machine, "restart", "srpnode")

    said = machine.run("journalctl", "-ocat", f"_PID={wait_active(machine)}").stdout
    first, url, browsers, *_ = (line for line in said.splitlines() if "restored" not in line)
    assert "listens at UDP 127.0.0.1:3511" in first
    assert url.startswith("clients use the URL http://127.0.0.1:3516")
    assert browsers == "browsers connect to port 3515"
    ready = next(each for each in entries(machine, journal.READY) if each["MESSAGE"] == first)
    fields = ready["SRPNODE_EVENT"], ready["PRIORITY"], ready["SYSLOG_IDENTIFIER"]
    assert fields == ("ready", "5", "srpnode")
    told = {entry["SRPNODE_PEER"] for entry in entries(machine, journal.IDENTITY)}
    info = json.loads(machine.run("srpnode", "info", "--json").stdout)
    assert told == {entry["peerId"] for entry in info}
    assert [(entry["port"], entry["probePort"]) for entry in info] == [(3511, 3513), (3512, 3514)]
    # Two identities, each with two ports over IPv4 and IPv6.
    assert int(show(machine, "FDStore") or show(machine, "NFileDescriptorStore")) == 8
    wait_verdict(machine, "healthy; 0 peers, 0 gateway sessions")
    findings = json.loads(machine.run("srpnode", "doctor", "--json").stdout)
    assert [each for each in findings if each["state"] != "fine"] == []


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
    assert machine.run("stat", "-c", "%a %U", CONF).stdout == "644 root\n"
    pem = "/var/lib/srpnode-web/gateway.pem"
    assert machine.run("stat", "-c", "%a %U", pem).stdout == "600 srpnode-web\n"
    every_key = machine.path("/usr/share/doc/srpnode/examples/srpnode.toml").read_text()
    assert every_key == (ROOT / "conf/srpnode.toml").read_text()
    machine.run("PYTHONPATH=/usr/share/srpnode/python", "python3", "-B", "-c", "import nats")
    machine.run("test", "-f", "/etc/ufw/applications.d/srpnode-web")
    machine.run("test", "-f", "/usr/share/man/man8/srpnode.8.gz")
    assert "draft" in machine.run("srpnode", "sim", "--help").stdout  # a shipped scenario
    assert "srpnode" in machine.run("cat", "/etc/ufw/applications.d/srpnode").stdout


def test_each_service_is_confined(machine):
    assert max(exposure(machine, unit) for unit in UNITS) <= 1.3


def test_figures_are_served_in_the_sandbox(machine: Machine) -> None:
    program = (
        "import urllib.request as r;"
        'print(r.urlopen("http://127.0.0.1:9511/metrics").read().decode())'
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


def test_reference_peers_meet_through_it(machine: Machine) -> None:
    check_introduction(machine)


@pytest.mark.wide
def test_all_three_serve_on_the_other_release_of_debian():
    with booted(OTHER) as machine:
        install(machine)

        assert all(process_ids(machine))
        check_introduction(machine)


def test_the_example_unit_exposes_a_port(machine: Machine) -> None:
    unit = (ROOT / "packaging/debian/examples/srpnode-expose@.service").read_text()
    machine.path("/etc/systemd/system/srpnode-expose@.service").write_text(
        unit.replace("node.example.org", "127.0.0.1")
    )
    script = """systemctl start srpnode-expose@9; trap 'systemctl stop srpnode-expose@9' EXIT
        ticket=/var/lib/srpnode-expose-9/ticket
        until test -s $ticket; do sleep 0.1; done
        srpnode connect @$ticket 2>&1 || true"""
    assert "exposed port 9: Connection refused" in machine.run("sh", "-ec", script).stdout


def test_a_restart_loses_no_datagram(machine: Machine) -> None:
    configure(machine, UNLIMITED)
    machine.run("systemctl", "reload", "srpnode")
    pid = wait_active(machine)
    pinging = Pinging(machine, 4.0)
    machine.run("systemctl", "restart", "srpnode")
    assert wait_active(machine, other_than=pid)
    result = pinging.result()
    assert result["answered"] == result["sent"] >= 400, result


@pytest.mark.wide
def test_pip_installs_a_peer_and_a_node_without_compiler(machine: Machine) -> None:
    """The wheel and the newest packages that it allows, in an environment without anything else."""
    shutil.copytree(ROOT / "build/wheelhouse", machine.path("/root/wheels"))
    assert machine.run("which", "cc", check=False).returncode == 1
    machine.run("python3", "-m", "venv", "--without-pip", "/root/env")
    (pip,) = machine.path("/root/wheels").glob("pip-*.whl")
    command = ["/root/env/bin/python", f"/root/wheels/{pip.name}/pip", "install", "--no-index"]
    machine.run(*command, "--no-compile", "--find-links=/root/wheels", "srpnode")

    where = [
        "--cluster=app",
        "--subcluster=a-secret-of-enough-length",
        "--via=127.0.0.1:3511",
        "--via=127.0.0.1:3512",
    ]
    machine.run("/root/env/bin/srpnode", "publish", *where, "news", "from a wheel")
    said = machine.run("/root/env/bin/srpnode", "listen", *where, "-n", "1", "news").stdout
    assert json.loads(said.splitlines()[-1])["data"] == "from a wheel"

    send = f"srpnode send /bin/bash --via 127.0.0.1 --timeout {DEADLINE_S}"
    receive = "/root/env/bin/srpnode receive $(head -n 1) --into /root/in"
    machine.run("bash", "-ec", f"{send} | {receive}; cmp /bin/bash /root/in/bash")
    (licence,) = machine.path("/root/env").glob("**/srpnode-*.dist-info/**/copyright")
    assert "ngtcp2 contributors" in licence.read_text()
    site = next(machine.path("/root/env").glob("lib/*/site-packages"))
    assert any(site.glob("srpnode.libs/libgnutls-*"))
    assert (site / "srpnode/config/node.toml").exists()
    assert (site / "srpnode/service/web/dist/srpnode.tgz").exists()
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


def test_the_gateway_gets_port_443_and_follows_blocks(machine):
    script = """import socket
with socket.create_connection(("127.0.0.1", 443), 30, ("127.9.0.1", 0)) as tunnel:
    tunnel.sendall(bytes([0, 7]) + bytes(6) + b"+")
    print(tunnel.recv(2000))"""

    def is_greeted():
        return "label" in machine.run("python3", "-c", script, check=False).stdout

    configure(machine, "web.tcp_port = 443")
    fingerprint = gateway(machine)["fingerprint"]
    for _ in range(2):  # the first run must release the port
        machine.run("systemctl", "restart", "srpnode-web")
        assert gateway(machine)["tcpPort"] == 443
        eventually(is_greeted, "a tunnel at port 443")
    assert gateway(machine)["fingerprint"] == fingerprint
    machine.run("srpnode", "block", "127.9.0.0/16")
    eventually(lambda: not is_greeted(), "that the block reaches the gateway")
    machine.run("srpnode", "unblock", "127.9.0.0/16")
    eventually(is_greeted, "that the block ends at the gateway")


def check_http_service(machine):
    script = """import aiohttp, asyncio
async def main():
    async with aiohttp.ClientSession("http://127.0.0.1:3516", raise_for_status=True) as session:
        examples = "examples/chat.html", "examples/list/", "examples/list/icon.svg"
        for path in ("", "srpnode.js", "yjs.js", "dist/editor.js", *examples):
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


def test_the_http_service_serves_pages_and_tunnels_in_its_sandbox(machine):
    check_http_service(machine)


def test_a_server_becomes_private(machine):
    """Follows docs/server/access.md. The HTTP service reaches the node's check as another user."""
    drop_in = machine.path(f"{CONF}.d/private.toml")
    drop_in.write_text(
        '[access]\nrequire_token = true\n[[application]]\nname = "kept"\nhistory = "1d"\n'
    )
    token = machine.run("srpnode", "token", "laptop").stdout.strip()  # root makes the secret
    machine.run("systemctl", "reload", "srpnode")
    where = (
        "--cluster=kept",
        "--subcluster=a-secret-of-enough-length",
        "--via=http://127.0.0.1:3516",
    )
    publish = "srpnode", "publish", "news", "private", *where
    assert "requires an access token" in machine.run(*publish, check=False).stderr
    eventually(lambda: "committed" in machine.run(*publish, "--token", token).stdout, "history")
    machine.run("srpnode", "block", "node:laptop")
    assert "revoked" in machine.run(*publish, "--token", token, check=False).stderr
    secret = machine.path("/var/lib/srpnode/node.secret").read_text().strip()
    assert not re.search(f"{secret}|{token[-64:]}", machine.run("journalctl", "-o", "json").stdout)
    machine.run("srpnode", "unblock", "node:laptop")


def test_the_operator_sees_a_client_that_has_no_peer(machine):
    """The node gets that list from the HTTP service, across both sandboxes."""
    configure(machine, HISTORY)
    systemctl(machine, "restart", "srpnode")

    rows = json.loads(machine.run("python3", "-c", LIST_PEERS_WHILE_JOINED).stdout)

    assert [(row["identity"], row["address"]) for row in rows if not row["indexed"]] == [
        ("history", "127.0.0.1")
    ]


def test_the_command_of_the_container_image_serves(machine):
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
    try:
        check_http_service(machine)
    finally:
        machine.run("systemctl", "stop", "image")


def repacked(directory: Path, field: str, value: str) -> Path:
    """The package with another value of a control field."""
    tree, made = directory / "tree", directory / f"srpnode_{value}.deb"
    subprocess.run(["dpkg-deb", "-R", package(), tree], check=True, timeout=DEADLINE_S)
    control = tree / "DEBIAN/control"
    control.write_text(
        re.sub(rf"^{field}: .*", f"{field}: {value}", control.read_text(), flags=re.M)
    )
    command = ["dpkg-deb", "-Znone", "-b", tree, made]
    subprocess.run(command, check=True, timeout=DEADLINE_S, capture_output=True)
    return made


def test_a_package_for_another_architecture_is_refused(machine, tmp_path):
    other = repacked(tmp_path, "Architecture", "s390x")
    shutil.copy(other, machine.path("/root/other.deb"))
    done = apt(machine, "install", "/root/other.deb", check=False)
    assert done.returncode != 0
    assert "srpnode:s390x : Depends: " in done.stdout + done.stderr


def test_remove_keeps_state_and_purge_deletes_it(machine):
    machine.run("systemctl", "stop", "srpnode-web")
    eventually(lambda: "gateway_down" in conditions_of(machine), "gateway_down", nap_s=2)
    apt(machine, "purge", "srpnode-web")
    assert "gateway_down" not in conditions_of(machine)
    assert "package srpnode-web" in machine.run("srpnode", "web", check=False).stderr
    info = machine.run("srpnode", "info", "--json").stdout
    machine.path(CONF).write_text("# mine\n")

    apt(machine, "remove", "srpnode")

    assert show(machine, "ActiveState") == "inactive"
    install(machine, package())
    assert machine.run("srpnode", "info", "--json").stdout == info
    assert machine.path(CONF).read_text() == "# mine\n"
    apt(machine, "purge", "srpnode")
    assert left_behind(machine) == []
