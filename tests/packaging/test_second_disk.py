"""History on a second disk: the manual's move, restores onto it, and what `check` says of it."""

import json
import re
import time

import pytest

from tests.packaging import filling
from tests.packaging.booting import MAIN, booted
from tests.packaging.server import (
    CONF,
    HISTORY,
    LOGGED,
    NAP_S,
    apt,
    conditions_of,
    configure,
    forget_history,
    install,
    override,
    show,
    systemctl,
)
from tests.support.base.waiting import eventually
from tests.support.clients.manual import blocks

pytestmark = pytest.mark.full

OWN = "/var/lib/srpnode-http"
MOVED = "/mnt/data/history"
BACKUP = "/root/second-disk.tar"  # other tests leave a srpnode.tar on the shared machine
PRIVATE = f"private_network = true\n{HISTORY}"
CLEAN_UP = f"""umount {OWN}; rm -rf {OWN} {BACKUP}; umount /mnt/data; rm -r /mnt/data
: >/etc/fstab; systemctl daemon-reload"""
GIGABYTE_S = 1500  # its backup takes 40 CPU seconds and its restore 80, beside all other tests
PEAK = """import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True)
print(1024 * resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)"""


def store(machine, text="kept"):
    assert "committed" in machine.run("srpnode", "publish", "news", text, *LOGGED).stdout


def read_first(machine):
    return machine.run("srpnode", "listen", "news", "-n1", *LOGGED).stdout


def move_by_the_manual(machine):
    (script,) = blocks("docs/server/storage.md", "sh", "Move history to a second disk")
    done = machine.run("sh", "-ec", script)
    assert OWN not in done.stderr


def check(machine):
    return machine.run("srpnode", "check", check=False).stderr


def follow_check(machine, cause):
    """Runs the remedy that `check` prints for this cause."""
    found = re.search(rf"{cause}.*; run `(.*)`", said := check(machine))
    assert found, said
    machine.run("sh", "-ec", found[1])


@pytest.fixture
def server(machine):
    """It has stored one event, and has an empty second disk."""
    forget_history(machine)
    configure(machine, PRIVATE)
    systemctl(machine, "restart", "srpnode")
    store(machine)
    machine.run("sh", "-ec", "mkdir -p /mnt/data; mount -t tmpfs -o mode=755 none /mnt/data")
    yield machine
    systemctl(machine, "stop", "srpnode")
    machine.run("sh", "-c", CLEAN_UP)
    forget_history(machine)


def test_history_moves_by_the_manual_and_is_restored_there_twice(server):
    move_by_the_manual(server)

    assert '"kept"' in read_first(server)
    server.run("srpnode", "backup", BACKUP)
    systemctl(server, "stop", "srpnode")
    server.run("sh", "-ec", "rm /mnt/data/srpnode-http/history.sqlite*")
    said = [server.run("srpnode", "restore", BACKUP).stdout for _ in range(2)]
    assert [re.search(r"imported (\d+)", each)[1] for each in said] == ["1", "0"]
    assert "systemctl enable --now srpnode-backup.timer" in said[0]
    systemctl(server, "start", "srpnode")
    assert '"kept"' in read_first(server)
    server.run("test", "-s", "/mnt/data/srpnode-http/history.sqlite")


@pytest.mark.long
def test_a_moved_history_is_backed_up_missed_and_purged(server):
    move_by_the_manual(server)
    server.run("sh", "-ec", "systemctl start srpnode-backup; rm -r /var/backups/srpnode")

    systemctl(server, "stop", "srpnode")
    server.run("umount", OWN)
    follow_check(server, f"{OWN} is not mounted")
    assert '"kept"' in read_first(server)

    server.path(f"{CONF}.d/test.toml").unlink()
    apt(server, "purge", "srpnode", "srpnode-web")
    assert server.run("ls", "-A", "/mnt/data/srpnode-http").stdout == ""
    install(server)


@pytest.mark.long
def test_check_replaces_a_link_that_systemd_refuses(server):
    systemctl(server, "stop", "srpnode")
    server.run("sh", "-ec", f"mv {OWN} {MOVED}; ln -s {MOVED} {OWN}")

    assert "systemd refuses the link" in check(server)
    assert server.run("systemctl", "start", "srpnode-http", check=False).returncode

    follow_check(server, "systemd refuses the link")
    systemctl(server, "restart", "srpnode")

    assert OWN not in check(server)
    assert '"kept"' in read_first(server)


def use_moved_folder(server):
    systemctl(server, "stop", "srpnode")
    server.run("cp", "-a", OWN, MOVED)
    configure(server, f'http.state_dir = "{MOVED}"\n{PRIVATE}')
    override(server, "srpnode-http", f"ReadWritePaths={MOVED}")


@pytest.mark.parametrize(
    "volume",
    [f"rm -r {MOVED}", pytest.param(f"rm -r {MOVED}; mkdir {MOVED}", marks=pytest.mark.long)],
)
def test_a_restore_gives_a_new_folder_to_its_service(server, volume):
    use_moved_folder(server)
    server.run("srpnode", "backup", BACKUP)
    server.run("sh", "-ec", volume)
    server.path(f"{CONF}.d/test.toml").unlink()
    override(server, "srpnode-http")

    said = server.run("srpnode", "restore", BACKUP, "--allow", MOVED).stdout

    override(server, "srpnode-http", re.search(r"add (ReadWritePaths=\S+)", said)[1])
    systemctl(server, "start", "srpnode")
    assert '"kept"' in read_first(server)
    store(server, "new")


@pytest.mark.long
def test_check_names_each_reason_why_history_cannot_be_opened(server):
    use_moved_folder(server)
    faults = {
        f"chown -R root {MOVED}": "cannot write to",
        f"chmod 400 {MOVED}/history.sqlite": "cannot write to",
        "chmod 700 /mnt/data": "cannot reach",
    }
    for fault, cause in faults.items():
        server.run("sh", "-ec", f"systemctl stop srpnode; {fault}; systemctl start srpnode")
        follow_check(server, cause)
        assert "http.state_dir" not in check(server), fault
        store(server, fault)

    systemctl(server, "stop", "srpnode")
    server.run("chmod", "777", MOVED)
    assert f"chmod 700 {MOVED}" in check(server)
    server.run("sh", "-ec", f"chmod 700 {MOVED}; mount -o remount,ro /mnt/data")
    assert f"the disk of {MOVED} is read-only" in check(server)
    assert (
        "hides /home/a"
        in server.run("srpnode", "check", "--set=http.state_dir=/home/a", check=False).stderr
    )
    server.run("sh", "-ec", f"mount -o remount,rw /mnt/data; seq 999 >{MOVED}/history.sqlite")
    systemctl(server, "start", "srpnode")
    eventually(lambda: "history.sqlite is damaged" in check(server), "the cause", nap_s=NAP_S)


@pytest.mark.long
def test_check_gives_a_service_nothing_that_its_own_link_names(server):
    systemctl(server, "stop", "srpnode")
    server.run("ln", "-sf", "/mnt/data/file", database := f"{OWN}/history.sqlite")
    assert "ReadWritePaths=/mnt/data" in check(server)

    server.run("chown", "-h", "srpnode-http", database)

    assert "/mnt/data" not in check(server)


@pytest.mark.long
def test_check_accepts_a_history_of_root_that_no_application_uses(server):
    use_moved_folder(server)
    server.run("chown", "root", f"{MOVED}/history.sqlite")
    assert "cannot write to" in check(server)

    configure(server, f'http.state_dir = "{MOVED}"')

    server.run("srpnode", "check")


@pytest.mark.long
def test_a_gigabyte_starts_moves_and_is_restored_twice_within_200_mb(tmp_path_factory):
    count = 480_000
    disk, spare = (tmp_path_factory.mktemp(name) for name in ("disk", "spare"))
    disk.chmod(0o755)
    spare.chmod(0o1777)
    with booted(MAIN, f"--bind={disk}:/mnt/data", f"--bind={spare}:/var/tmp") as machine:
        install(machine)
        configure(machine, PRIVATE)
        systemctl(machine, "restart", "srpnode")
        store(machine)
        systemctl(machine, "stop", "srpnode")
        filling.fill(machine.path(f"{OWN}/history.sqlite"), count)
        assert machine.path(f"{OWN}/history.sqlite").stat().st_size > 10**9

        systemctl(machine, "start", "srpnode")
        store(machine, "large")
        started_s = int(show(machine, "ExecMainStartTimestampMonotonic", "srpnode-http")) / 1e6
        print(f"an event was stored {time.monotonic() - started_s:.1f} s after the start")
        move_by_the_manual(machine)
        machine.run("srpnode", "backup", "/var/tmp/srpnode.tar", deadline_s=GIGABYTE_S)
        systemctl(machine, "stop", "srpnode")
        machine.run("sh", "-ec", f"rm {OWN}/history.sqlite*")

        peaks = []
        for expected in (count + 2, 0):
            restore = "srpnode", "restore", "/var/tmp/srpnode.tar", "--json"
            done = machine.run("python3", "-c", PEAK, *restore, deadline_s=GIGABYTE_S)
            said, _, peak = done.stdout.rpartition("}")
            print(f"the restore took {int(peak) // 10**6} MB")
            assert json.loads(said + "}")["imported"] == expected
            peaks.append(int(peak))
        assert max(peaks) < 200_000_000
        assert peaks[1] - peaks[0] < 40_000_000  # a cache, and nothing for each record

        systemctl(machine, "start", "srpnode")
        assert '"kept"' in read_first(machine)
        assert "history_missing" not in conditions_of(machine)
        machine.run("sh", "-ec", f"systemctl stop srpnode; rm {OWN}/* /var/tmp/srpnode.tar")
