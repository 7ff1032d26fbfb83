"""From the packages to a private page with history behind Caddy, and the mishaps of that day."""

import re
import shutil

import pytest

from tests.packaging.booting import MAIN, booted
from tests.packaging.machine import ROOT
from tests.packaging.server import (
    CONF,
    NAP_S,
    configure,
    install,
    journal_of,
    process_ids,
    status_of,
    wait_active,
    wait_logged,
)
from tests.support.base.waiting import eventually

pytestmark = pytest.mark.full

URL = "https://node.example.org"
CADDY = ROOT / "build/proxies"
# Caddy uses only its own certificate authority, and the machine has no route to another.
CADDY_OPTIONS = "{\nlocal_certs\nskip_install_trust\n}\n"
TRUST = "SSL_CERT_FILE=/var/lib/caddy/.local/share/caddy/pki/authorities/local/root.crt"
# The real limits belong to the host, so files cover them. The service notes them when it starts,
# and a wrapper notes each sync.
OBSERVE = r"""
mount -t tmpfs tmpfs /proc/sys/net/core
echo 212992 | tee /proc/sys/net/core/rmem_max /proc/sys/net/core/wmem_max
echo net.core.rmem_max=33554432 >/etc/sysctl.d/99-own.conf
mkdir /etc/systemd/system/srpnode.service.d
printf '[Service]\nExecStartPre=+sh -c "cp /proc/1/root/proc/sys/net/core/* /var/lib/srpnode"' \
    >/etc/systemd/system/srpnode.service.d/note.conf
printf '#!/bin/sh\necho "$@" >>/root/synced' >/usr/sbin/sync
chmod +x /usr/sbin/sync
"""
on_one_machine = pytest.mark.xdist_group("first day")


@pytest.fixture(scope="module")
def new_machine():
    with booted(MAIN) as machine:
        machine.run("sh", "-ec", OBSERVE)
        install(machine)
        machine.limits = machine.run("sh", "-c", "cat /var/lib/srpnode/?mem_max").stdout.split()
        yield machine


def install_caddy(machine):
    """Does what its package does."""
    for path in ("usr/bin/caddy", "lib/systemd/system/caddy.service"):
        (source,) = CADDY.glob(f"**/{path}")
        shutil.copy(source, machine.path(path))
    machine.run("useradd", "--system", "--create-home", "--home-dir=/var/lib/caddy", "caddy")
    machine.path("/etc/caddy").mkdir()
    default = (CADDY / "etc/caddy/Caddyfile").read_text()
    machine.path("/etc/caddy/Caddyfile").write_text(CADDY_OPTIONS + default)


@on_one_machine
def test_the_buffer_limits_apply_before_the_first_start(new_machine):
    assert new_machine.limits == ["33554432", "4194304"]


@on_one_machine
def test_the_packages_sync_what_they_create(new_machine):
    assert new_machine.path("/root/synced").read_text().splitlines() == [
        f"{CONF}.dpkg-tmp",
        "/etc",
        "--file-system /etc",
        "/etc/ufw/applications.d/srpnode-web.dpkg-tmp",
        "/etc/ufw/applications.d",
        "--file-system /etc",
    ]


@on_one_machine
@pytest.mark.skipif(not CADDY.exists(), reason="caddy is missing: make proxies")
def test_the_installed_file_and_doctor_lead_to_a_private_site_with_history(new_machine):
    def run(*words):
        return machine.run(TRUST, "COLUMNS=80", *words).stdout

    machine = new_machine
    run("ip", "address", "add", "203.0.113.9/32", "dev", "lo")
    machine.path("/etc/hosts").write_text("127.0.0.1 localhost\n203.0.113.9 node.example.org\n")
    run("sed", "-i", r"s/^#\(\S\)/\1/", CONF)
    run("srpnode", "reload")

    first, *commands, _ping = re.findall(r"(?m)^    (\S.*)", run("srpnode", "doctor"))[-4:]
    assert first == "apt install -y caddy"
    install_caddy(machine)
    run("sh", "-ec", "\n".join(commands))
    eventually(lambda: f"{URL} lists" in run("srpnode", "doctor"), "a certificate", nap_s=NAP_S)

    assert run("curl", "-sw%{redirect_url}", URL) == f"{URL}/srp/"
    run("sh", "-c", "mkdir -p /var/www/srpnode && echo mine >/var/www/srpnode/index.html")
    assert run("curl", "-s", URL) == "mine\n"
    publish = (
        "srpnode",
        "publish",
        "said",
        "hi",
        "--cluster=hello",
        "--subcluster=a-secret-of-enough-length",
        "--via",
        URL,
    )
    assert "requires an access token" in machine.run(TRUST, *publish, check=False).stderr
    run(*publish, "--token", run("srpnode", "token", "alice").strip())
    eventually(lambda: "1 event since" in run("srpnode", "status"), "a stored event", nap_s=NAP_S)


def test_without_its_file_the_server_waits_and_names_the_remedy(machine):
    configure(machine, "access.require_token = true")
    machine.path(CONF).unlink()
    try:
        assert machine.run("systemctl", "restart", "srpnode", check=False).returncode != 0
        wait_logged(machine, f"{CONF} is missing")
        assert "/.srpnode" not in journal_of(machine)
    finally:
        machine.run("sh", "-c", re.search("`(.*?)`", machine.run("srpnode", "check").stderr)[1])

    wait_active(machine)
    eventually(lambda: all(process_ids(machine)), "all three processes", nap_s=NAP_S)
    assert status_of(machine)["access"]["tokens"] == "required"
