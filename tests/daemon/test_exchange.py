"""Whatever the gateway or the HTTP service puts in place of its status file, the node goes on."""

import json
import os
import re
from pathlib import Path

import pytest

from fuzz import exchange as seeds
from fuzz.inputs import ODD_VALUES, VALUE
from srpnode.process import exchange
from srpnode.process.status_files import GatewayStatus, HttpStatus
from tests.support.base.waiting import eventually
from tests.support.servers.site import Site

GATEWAY = json.dumps(seeds.GATEWAY).encode()
HTTP = json.dumps(seeds.HTTP).encode()


def write(data):
    return lambda path: path.write_bytes(seeds.with_time(data))


def link(path):
    write(GATEWAY)(path.with_suffix(".target"))
    path.symlink_to(path.with_suffix(".target"))


UNUSABLE = {
    "FIFO": os.mkfifo,
    "directory": Path.mkdir,
    "link": link,
    "infinite": write(GATEWAY.replace(b'"sessions": 1', b'"sessions": 1e999')),
    "no time": write(GATEWAY.replace(b'"NOW"', b"NaN")),
    "forged metric": write(GATEWAY.replace(b"drop_memory", rb"a\"} 1\nup{a=\"")),
    "nested": write(b"[" * 100_000),
    "large": write(GATEWAY + b" " * exchange.FILE_MAX),
}


@pytest.mark.parametrize("make", UNUSABLE.values(), ids=UNUSABLE)
def test_an_unusable_file_counts_as_absent(tmp_path, make):
    write(GATEWAY)(tmp_path / "good")
    make(tmp_path / "bad")

    assert exchange.read(f"{tmp_path}/good", GatewayStatus)["sessions"] == 1
    assert exchange.read(f"{tmp_path}/bad", GatewayStatus) is None


@pytest.mark.parametrize(("name", "seed"), [("web", GATEWAY), ("http", HTTP)], ids=["web", "http"])
def test_any_missing_key_is_harmless(name, seed):
    for key in re.finditer(rb'"\w+":', seed):
        seeds.read_status(name, seed[: key.start()] + b'"other":' + seed[key.end() :])


@pytest.mark.long
@pytest.mark.parametrize(("name", "seed"), [("web", GATEWAY), ("http", HTTP)], ids=["web", "http"])
def test_any_odd_value_in_any_place_is_harmless(name, seed):
    for old in VALUE.finditer(seed):
        for new in (*ODD_VALUES, b"%d" % exchange.NUMBER_MAX, b"-%d" % exchange.NUMBER_MAX):
            seeds.read_status(name, seed[: old.start()] + new + seed[old.end() :])


@pytest.mark.full
def test_a_running_node_reports_such_processes_as_down(make_node):
    node = make_node()
    node.write("[web]", f'status_file = "{node.directory}/web.json"', top="private_network = true")
    (node.directory / "state").mkdir(mode=0o700)
    UNUSABLE["infinite"](node.directory / "web.json")
    os.mkfifo(node.directory / "state/http.json")

    node.start()

    node.wait_for("health: http_down")
    assert [each["name"] for each in node.ask("status")["conditions"]] == [
        "gateway_down",
        "http_down",
    ]
    assert node.end() == 0


@pytest.mark.full
def test_the_reader_knows_every_key_that_the_real_processes_write(tmp_path):
    with Site("[[application]]", 'name = "chat"', 'history = "7d"') as site:
        eventually(lambda: site.status()["history"]["ready"], "the engine")
        settings = site.node.query("status")["processes"]["node"]["settings"]
        for key, shape in (("web.status_file", GatewayStatus), ("http.status_file", HttpStatus)):
            (tmp_path / key).write_text(written := Path(settings[key]).read_text())

            record = exchange.load(f"{tmp_path}/{key}", shape)

            assert json.loads(json.dumps(record)) == json.loads(written)
