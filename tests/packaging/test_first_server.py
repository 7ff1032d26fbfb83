"""The examples that set up a first server from an apt repository."""

import json
import shutil
import subprocess

import pytest

from tests.packaging.booting import MAIN, OTHER, booted, repository_of
from tests.packaging.machine import ROOT, Machine
from tests.packaging.server import CONF, package, wait_active

pytestmark = [pytest.mark.full, pytest.mark.long]

PUBLIC = "203.0.113.9"
REPOSITORY = "https://srpnode.example/apt"  # as the examples name it


@pytest.fixture
def machine(request, tmp_path):
    """A machine without srpnode, and without the repository in its sources."""
    with booted(request.param) as machine, repository_of(machine, tmp_path / "apt") as repository:
        packages = package(), package("srpnode-web")
        subprocess.run([ROOT / "packaging/build-repo", repository, *packages], check=True)
        yield machine


def check_first_server(machine: Machine) -> None:
    wait_active(machine)
    info = json.loads(machine.run("srpnode", "info", "--json").stdout)
    assert [entry["address"] for entry in info] == [PUBLIC, PUBLIC]
    assert "ufw allow srpnode" in machine.run("ufw", "show", "added").stdout


@pytest.mark.parametrize("machine", [MAIN], indirect=True)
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


@pytest.mark.parametrize("machine", [OTHER], indirect=True)
def test_ansible_sets_up_a_first_server(machine: Machine) -> None:
    shutil.copytree(ROOT / "examples/ansible", machine.path("/root"), dirs_exist_ok=True)
    variables = f"repository=http://127.0.0.1:8000 advertise={PUBLIC}"
    where = ["-i", "/root/inventory.ini", "--limit=node1*", "--connection=local", "-e", variables]
    environment = ["HOME=/root", "LC_ALL=C.UTF-8", "ANSIBLE_PIPELINING=1"]
    command = [*environment, "ansible-playbook", *where, "/root/srpnode.yml"]
    machine.run(*command)
    check_first_server(machine)
    remotes = json.loads(machine.run("srpnode", "status", "--json").stdout)["federation"]
    assert [row["host"] for row in remotes] == [f"node{n}.example.org" for n in (1, 2, 3)]
    assert "changed=0" in machine.run(*command).stdout
