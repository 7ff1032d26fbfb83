"""The nightly backup under systemd, and the manual's move to a second machine."""

import contextlib
import json
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import textwrap
from pathlib import Path

import pytest

from tests.packaging.booting import MAIN, OTHER, booted
from tests.packaging.machine import ROOT, connect
from tests.packaging.server import (
    CONF,
    HISTORY,
    LOGGED,
    NAP_S,
    apt,
    conditions_of,
    configure,
    exposure,
    forget_history,
    install,
    left_behind,
    override,
    process_ids,
    show,
    status_of,
    systemctl,
)
from tests.support.base.waiting import eventually
from tests.support.clients.manual import blocks
from tests.support.servers.cluster import UNPACKED
from tools.node import node

pytestmark = pytest.mark.full

FOLDER = "/var/backups/srpnode"
SERVICE, TIMER = "srpnode-backup", "srpnode-backup.timer"
STRICT = "import urllib.request as r; r.urlopen('http://127.0.0.1:9511/readyz?strict')"
SEND = """for i in $(seq {}); do head -c 30000 /dev/urandom | base64 -w0; echo; done |
SRPNODE_SECRET=a-secret-of-enough-length \\
srpnode room send said --text --server http://127.0.0.1:3516 --application kept
"""
SOON = f"""mkdir /run/systemd/system/{TIMER}.d; cd /run/systemd/system/{TIMER}.d
printf '[Timer]\\nOnActiveSec=1\\nRandomizedDelaySec=0\\nAccuracySec=1' >soon.conf
systemctl daemon-reload; systemctl restart {TIMER}"""
# The second loop has only built-in commands, so that it is quicker than the backup.
KILL = f"""systemctl start --no-block {SERVICE}
until pid=$(systemctl show --value -p MainPID {SERVICE}); [ $pid != 0 ]; do :; done
until set -- {FOLDER}/.srpnode-partial-*; [ -e "$1" ]; do :; done
kill -KILL $pid
until systemctl --quiet is-failed {SERVICE}; do sleep 0.1; done"""
NATS = """[history]
engine = "nats://127.0.0.1"
replicas = 1
credentials_file = "/etc/srpnode-nats.secret"
"""
NATS_SECRET = (
    "umask 027; cd /etc; echo sesame >srpnode-nats.secret; chgrp srpnode-http *nats.secret"
)
CUT = "srpnode-20990101T000000Z.tar"
OFF = "disabled", "inactive"
MOVER = "tests/packaging/mover.mjs"
NAME = "node.example.org"
PUBLIC = f"""private_network = true
[http]
listen = "0.0.0.0:3516"
[access]
federation_secret_file = "/etc/shop.secret"
{HISTORY}"""
SECRET = """umask 027; cd /etc; head -c 32 /dev/urandom | sha256sum | cut -c -64 >shop.secret
chgrp srpnode shop.secret"""

PODMAN = """cd /root; install -d -o srpnode $V
AS="-q --collect --uid=srpnode -p ProtectSystem=strict -p BindPaths=$V:/var/lib/srpnode"
in_container() { systemd-run $AS --pipe --wait "$@"; }
podman() {
    case $1 in
    exec) shift 2; in_container "$@" ;;
    cp) cp "$V/${2#node:/var/lib/srpnode/}" "$3" ;;
    run) while [ $1 != --entrypoint ]; do shift; done; program=$2; shift 3
        cat | in_container $program "$@" ;;
    esac
}"""
START = """systemd-run $AS --unit=node srpnode run --web
until [ -e /dev/shm/srpnode-http.json -a -e /dev/shm/srpnode-web.json ]; do sleep 0.2; done"""


def follow_manual(machine, heading, block=0, page="backup.md"):
    script = textwrap.dedent(blocks(f"docs/server/{page}", "sh", heading)[block])
    return machine.run("sh", "-ec", script).stdout


def list_backups(machine):
    return machine.run("ls", "-A", FOLDER).stdout.split()


def list_strangers(machine):
    """The files in the services' directories that do not belong to their user."""
    script = "for u in srpnode srpnode-web srpnode-http; do find /var/lib/$u ! -user $u; done"
    return machine.run("sh", "-ec", script).stdout.split()


def describe_backup(machine):
    findings = json.loads(machine.run("srpnode", "doctor", "--json", check=False).stdout)
    return [(at["state"], at["text"]) for at in findings if at["check"].startswith("backup")]


@pytest.fixture
def server(machine):
    """It has more than a megabyte of history."""
    forget_history(machine)
    configure(machine, f"private_network = true\n{HISTORY}")
    systemctl(machine, "restart", "srpnode")
    machine.run("sh", "-ec", SEND.format(40))
    yield machine
    machine.run("sh", "-c", f"systemctl disable --now {TIMER}; umount {FOLDER}; rm -rf {FOLDER}")
    forget_history(machine)


def test_a_backup_of_the_timer_survives_a_purge_and_restores_the_server(server):
    info = server.run("srpnode", "info").stdout
    assert show(server, "UnitFileState", TIMER) == "disabled"
    ((state, text),) = describe_backup(server)
    assert (state, TIMER in text) == ("fine", True)
    assert exposure(server, SERVICE) <= 2.5

    follow_manual(server, "Back up every night")
    (first,) = list_backups(server)
    server.run("sh", "-ec", SOON)
    eventually(
        lambda: first not in status_of(server)["backup"]["last"]["file"], "the timer", nap_s=NAP_S
    )

    newest = status_of(server)["backup"]["last"]["file"]
    assert server.run("stat", "-c%a", FOLDER, newest).stdout.split() == ["700", "600"]
    assert status_of(server)["backup"]["timer"] == "on"
    server.run("rm", "-r", f"/run/systemd/system/{TIMER}.d")
    systemctl(server, "stop", "srpnode")
    server.run("systemctl", "start", SERVICE)  # now it is the one that creates SQLite's log
    assert list_strangers(server) == []

    kept = list_backups(server)
    server.path(f"{CONF}.d/test.toml").unlink()
    apt(server, "purge", "srpnode", "srpnode-web")
    assert list_backups(server) == kept
    assert left_behind(server) == []
    install(server)
    assert (show(server, "UnitFileState", TIMER), show(server, "ActiveState", TIMER)) == OFF

    server.run("cp", f"{FOLDER}/{kept[-1]}", "/root/srpnode.tar")
    said = follow_manual(server, "Restore a server")
    assert re.search(r"imported [1-9]\d* records", said)
    assert said.endswith(info)
    assert list_strangers(server) == []
    assert show(server, "ActiveState", TIMER) == "active"
    server.run("sh", "-ec", "rm /var/lib/srpnode*/*.before-restore-* /root/srpnode.tar")


@pytest.mark.long
def test_a_full_disk_a_kill_and_a_cut_file_leave_the_last_good_backup(server):
    server.run("sh", "-ec", f"mkdir {FOLDER}; mount -t tmpfs -o size=32m none {FOLDER}")
    override(server, SERVICE, "Environment=OPTIONS=--keep=1")
    follow_manual(server, "Back up every night")
    (good,) = list_backups(server)

    server.run(
        "sh",
        "-c",
        f"cat /dev/zero >{FOLDER}/filler; truncate -s -100k {FOLDER}/filler",
        check=False,
    )
    assert server.run("systemctl", "start", SERVICE, check=False).returncode
    assert "make room" in server.run("journalctl", "-u", SERVICE).stdout
    assert list(conditions_of(server)) == ["backup_failed"]
    server.run("python3", "-c", STRICT)
    server.run("rm", f"{FOLDER}/filler")
    assert list_backups(server) == [good]

    server.run("sh", "-ec", f"cd {FOLDER}; head -c 1000000 {good} >{CUT}")
    assert "damaged" in server.run("srpnode", "restore", f"{FOLDER}/{CUT}", check=False).stderr

    server.run("sh", "-ec", KILL)
    assert show(server, "Result", SERVICE) == "signal"
    assert "backup_failed" in conditions_of(server)
    assert {good, CUT} < set(list_backups(server))
    server.run("srpnode", "restore", "--check", f"{FOLDER}/{good}")

    server.run("systemctl", "start", SERVICE)
    assert conditions_of(server) == {}
    assert list_backups(server) == [Path(status_of(server)["backup"]["last"]["file"]).name, CUT]


@pytest.mark.long
def test_a_removal_stops_the_timer_and_a_new_installation_resumes_it(server):
    server.run("systemctl", "enable", "--now", TIMER)

    apt(server, "remove", "srpnode", "srpnode-web")
    assert show(server, "ActiveState", TIMER) != "active"
    install(server)

    assert show(server, "ActiveState", TIMER) == "active"


@pytest.mark.long
def test_history_on_another_disk_needs_the_documented_override(server):
    systemctl(server, "stop", "srpnode")
    server.run("sh", "-ec", "cp -a /var/lib/srpnode-http /srv/history")
    configure(server, f'http.state_dir = "/srv/history"\n{HISTORY}')

    assert server.run("systemctl", "start", SERVICE, check=False).returncode
    assert "ReadWritePaths=/srv/history" in server.run("journalctl", "-u", SERVICE).stdout
    override(server, SERVICE, "ReadWritePaths=/srv/history")
    server.run("systemctl", "start", SERVICE)


def fail_timer(machine):
    """Returns what this run has said."""
    machine.run("journalctl", "--rotate", "--vacuum-time=1us")
    assert machine.run("systemctl", "start", SERVICE, check=False).returncode
    return machine.run("journalctl", "--output=cat", "-u", SERVICE).stdout


@pytest.mark.long
@pytest.mark.parametrize("folder", [FOLDER, "/srv/fetched", "/home/fetched"])
def test_the_timer_says_how_it_can_write_into_the_folder_of_a_user(server, folder):
    server.run("install", "-d", "-m", "700", "-o", "nobody", "-g", "nogroup", folder)
    lines = ["ExecStart=", f"ExecStart=/usr/bin/srpnode backup {folder}/"]
    override(server, SERVICE, *lines)

    if folder != FOLDER:
        lines += re.findall(r"(?:ProtectHome|ReadWritePaths)=\S+", fail_timer(server))
        override(server, SERVICE, *lines)
    server.run("sh", "-ec", re.search("run `(.*)`", fail_timer(server))[1])
    override(server, SERVICE, *lines, f"ExecStartPost=+/bin/chown -R nobody {folder}")
    server.run("systemctl", "start", SERVICE)

    as_user = "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"
    server.run(*as_user, "sh", "-ec", f"srpnode restore --check {folder}/*.tar")
    server.run("rm", "-r", folder)


@pytest.mark.long
def test_a_credential_is_backed_up_once_the_timer_has_its_line(server):
    line, path = "LoadCredential=shop:/root/shop", "/run/credentials/srpnode.service/shop"
    server.run("sh", "-ec", f"umask 077; echo {'ab' * 32} >/root/shop")
    override(server, "srpnode", line)
    configure(server, f'access.federation_secret_file = "{path}"\n{HISTORY}')
    systemctl(server, "restart", "srpnode")

    assert "the same LoadCredential= line" in fail_timer(server)
    override(server, SERVICE, line)
    server.run("systemctl", "start", SERVICE)

    newest = status_of(server)["backup"]["last"]["file"]
    systemctl(server, "stop", "srpnode")
    server.path(f"{CONF}.d/test.toml").unlink()
    command = re.search("`(tar .*)`", server.run("srpnode", "restore", newest).stdout)[1]
    assert server.run("sh", "-ec", command.replace("BACKUP", newest)).stdout == "ab" * 32 + "\n"
    server.run("rm", "/root/shop")


@pytest.mark.long
def test_the_commands_for_a_container_back_up_and_restore(machine):
    """No container engine runs here. A unit has the image's user, files and read-only root."""
    back_up, restore = blocks("docs/server/backup.md", "sh", "In a container")
    systemctl(machine, "stop", "srpnode")
    shutil.copy(machine.path("/usr/share/srpnode/container.toml"), machine.path(f"{CONF}.d"))
    configure(machine, f"private_network = true\n{HISTORY}")

    def run(volume, script):
        return machine.run("sh", "-ec", f"V=/srv/{volume}\n{PODMAN}\n{script}").stdout

    run("old", f"{START}\nsrpnode publish news kept {shlex.join(LOGGED)}")
    info = run("old", f"{back_up}\nin_container srpnode info; systemctl stop node")
    assert "imported 1 record" in run("new", restore)

    said = run("new", f"{START}\nsrpnode listen news -n1 {shlex.join(LOGGED)}")
    assert '"kept"' in said
    assert info.endswith(run("new", "in_container srpnode info; systemctl stop node"))
    machine.run("rm", "-r", "/srv/old", "/srv/new", "/root/srpnode.tar")


@pytest.mark.long
def test_the_sandbox_lets_a_backup_reach_nats(machine):
    program = UNPACKED / "usr/sbin/nats-server"
    with tempfile.TemporaryDirectory() as store:
        command = machine.network(program, "-a", "127.0.0.1", "--auth=sesame", "-js", "-sd", store)
        with subprocess.Popen(command) as nats:
            try:
                machine.run("sh", "-ec", NATS_SECRET)
                configure(machine, NATS + HISTORY)
                systemctl(machine, "restart", "srpnode")
                machine.run("sh", "-ec", SEND.format(3))
                machine.run("systemctl", "start", SERVICE)
                lent = "/run/credentials/srpnode-http.service/nats"
                configure(machine, NATS.replace("/etc/srpnode-nats.secret", lent) + HISTORY)
                assert "the same LoadCredential= line" in fail_timer(machine)
                override(machine, SERVICE, "LoadCredential=nats:/etc/srpnode-nats.secret")
                machine.run("systemctl", "start", SERVICE)
                machine.run("rm", f"{FOLDER}/{list_backups(machine)[-1]}")
                configure(machine, NATS + HISTORY)
            finally:
                nats.kill()
    systemctl(machine, "stop", "srpnode")
    script = f"rm /etc/srpnode-nats.secret; srpnode restore {FOLDER}/*; rm -r {FOLDER}"

    said = machine.run("sh", "-ec", script).stdout

    assert "3 records of history" in said
    assert "--with-history" in said
    assert machine.run("stat", "-c%a %G", "/etc/srpnode-nats.secret").stdout == "640 srpnode-http\n"
    forget_history(machine)


class Client:
    """Runs in the old machine's network, where a file of the test stands in for DNS."""

    def __init__(self, machine, hosts, *program):
        self._log = hosts.with_name(program[-1].replace("/", "_"))
        bind = "unshare", "--mount", "sh", "-ec", f'mount --bind {hosts} /etc/hosts; exec "$@"', ""
        command = machine.network(*bind, *program, f"http://{NAME}:3516", f"{self._log}.state")
        with self._log.open("w") as log:
            self.process = subprocess.Popen(command, cwd=ROOT, stdin=subprocess.PIPE, stdout=log)

    def said(self, word):
        assert self.process.poll() is None
        lines = self._log.read_text().split("\n")[:-1]
        return [line.split()[1] for line in lines if line.startswith(word)]

    def close(self):
        self.process.kill()
        self.process.wait()


def await_new_events(clients):
    """Each client has consumed an event that the other one queued from now on."""
    counts = [len(client.said("queued")) for client in clients]
    wanted = {f"{name}-{count + 1}" for name, count in zip(("python", "node"), counts, strict=True)}
    eventually(
        lambda: all(wanted <= {*each.said("consumed")} for each in clients),
        str(wanted),
        nap_s=NAP_S,
    )


@pytest.mark.long
def test_running_clients_lose_and_repeat_nothing_in_a_move(tmp_path):
    hosts = tmp_path / "hosts"
    hosts.write_text(f"10.0.0.1 {NAME}\n")
    with booted(MAIN) as old, booted(OTHER) as new, contextlib.ExitStack() as stack:
        connect({"10.0.0.1": old, "10.0.0.2": new})
        install(old)
        install(new)
        old.run("sh", "-ec", SECRET)
        configure(old, f'{PUBLIC}[history]\nhosts = ["{NAME}"]\n')
        systemctl(old, "restart", "srpnode")
        before = json.loads(old.run("srpnode", "info", "--json").stdout)
        programs = (sys.executable, "-m", "tests.packaging.mover"), (node(), MOVER)
        clients = [
            stack.enter_context(contextlib.closing(Client(old, hosts, *at))) for at in programs
        ]
        await_new_events(clients)

        follow_manual(old, "With a backup", page="move.md")
        shutil.copy(old.path("/root/srpnode.tar"), new.path("/root"))
        follow_manual(new, "With a backup", block=1, page="move.md")
        hosts.write_text(f"10.0.0.2 {NAME}\n")

        await_new_events(clients)
        for client in clients:
            client.process.stdin.close()
        eventually(lambda: all(client.said("ended") for client in clients), "the writers to end")
        python, javascript = (client.said("queued") for client in clients)
        readers = [(client, how) for client in clients for how in ("consumed", "heard")]
        last = {python[-1], javascript[-1]}
        eventually(
            lambda: all(last <= {*at.said(how)} for at, how in readers), str(last), nap_s=NAP_S
        )
        for client, how in readers:
            assert sorted(client.said(how), key=lambda at: at[0]) == javascript + python
        after = json.loads(new.run("srpnode", "info", "--json").stdout)
        assert [(at["peerId"], at["web"]) for at in after] == [
            (at["peerId"], at["web"]) for at in before
        ]
        assert (conditions_of(new), list_strangers(new)) == ({}, [])
        assert process_ids(old) == [0, 0, 0]
        new.run("srpnode", "check")
