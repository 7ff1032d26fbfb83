"""Today's node opens the traffic figures that each release has stored."""

import io
import json
import shutil
import time
from pathlib import Path

import pytest

from srpnode.daemon.state.volume import Volume
from srpnode.process.journal import Journal

RECORDINGS = sorted((Path(__file__).parent / "stored/volume").glob("*.json"))


@pytest.mark.parametrize("path", RECORDINGS, ids=lambda path: path.stem)
@pytest.mark.parametrize("month", [1, 2], ids=["in its month", "a month later"])
def test_a_stored_volume_keeps_its_figures(tmp_path, monkeypatch, path, month):
    """Each is the volume.json of `srpnode run --web` in January 2027."""
    stored = json.loads(path.read_text())["data"]
    shutil.copy(path, tmp_path / "volume.json")
    monkeypatch.setattr(time, "time", lambda: time.mktime((2027, month, 15, 0, 0, 0, 0, 0, 0)))
    log = Journal(stream=(said := io.StringIO()))

    Volume(str(tmp_path), log).save()
    volume = Volume(str(tmp_path), log)

    report = volume.record.report()
    days = {each["date"]: [each["in_bytes"], each["out_bytes"]] for each in report["days"]}
    assert (said.getvalue(), volume.used) == ("", stored["used"] if month == 1 else 0)
    assert days == stored.get("record", {}).get("days", {})
    total = sum(map(sum, days.values())) or stored["used"]
    assert [(at["date"], at["total_bytes"]) for at in report["months"]] == [("2027-01", total)]
    assert total > 0
