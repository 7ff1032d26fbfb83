"""The playbooks of examples/ansible on three booted machines, which share a private network."""

import contextlib
import hashlib
import json
import shlex
import shutil
import subprocess
import sys

import pytest

from srpnode import mint
from tests.packaging import writer
from tests.packaging.machine import ROOT, Machine, MachineError, connect
from tests.packaging.server import missing, package
from tests.support.base.waiting import DEADLINE_S, eventually
from tests.support.clients.release import COMMITS
from tests.support.servers.cluster import UNPACKED

pytestmark = [pytest.mark.full, pytest.mark.long, pytest.mark.xdist_group("playbook")]

PLAYBOOKS = ROOT / "examples/ansible"
# Servers that this playbook has set up run NATS 2.10.27.
OLD_PLAYBOOK = f"{COMMITS['0.4.0']}:examples/ansible/history.yml"
ADDRESSES = {
    "a1.example.org": "10.0.0.1",
    "a2.example.org": "10.0.0.2",
    "b.example.org": "10.0.0.3",
}
SECRET = "/var/lib/srpnode/node.secret"
URL = "http://127.0.0.1:3516"
WHERE = f"--cluster={writer.APPLICATION}", f"--subcluster={writer.ROOM}", f"--via={URL}"
# Ansible calls this in place of ssh. The last two arguments are a machine's PID and a command.
ENTER = """#!/bin/bash
exec nsenter --target "${@: -2:1}" --all env -i HOME=/root PATH=/usr/sbin:/usr/bin sh -c "${@: -1}"
"""


def shell(script, **options):
    return subprocess.run(["sh", "-ec", script], check=True, **options)


def introduce(machines):
    connect(dict(zip(ADDRESSES.values(), machines, strict=True)))
    for machine in machines:
        with machine.path("/etc/hosts").open("a") as hosts:
            hosts.writelines(f"{at} {name}\n" for name, at in ADDRESSES.items())


@pytest.fixture(scope="module")
def repository(tmp_path_factory):
    if reason := missing():
        pytest.skip(reason)
    directory = tmp_path_factory.mktemp("apt") / "srpnode"
    packages = package(), package("srpnode-web")
    subprocess.run([ROOT / "packaging/build-repo", directory, *packages], check=True)
    return directory


@pytest.fixture(scope="module")
def machines(repository):
    """Three servers after a run of srpnode.yml with groups.ini."""
    with contextlib.ExitStack() as stack:
        try:
            made = [stack.enter_context(contextlib.closing(Machine("trixie"))) for _ in ADDRESSES]
        except MachineError as error:
            pytest.skip(f"no machine can be booted here: {error}")
        introduce(made)
        for machine in made:
            machine.path("/etc/apt/sources.list").write_text("")
            shutil.copytree(repository, machine.path("/srv/srpnode"))
        play(made, PLAYBOOKS / "srpnode.yml")
        yield made


def newer_pin():
    """The variables for the NATS of Debian testing, if that has replaced the playbook's.

    A mirror keeps only one version, and a new one must not fail the gate.
    """
    deb = UNPACKED / "nats-server.deb"
    fields = ["dpkg-deb", "--show", "--showformat=${Version} ${Architecture}", deb]
    full_version, architecture = subprocess.check_output(fields, text=True).split()
    version, revision = full_version.rsplit("-", 1)
    pin = f"nats_version: {version}\n    nats_revision: {revision}\n"
    if pin in (PLAYBOOKS / "history.yml").read_text():
        return {}
    checksums = {architecture: hashlib.sha256(deb.read_bytes()).hexdigest()}
    return {"nats_version": version, "nats_revision": revision, "nats_sha256": checksums}


def play(machines, playbook, *options, succeeds=True):
    """Runs the Ansible of the first machine, from outside so that it can enter all of them."""
    folder = machines[0].path("/root")
    shutil.copy(playbook, folder)
    (folder / "enter").write_text(ENTER)
    (folder / "enter").chmod(0o755)
    inventory = (PLAYBOOKS / "groups.ini").read_text()
    for machine, (name, address) in zip(machines, ADDRESSES.items(), strict=True):
        variables = f"ansible_host={machine.leader} advertise={address} private_address={address}"
        inventory = inventory.replace(name, f"{name} {variables}")
    (folder / "groups.ini").write_text(inventory)
    variables = {
        "repository": "file:///srv/srpnode",
        "nats_mirror": "file:///srv/nothing",
        "nats_archive": "file:///srv/debian",
        **newer_pin(),
        "url_hosts": ["127.0.0.1"],
        "ansible_ssh_executable": "/root/enter",
        "ansible_ssh_transfer_method": "piped",
        "ansible_pipelining": True,
        "ansible_python_interpreter": "/usr/bin/python3",
    }
    script = f"""
        mount --rbind /proc proc
        mount --rbind /dev dev
        exec chroot . env -i HOME=/root LC_ALL=C.UTF-8 PATH=/usr/bin \
            ansible-playbook --inventory /root/groups.ini --user root \
            -e '{json.dumps(variables)}' {shlex.join(options)} /root/{playbook.name}
    """
    command = ["unshare", "--mount", "--net", "sh", "-ec", script]
    pipes = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
    done = subprocess.run(command, cwd=machines[0].directory, **pipes)
    assert (done.returncode == 0) == succeeds, done.stdout + done.stderr
    return done.stdout


def status(machine):
    return json.loads(machine.run("srpnode", "status", "--json", check=False).stdout)


def test_groups_are_not_linked_and_accept_the_same_token(machines):
    first, _, last = machines
    last.path("/etc/srpnode.toml.d/access.toml").write_text("access.require_token = true")
    last.run("srpnode", "reload")
    publish = (
        "srpnode",
        "publish",
        "said",
        "hi",
        "--cluster=a",
        "--subcluster=a-secret-of-enough-length",
    )

    token = mint(first.path(SECRET).read_text(), "alice")
    first.run(*publish, "--via=b.example.org", "--token", token)

    last.path("/etc/srpnode.toml.d/access.toml").unlink()
    last.run("srpnode", "reload")
    federations = [{row["host"] for row in status(machine)["federation"]} for machine in machines]
    pair = {"a1.example.org", "a2.example.org"}
    assert federations == [pair, pair, {"b.example.org"}]


def test_a_secret_that_differs_is_kept_and_reported(machines):
    secret = machines[-1].path(SECRET)
    shared = secret.read_text()
    secret.write_text("5e" * 32)

    assert play(machines, PLAYBOOKS / "srpnode.yml").count("may refuse the tokens") == 1
    assert secret.read_text() == "5e" * 32

    secret.unlink()
    assert "may refuse the tokens" not in play(machines, PLAYBOOKS / "srpnode.yml")
    assert secret.read_text() == shared


@pytest.fixture(scope="module")
def debian(machines, repository):
    """Gives each machine the NATS of Debian 13 as a source, and a mirror with that of testing."""
    mirror = repository.parent / "debian"
    shell(f"""
        install -D {UNPACKED}/old/nats-server.deb {mirror}/trixie/nats-server.deb
        install -D {UNPACKED}/nats-server.deb {mirror}/pool/main/n/nats-server/nats-server.deb
        dpkg-name {mirror}/pool/main/n/nats-server/nats-server.deb
        cd {mirror}/trixie
        dpkg-scanpackages . >Packages""")
    for machine in machines:
        shutil.copytree(mirror, machine.path("/srv/debian"))
        source = "deb [trusted=yes] file:/srv/debian/trixie ./"
        machine.path("/etc/apt/sources.list").write_text(source)
        machine.run("apt-get", "update")


def newest_nats():
    said = subprocess.check_output([UNPACKED / "usr/sbin/nats-server", "--version"], text=True)
    return said.strip().removeprefix("nats-server: v")


def running_nats(machine):
    fetch = (
        "import urllib.request as r; print(r.urlopen('http://127.0.0.1:8222/varz').read().decode())"
    )
    return json.loads(machine.run("python3", "-c", fetch).stdout)["version"]


def install_old_nats(machines, playbook):
    """Starts NATS 2.10.27 on one thread, which avoids a race at its start.

    Its Raft sender can read the system account before that is set. Such a server never responds
    to the others, so about one new cluster in twenty cannot place three replicas.
    """
    for machine in machines:
        machine.run("systemctl", "set-environment", "GOMAXPROCS=1")
    play(machines, playbook)
    for machine in machines:
        machine.run("systemctl", "unset-environment", "GOMAXPROCS")


def wait_for_history(machine):
    try:
        eventually(lambda: status(machine)["http"]["history"]["ready"], "the history")
    except AssertionError as error:
        error.add_note(status(machine)["http"]["history"]["error"])
        raise


def read_numbers(machine, count):
    lines = machine.run("srpnode", "listen", writer.EVENT, *WHERE, "-n", str(count)).stdout
    events = (line for line in map(json.loads, lines.splitlines()) if "event" in line)
    return sorted((event["data"] for event in events), key=int)


def test_nats_is_upgraded_without_loss_while_a_client_writes(machines, debian, tmp_path):
    released = subprocess.check_output(["git", "show", OLD_PLAYBOOK], cwd=ROOT, text=True)
    (at_once := tmp_path / "history.yml").write_text(released.replace("serial: 1", ""))
    install_old_nats(machines, at_once)
    assert {*map(running_nats, machines)} == {"2.10.27"}
    for machine in machines:  # until the next play, only the log gets the events
        with machine.path("/etc/srpnode.toml.d/history.toml").open("a") as settings:
            settings.write("gossip = false\n")
        machine.run("srpnode", "reload")
    wait_for_history(machines[0])
    limited = play(machines, PLAYBOOKS / "history.yml", "--limit=b.example.org", succeeds=False)
    forged = json.dumps({"nats_sha256": dict.fromkeys(("amd64", "arm64"), "0" * 64)})
    unverified = play(machines, PLAYBOOKS / "history.yml", "-e", forged, succeeds=False)
    assert "beside another version" in limited
    assert "checksum" in unverified
    assert {*map(running_nats, machines)} == {"2.10.27"}
    command = machines[0].network(sys.executable, writer.__file__, URL)
    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)

    with subprocess.Popen(command, text=True, **pipes) as client:
        confirmed = [client.stdout.readline().strip() for _ in range(10)]
        play(machines, PLAYBOOKS / "history.yml")
        client.stdin.close()
        confirmed += client.stdout.read().split()

    assert client.returncode == 0
    assert machines[0].path("/var/backups/srpnode-before-nats-upgrade.srph").stat().st_size > 1000
    for machine in machines:
        assert running_nats(machine) == newest_nats()
        assert read_numbers(machine, len(confirmed)) == confirmed
        assert "history_unsound" not in {each["name"] for each in status(machine)["conditions"]}
        assert machine.run("apt-mark", "showhold").stdout == "nats-server\n"


def test_servers_without_nats_get_the_newest_and_share_a_history(machines, debian):
    for machine in machines:
        machine.run("dpkg", "--purge", "--force-hold", "nats-server")
        machine.run("rm", "-rf", "/var/lib/nats")

    play(machines, PLAYBOOKS / "history.yml")

    machines[0].run("srpnode", "publish", writer.EVENT, "0", *WHERE, f"--timeout={DEADLINE_S}")
    assert read_numbers(machines[-1], 1) == ["0"]
    assert {*map(running_nats, machines)} == {newest_nats()}
    assert "changed=0" in play(machines, PLAYBOOKS / "history.yml", "--limit=b.example.org")


def test_the_playbook_has_the_nats_of_debian_testing():
    assert not newer_pin(), "measure it with bench/durability.py, and put it into the playbook"
