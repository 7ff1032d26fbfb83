"""No value in a state file, and no kind of file in its place, stops the start or the status."""

import io
import json
import os
import time
from collections import Counter

import pytest

from srpnode.cli import traffic_record
from srpnode.config.schema import Config
from srpnode.daemon.health import preflight
from srpnode.daemon.node.policy import Policy
from srpnode.daemon.state.histories import KnownHistories
from srpnode.daemon.state.known_peers import KnownPeers
from srpnode.process.journal import Journal
from srpnode.process.units import amount, duration

MONTH = time.strftime("%Y-%m", time.gmtime())
RECORD = {
    "since": 1,
    "days": {f"{MONTH}-01": [1, 2]},
    "months": {MONTH: [1, 2]},
    "earlier": {MONTH: 3},
    "readings": {"node": [1, 2, 3]},
}
FILES = {
    "blocks.json": {"192.0.2.0/24": 4e9},
    "volume.json": {"month": MONTH, "used": 1, "readings": {"web": [1, 2]}, "record": RECORD},
    "histories.json": {"a" * 16: "somewhere"},
    "stamps.json": {"a" * 16: [{"b" * 16: 1}, {"c" * 16: 2}]},
    "a.peers": [{"address": "192.0.2.1", "port": 9000, "peerId": "d" * 64, "heard": 3600}],
}
BAD = 10**400, -(10**400), 2**53, 1e308, float("inf"), float("nan"), -1, None, "\ud800", [], {}


def spoil(value):
    """Each way to replace the value, or one part of it."""
    yield from BAD
    if isinstance(value, dict):
        for key, item in value.items():
            yield from ({**value, key: bad} for bad in spoil(item))
            yield {**value, "\0" + key: item}
    elif isinstance(value, list):
        for at, item in enumerate(value):
            yield from ([*value[:at], bad, *value[at + 1 :]] for bad in spoil(item))


def save(folder, name, data):
    kind = "peers" if name == "a.peers" else name.removesuffix(".json")
    (folder / name).write_text(json.dumps({"version": 1, "kind": kind, "data": data}))


def start(folder):
    """Uses the files as the node does. Returns its log."""
    log = Journal(stream=(said := io.StringIO()))
    config = Config(state_dir=str(folder))
    config.limits.volume_bytes_per_month = 1000
    list(preflight._unusable_state(config))
    policy = Policy(str(folder), log)
    policy.update(config, Counter(in_bytes=1))
    policy.effective(config)
    amount(policy.volume.used)
    traffic_record.text(policy.volume.record.report())
    for row in policy.blocks.rows():
        duration(row["seconds"])
    KnownHistories(str(folder), log).find_problem(["a" * 16], {}, "here")
    KnownPeers(str(folder), "a", (), log).read(10, 1)
    return said.getvalue()


@pytest.mark.parametrize("name", FILES)
def test_no_value_stops_the_start(tmp_path, name):
    save(tmp_path, name, FILES[name])
    assert start(tmp_path) == ""

    for data in spoil(FILES[name]):
        save(tmp_path, name, data)
        start(tmp_path)


@pytest.mark.parametrize(
    ("name", "data"),
    [("blocks.json", {"192.0.2.1": 10**400}), ("volume.json", {"month": MONTH, "used": 10**400})],
)
def test_a_number_of_400_digits_is_reported_as_damage(tmp_path, name, data):
    save(tmp_path, name, data)

    assert f"{name}: is corrupt; put aside" in start(tmp_path)


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("make", [os.mkfifo, os.mkdir, lambda path: path.write_text("[" * 10**7)])
def test_no_kind_of_file_stops_the_start(tmp_path, name, make):
    make(tmp_path / name)

    assert name in start(tmp_path)
