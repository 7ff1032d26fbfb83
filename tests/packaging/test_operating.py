"""The installed server under systemd: its one name, reloads, restarts and `check`."""

import json
import re
import subprocess

import pytest

from tests.packaging import settings
from tests.packaging.machine import ROOT
from tests.packaging.server import (
    CONF,
    HISTORY,
    LOGGED,
    UNITS,
    apt,
    conditions_of,
    configure,
    forget_history,
    install,
    journal_of,
    override,
    process_ids,
    show,
    started_at_boot,
    status_of,
    systemctl,
    wait_verdict,
)
from tests.support.base.waiting import eventually
from tests.support.clients.manual import blocks

pytestmark = pytest.mark.full

READINESS = "import urllib.request as r; print(r.urlopen('http://127.0.0.1:9511/readyz').read())"
OLD_BACKUP = """
(cd /; tar -cf /root/srpnode.tar --exclude=var/lib/srpnode-http etc/srpnode* var/lib/srpnode*)
srpnode history export /root/history.srph
"""


def test_reload_takes_over_and_a_bad_edit_changes_nothing(machine):
    pid, conf = show(machine, "MainPID"), machine.path(CONF)
    conf.write_text(conf.read_text() + "[limits]\nreplicated_per_minute = 99\n")
    machine.run("systemctl", "reload", "srpnode")
    assert "applied: limits.replicated_per_minute" in journal_of(machine)

    conf.write_text(conf.read_text().replace("per_minute", "per_minutes"))

    assert machine.run("systemctl", "reload", "srpnode", check=False).returncode == 1
    assert f"{CONF}:" in journal_of(machine)
    assert "nearest known one is limits.replicated_per_minute" in journal_of(machine)
    assert (show(machine, "ActiveState"), show(machine, "MainPID")) == ("active", pid)


@pytest.mark.long
def test_a_changed_listen_address_needs_only_a_restart(machine):
    drop_in = machine.path(f"{CONF}.d/address.toml")
    drop_in.write_text('[[listen]]\naddress = "127.0.0.1"\n' * 2)
    machine.run("systemctl", "restart", "srpnode")
    assert "127.0.0.1:3511" in subprocess.check_output(machine.network("ss", "-uln"), text=True)


@pytest.mark.long
def test_an_unreadable_drop_in_folder_fails_check_and_reload(machine):
    machine.path(f"{CONF}.d").chmod(0o750)
    try:
        assert "srpnode cannot read it" in machine.run("srpnode", "check", check=False).stderr
        assert machine.run("systemctl", "reload", "srpnode", check=False).returncode == 1
        assert "the last reload was refused" in machine.run("srpnode", "status").stdout
    finally:
        machine.path(f"{CONF}.d").chmod(0o755)
    machine.run("systemctl", "reload", "srpnode")


def test_the_documented_overrides_allow_a_low_port_and_another_state_dir(machine):
    manual = (ROOT / "docs/reference/deployment.md").read_text()
    listed = re.findall(r"^\* .* needs `[A-Z].*", manual, re.M)
    lines = re.findall(r"`([A-Z]\w+=\w+)`", "".join(listed).replace("DIRECTORY", "STATE"))
    override(machine, "srpnode", *(line.replace("STATE", "/srv/state") for line in lines))
    configure(machine, 'state_dir = "/srv/state"\nlisten = [{port = 443}, {}]')
    machine.run("install", "-d", "-o", "srpnode", "/srv/state")

    machine.run("systemctl", "restart", "srpnode")

    machine.run("srpnode", "ping", "-n", "1", "127.0.0.1:443")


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


def test_the_manual_restores_the_two_files_of_an_earlier_release(machine):
    (restore,) = blocks("CHANGELOG.md", "sh", "Backups of 0.7.0 and earlier")
    forget_history(machine)  # that of an earlier test would count as missing
    machine.path(CONF).write_text(f"private_network = true\n{HISTORY}")
    systemctl(machine, "restart", "srpnode")
    machine.run("srpnode", "publish", "news", "kept", *LOGGED)
    info, conf = machine.run("srpnode", "info").stdout, machine.path(CONF).read_text()
    machine.run("sh", "-ec", OLD_BACKUP)
    apt(machine, "purge", "srpnode", "srpnode-web")
    install(machine)
    assert machine.run("srpnode", "info").stdout != info

    assert machine.run("sh", "-ec", restore).stdout.endswith(info)

    assert machine.path(CONF).read_text() == conf
    assert '"kept"' in machine.run("srpnode", "listen", "news", "-n1", *LOGGED).stdout
    forget_history(machine)


@pytest.mark.parametrize("command", ["info", "doctor"])
def test_a_command_right_after_the_start_sees_the_whole_server(machine, command):
    configure(machine, "private_network = true")
    for unit in ("srpnode-web", "srpnode-http"):
        override(machine, unit, "ExecStartPre=/bin/sleep 2")

    script = f"systemctl restart srpnode; srpnode {command} --json"
    rows = json.loads(machine.run("sh", "-ec", script).stdout)

    if command == "info":
        assert [entry["web"]["port"] for entry in rows] == [3515, 3515]
    else:
        assert [finding for finding in rows if finding["state"] != "fine"] == []


def test_stop_returns_when_all_three_have_stopped(machine):
    override(machine, "srpnode-http", "ExecStop=/bin/sleep 2")

    machine.run("systemctl", "stop", "srpnode")

    assert {show(machine, "ActiveState", unit) for unit in UNITS} == {"inactive"}
    assert "stopping: SIGTERM" in journal_of(machine)
    eventually(lambda: "3511" not in machine.run("ss", "-uln").stdout, "systemd closes the sockets")


@pytest.mark.long
def test_one_name_starts_stops_enables_and_disables_all_three(machine):
    assert systemctl(machine, "disable", "--now", "srpnode") == [0, 0, 0]
    assert started_at_boot(machine) == set()
    machine.path(CONF).write_text("# mine\n")
    machine.run("sh", "-c", "dpkg --install /root/srpnode*.deb")  # as an upgrade would
    assert machine.path(CONF).read_text() == "# mine\n"
    assert started_at_boot(machine) == set()
    assert process_ids(machine) == [0, 0, 0]

    assert all(systemctl(machine, "enable", "--now", "srpnode"))
    assert started_at_boot(machine) == set(UNITS)


@pytest.mark.long
def test_history_that_nobody_serves_shows_everywhere(machine):
    configure(machine, f"private_network = true\n{HISTORY}")
    machine.run("systemctl", "disable", "--now", "srpnode-http")
    assert "nothing is stored without the HTTP service" in machine.run("srpnode", "check").stderr

    machine.run("systemctl", "reload", "srpnode")

    summary = "serving, with 1 warning (history_unserved); 0 peers, 0 gateway sessions"
    wait_verdict(machine, summary)
    doctor = machine.run("srpnode", "doctor", check=False)
    assert summary in doctor.stdout
    assert doctor.returncode == 1
    assert "serving, with 1 warning" in machine.run("srpnode", "status").stdout
    strict = READINESS.replace("readyz", "readyz?strict")
    assert "history_unserved" in machine.run("python3", "-c", strict).stdout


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
    before = process_ids(machine)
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
