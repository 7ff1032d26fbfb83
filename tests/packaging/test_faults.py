"""The installed server on a machine that pauses, lacks something, or loses a process."""

import re

import pytest

from tests.packaging.booting import MAIN, OTHER, booted
from tests.packaging.machine import Machine
from tests.packaging.server import (
    CONF,
    HISTORY,
    LOGGED,
    NAP_S,
    UNITS,
    UNLIMITED,
    Pinging,
    conditions_of,
    configure,
    install,
    journal_of,
    override,
    process_ids,
    publish_event,
    show,
    stored_packets,
    systemctl,
    wait_active,
    wait_logged,
    wait_verdict,
)
from tests.support.base.waiting import eventually

pytestmark = pytest.mark.full

PAUSE_S = 30


def test_all_three_continue_after_a_pause_of_half_a_minute(machine):
    publish_event(machine, "before the pause")
    before, packets = process_ids(machine), stored_packets(machine)

    machine.pause(PAUSE_S)

    wait_logged(machine, "the node was paused")
    eventually(lambda: conditions_of(machine).keys() == {"private_address"}, "health", nap_s=1)
    assert process_ids(machine) == before
    assert stored_packets(machine) >= packets > 0


def test_the_watchdog_revives_a_node_that_stands_still(machine):
    assert {show(machine, "WatchdogUSec", unit) for unit in UNITS} == {"1min"}
    override(machine, "srpnode", "WatchdogSec=6s")  # to save time
    pid = str(systemctl(machine, "restart", "srpnode")[0])

    machine.run("kill", "-STOP", pid)

    wait_active(machine, other_than=pid)
    assert "Watchdog timeout" in journal_of(machine)
    assert Pinging(machine, 0.5).result()["answered"] > 0


def test_a_crash_loses_no_datagram_that_was_still_in_the_socket(machine: Machine) -> None:
    configure(machine, UNLIMITED)
    machine.run("systemctl", "reload", "srpnode")
    pid = wait_active(machine)
    info = machine.run("srpnode", "info", "--json").stdout
    pinging = Pinging(machine, 4.0)
    machine.run("kill", "-KILL", pid)
    assert wait_active(machine, other_than=pid)
    result = pinging.result()
    assert result["answered"] >= result["sent"] - 2, result  # those being handled at that moment
    process_ids(machine)
    assert machine.run("srpnode", "info", "--json").stdout == info
    assert "systemd restarted the node" in machine.run("srpnode", "status", "--json").stdout


def test_a_crashed_node_waits_for_no_other_process(machine):
    override(machine, "srpnode-http", "KillSignal=SIGHUP", "TimeoutStopSec=infinity")
    node, web, http = process_ids(machine)

    machine.run("kill", "-KILL", str(node))

    try:
        wait_active(machine, other_than=str(node))
        eventually(
            lambda: show(machine, "MainPID", "srpnode-web") not in ("0", str(web)), "gateway"
        )
        assert show(machine, "MainPID", "srpnode-http") == str(http)
    finally:
        machine.run("kill", "-TERM", str(http))
    assert all(process_ids(machine))


@pytest.mark.parametrize("part", [1, 2], ids=["gateway", "http"])
def test_a_crashed_part_restarts_alone_and_the_journal_of_the_server_says_so(machine, part):
    before = process_ids(machine)

    machine.run("kill", "-KILL", str(before[part]))

    eventually(lambda: process_ids(machine)[part] not in (0, before[part]), "a new process")
    assert [a != b for a, b in zip(before, process_ids(machine), strict=True)].count(True) == 1
    text = f"{['gateway', 'HTTP service'][part - 1]} failed: signal, status KILL"
    wait_logged(machine, text)


def is_pausing(machine, unit):
    said = machine.run("systemctl", "status", f"srpnode-retry@{unit}", check=False).stdout
    return "sleep 4" in said


def test_a_missing_volume_has_a_reason_and_is_retried_after_a_pause(machine):
    configure(machine, f'http.state_dir = "/mnt/data/history"\n{HISTORY}')
    override(machine, "srpnode-http", "ReadWritePaths=/mnt/data/history")
    assert "/mnt/data/history does not exist" in machine.run("srpnode", "check").stderr

    machine.run("systemctl", "restart", "srpnode")

    reason = r"the HTTP service failed: .*/mnt/data/history: No such file"
    eventually(lambda: re.search(reason, journal_of(machine)), reason, nap_s=NAP_S)
    eventually(lambda: is_pausing(machine, "srpnode-http"), "a pause", nap_s=NAP_S)
    wait_verdict(machine, "failing: 1 critical condition (http_down")
    machine.run("install", "-d", "-o", "srpnode-http", "/mnt/data/history")
    wait_verdict(machine, "serving, with 1 warning (private_address)")
    assert "committed" in machine.run("srpnode", "publish", "news", "kept", *LOGGED).stdout


def test_a_part_that_cannot_start_has_a_reason_and_is_retried_after_a_pause(machine):
    configure(machine, 'http.listen = "127.0.0.1:9511"')  # the metrics have this port
    assert "TCP port 9511 is taken" in machine.run("srpnode", "check").stderr

    machine.run("systemctl", "restart", "srpnode-http", check=False)

    wait_logged(machine, "the HTTP service failed: http.listen")
    eventually(lambda: is_pausing(machine, "srpnode-http"), "a pause", nap_s=NAP_S)
    assert "http.listen" in conditions_of(machine)["http_down"]
    configure(machine, "")
    machine.run("srpnode", "reload")  # it waits for the next attempt
    assert all(process_ids(machine))


@pytest.mark.parametrize("fault", ["configuration", pytest.param("set-up", marks=pytest.mark.long)])
def test_a_node_that_cannot_start_is_retried_after_a_pause_and_keeps_its_events(machine, fault):
    publish_event(machine, "before the restart")
    packets, before = stored_packets(machine), process_ids(machine)
    if fault == "configuration":
        configure(machine, "[unclosed")
    else:
        override(machine, "srpnode", "ReadWritePaths=/mnt/absent")

    assert machine.run("systemctl", "restart", "srpnode", check=False).returncode != 0

    wait_logged(machine, "test.toml:1" if fault == "configuration" else "/mnt/absent")
    eventually(lambda: is_pausing(machine, "srpnode"), "a pause", nap_s=NAP_S)
    configure(machine, "")
    override(machine, "srpnode")
    wait_active(machine)
    assert not set(process_ids(machine)) & {0, *before}
    assert stored_packets(machine) >= packets > 0


@pytest.mark.long
def test_the_metrics_follow_when_their_address_appears(machine):
    configure(machine, 'metrics.listen = "100.64.0.1:9511"')
    assert "warning: metrics.listen: no interface" in machine.run("srpnode", "check").stderr
    machine.run("systemctl", "restart", "srpnode")
    wait_logged(machine, "metrics_down: metrics.listen: TCP port 9511 of 100.64.0.1")

    machine.run("ip", "address", "add", "100.64.0.1/32", "dev", "lo", "scope", "host")

    eventually(
        lambda: "100.64.0.1:9511" in machine.run("ss", "-tln").stdout, "metrics", nap_s=NAP_S
    )
    machine.run("ip", "address", "del", "100.64.0.1/32", "dev", "lo")
    assert "metrics_down" not in conditions_of(machine)


@pytest.mark.parametrize("debian", [MAIN, pytest.param(OTHER, marks=pytest.mark.long)])
def test_all_three_serve_in_a_container_that_may_not_create_namespaces(debian):
    with booted(debian, "--system-call-filter=~unshare") as machine:
        probe = machine.run("systemd-run", "--pipe", "unshare", "--mount", "true", check=False)
        assert "Operation not permitted" in probe.stderr
        machine.path(CONF).write_text(HISTORY)  # as cloud-init would, before the packages

        install(machine)

        assert "committed" in machine.run("srpnode", "publish", "news", "kept", *LOGGED).stdout
        for pid in process_ids(machine):
            state = machine.run("cat", f"/proc/{pid}/status").stdout
            assert {"NoNewPrivs:\t1", "Seccomp:\t2", f"CapBnd:\t{0:016}"} <= {*state.splitlines()}
            assert "\nUid:\t0\t" not in state
