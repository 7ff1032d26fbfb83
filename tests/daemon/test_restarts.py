"""`status` and `doctor` mention for a day that systemd has restarted a process after a failure."""

import json
import os
import sys
import time

import pytest

from srpnode.cli.main import main
from srpnode.config.schema import Config
from srpnode.daemon.health import processes
from srpnode.process.journal import Journal

AS_SERVICE = """
import sys
from srpnode.cli.main import main
from srpnode.daemon.health import processes
processes.FAILURES = sys.argv.pop(1)
main(sys.argv[1:])
"""
HOUR_S = 3600


def record(folder, unit, failure, age_s):
    """Writes what systemd/retry does. tests/packaging/test_faults.py runs that script itself."""
    (folder / unit).write_text(f"{failure}\n")
    os.utime(folder / unit, (time.time() - age_s,) * 2)


@pytest.fixture
def list_notes(tmp_path, monkeypatch):
    monkeypatch.setattr(processes, "FAILURES", str(tmp_path))

    def run(state="running", runtime_dir="/run/srpnode"):
        monkeypatch.setenv("RUNTIME_DIRECTORY", runtime_dir)
        states = {"node": {"state": "running"}, "web": {"state": state}, "http": {"state": state}}
        return list(processes.Parts(Config(), [], Journal()).list_restarts(states))

    return run


def test_a_crash_is_a_note_that_changes_no_verdict(make_node, tmp_path, capsys):
    node = make_node()
    node.write()
    node.command = lambda *words: [sys.executable, "-c", AS_SERVICE, tmp_path, *words]
    node.start(environment={"RUNTIME_DIRECTORY": "/run/srpnode"})
    before = node.ask("status")["conditions"], main(["doctor", "-c", str(node.file)])
    assert "restarted" not in capsys.readouterr().out

    record(tmp_path, "srpnode", "signal, status SEGV", 2 * HOUR_S)

    assert main(["status", "-c", str(node.file)]) == 0
    shown = " ".join(capsys.readouterr().out.split())
    assert "note systemd restarted the node after a failure 2 h" in shown
    assert "status SEGV; `journalctl -u srpnode` has the crash report" in shown
    exit_status = main(["doctor", "--json", "-c", str(node.file)])
    states = {each["check"]: each["state"] for each in json.loads(capsys.readouterr().out)}
    assert states["restarted"] == "fine"
    assert (node.ask("status")["conditions"], exit_status) == before


@pytest.mark.parametrize("unit", ["srpnode", "srpnode-web", "srpnode-http"])
@pytest.mark.parametrize(
    ("failure", "found"),
    [
        ("core-dump, status ABRT", "the crash report"),
        ("watchdog, status 6", "the crash report"),
        ("signal, status KILL", "the details"),
        ("oom-kill, status 9", "the details"),
        ("http.listen: TCP port 9511 is taken", "the details"),
    ],
)
def test_only_a_crash_points_to_a_report(list_notes, tmp_path, unit, failure, found):
    record(tmp_path, unit, failure, HOUR_S)

    (note,) = list_notes()

    assert note["text"].endswith(f" ago: {failure}")
    assert note["remedy"] == f"`journalctl -u {unit}` has {found}"


@pytest.mark.parametrize(("hours", "notes"), [(-1, 1), (23, 1), (25, 0)])
def test_the_note_ends_after_a_day(list_notes, tmp_path, hours, notes):
    record(tmp_path, "srpnode", "signal, status SEGV", hours * HOUR_S)

    assert len(list_notes()) == notes


def test_a_process_that_is_still_down_has_only_its_condition(list_notes, tmp_path):
    record(tmp_path, "srpnode-web", "signal, status SEGV", 1)

    assert list_notes(state="down") == []


def test_a_second_instance_ignores_the_failures_of_the_service(list_notes, tmp_path):
    record(tmp_path, "srpnode", "signal, status SEGV", 1)

    assert list_notes(runtime_dir="/run/other") == []
