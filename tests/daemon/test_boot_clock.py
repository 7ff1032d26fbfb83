"""The unit's wait for NTP at a boot, with stand-ins for systemd's three commands."""

import shlex
import subprocess
from pathlib import Path

import pytest

from tests.support.base.waiting import DEADLINE_S

UNIT = Path(__file__).parents[2] / "systemd" / "srpnode.service"


@pytest.mark.parametrize(
    ("is_virtual", "phase", "ntp", "synchronized", "naps"),
    [
        (False, "starting", "yes", "no", 1),
        (False, "starting", "yes", "yes", 0),
        (False, "starting", "no", "no", 0),
        (False, "running", "yes", "no", 0),
        (True, "starting", "yes", "no", 0),
    ],
    ids=["unset", "set", "no NTP", "restart", "virtual"],
)
def test_only_a_booting_machine_waits_for_ntp(tmp_path, is_virtual, phase, ntp, synchronized, naps):
    (line,) = [each for each in UNIT.read_text().splitlines() if "timedatectl" in each]
    (tmp_path / "clock").write_text(f"CanNTP=yes\nNTP={ntp}\nNTPSynchronized={synchronized}\n")
    programs = {
        "systemd-detect-virt": f"exit {int(not is_virtual)}",
        "systemctl": f"echo {phase}; [ {phase} = running ]",
        "timedatectl": "cat clock",
        "sleep": "echo nap; sed -i s/=no/=yes/ clock",
    }
    for name, script in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o700)

    output = subprocess.check_output(
        shlex.split(line.removeprefix("ExecStartPre=-+")),
        cwd=tmp_path,
        env={"PATH": f"{tmp_path}:/usr/bin:/bin"},
        text=True,
        timeout=DEADLINE_S,
    )

    assert output == "nap\n" * naps
