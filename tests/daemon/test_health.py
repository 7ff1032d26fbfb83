"""Every view of a node's health shows the same conditions."""

import json
import re
import socket
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from srpnode.cli import status
from srpnode.cli.main import main
from srpnode.config.load import load
from srpnode.daemon.health.conditions import KINDS, Health, Signs, fails_readiness
from tests.daemon.surroundings import active
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode
from tests.support.servers.status import first_entry
from tests.support.wire import used

pytestmark = pytest.mark.full


def findings(node, *words):
    done = srpnode("doctor", "--json", "-c", str(node.file), *words)
    return {finding["check"]: finding["state"] for finding in json.loads(done.stdout)}


def test_an_exhausted_quota_shows_everywhere_but_in_liveness(node):
    node.write("[limits]", "volume_bytes_per_month = 1", 'volume_action = "refuse"')
    node.ask("reload")
    node.wait_for("health: quota_exhausted")
    assert (node.http("/healthz")[0], node.http("/readyz")[0]) == (200, 503)
    assert active(node) == {"quota_exhausted"}
    assert "quota_exhausted" in node.http("/")[1]
    assert 'condition="quota_exhausted",severity="critical"} 1' in node.http("/metrics")[1]
    assert "monthly quota" in srpnode("status", "-c", str(node.file)).stdout
    assert findings(node)["quota_exhausted"] == "bad"

    node.write("[limits]", "volume_bytes_per_month = 1")
    node.ask("reload")
    assert (node.http("/readyz")[0], active(node)) == (200, {"quota_low"})


@pytest.mark.relay
def test_a_warning_fails_only_the_strict_check(node):
    assert (node.http("/readyz")[0], node.http("/readyz?strict")[0]) == (200, 503)
    node.write(top='advertise = "203.0.113.9"')
    node.ask("reload")
    assert node.http("/readyz?strict") == (200, "ready\n")


@pytest.mark.parametrize("name", ["history_unsound", "memory_short", "peer_private"])
def test_what_an_upgrade_does_not_change_does_not_stop_it(name):
    severity, remedy = KINDS[name]
    condition = {"name": name, "severity": severity, "text": "", "remedy": remedy}
    assert not fails_readiness(condition, is_strict=True)


@pytest.mark.relay
def test_evictions_from_the_cache_in_memory_are_no_full_archive(make_node):
    node = make_node()
    node.write("[cache]", 'max_bytes = "70kB"', top='advertise = "203.0.113.9"')
    node.start()

    with closing(
        used.Traffic(replace(first_entry(node), address="127.0.0.1"), "127.0.0.1")
    ) as traffic:
        traffic.publish(used.foreign_packets(["chat"], 200))

    eventually(lambda: node.query("status")["identities"][0]["counters"]["cache_ejected"], "them")
    assert "cache_full" not in active(node)


@pytest.mark.relay
def test_a_changing_age_of_evictions_is_logged_once():
    lines = []
    health = Health(SimpleNamespace(write=lambda _, text, **__: lines.append(text)))

    for age in "17 min", "16 min":
        health.log_changes([{"name": "cache_full", "severity": "", "text": age, "remedy": "act"}])
    health.log_changes([])

    assert lines == ["cache_full: 17 min; act", "cleared: 16 min"]


def test_status_misses_the_http_service_only_if_it_is_installed(node, monkeypatch, capsys):
    main(["status", "-c", str(node.file)])
    assert "the HTTP service is not running" in capsys.readouterr().out

    monkeypatch.setattr(status, "HTTP_SERVICE", node.directory / "absent")
    main(["status", "-c", str(node.file)])
    assert not re.search("URL|HTTP service", capsys.readouterr().out)


@pytest.mark.parametrize(
    ("own", "other", "state", "reports"),
    [
        ("203.0.113.9", "10.0.0.2", "up", 1),
        ("203.0.113.9", "100.64.0.2", "up", 1),
        ("203.0.113.9", "127.0.0.1", "up", 1),
        ("203.0.113.9", "203.0.113.10", "up", 0),
        ("203.0.113.9", "fd00::2", "up", 0),
        ("203.0.113.9", "10.0.0.1", "self", 0),
        ("203.0.113.9", "", "unresolved", 0),
        ("10.0.0.1", "10.0.0.2", "up", 0),
        ("127.0.0.1", "127.0.0.1", "up", 0),
    ],
)
def test_a_private_link_is_reported_once_if_it_carries_no_joins(own, other, state, reports, node):
    figures = node.query("status")
    for identity in figures["identities"]:
        identity["address"] = own
    row = {"host": "node2.test", "address": other, "state": state}
    figures["federation"] = [row | {"port": port} for port in (3511, 3512)]

    found = Health(None).conditions(figures, load(str(node.file)).config, Signs())

    assert [each["name"] for each in found].count("peer_private") == reports


def remedies(node):
    return {each["name"]: each["remedy"] for each in node.query("status")["conditions"]}


def test_an_edit_that_only_a_restart_can_apply_says_so(make_node):
    node = make_node()
    node.write("[cache]", "on_disk = false", 'max_bytes = "16MB"')
    node.start()
    chat = "[[application]]", 'name = "chat"', 'cache_bytes = "50MB"'

    node.write("[cache]", "on_disk = false", 'max_bytes = "60MB"', *chat)
    assert remedies(node)["reload_pending"].endswith("systemctl restart srpnode")
    assert srpnode("reload", "-c", str(node.file)).returncode == 1
    assert remedies(node)["reload_failed"].endswith("systemctl restart srpnode")

    node.write("[cache]", "on_disk = false", 'max_bytes = "60MB"', *chat, "mistake = 1")
    assert "fix it before any restart" in node.http("/readyz")[1]


@pytest.mark.relay
def test_changes_that_are_not_in_effect_are_reported(node):
    node.write(top="keep_alive = 5")
    node.ask("reload")
    assert active(node) == {"restart_pending"}
    node.write(top="keep_alive = 0")
    control_file = node.directory / "valid.toml"
    control_file.write_text(f'control.socket = "{node.directory}/control.sock"')
    srpnode("reload", "-c", str(control_file))
    assert active(node) == {"restart_pending", "reload_failed"}
    node.write()
    node.ask("reload")
    assert active(node) == set()
    (node.directory / "state/a.key").write_bytes((node.directory / "state/b.key").read_bytes())
    assert active(node) == {"restart_pending"}


@pytest.mark.relay
def test_a_single_identity_and_a_dead_gateway_are_reported(make_node):
    node = make_node()
    node.write("[web]", f'status_file = "{node.directory}/web.json"')
    node.file.write_text(re.sub(r"\[\[listen\]\][^\[]*", "", node.file.read_text(), count=1))
    node.start()
    assert active(node) == {"single_identity"}
    (node.directory / "web.json").write_text('{"time": 0}')
    eventually(lambda: active(node) == {"single_identity", "gateway_down"}, "gateway_down")


def test_doctor_does_not_take_the_node_for_an_outside_observer(node):
    found = findings(node, "--via", f"127.0.0.1:{node.ports[0]},127.0.0.1:{node.ports[1]}")
    assert {state for check, state in found.items() if "reachable" in check} == {"warning"}


@pytest.mark.parametrize(
    ("settings", "host"),
    [
        ('advertise = "203.0.113.9"', "203.0.113.9"),
        ('advertise = "10.0.0.2"', "PUBLIC_ADDRESS"),
        ('advertise = "10.0.0.2"\nprivate_network = true', "10.0.0.2"),
    ],
)
def test_doctor_skips_reachability_without_an_observer_and_gives_the_pings(node, settings, host):
    node.write(top=settings)
    node.ask("reload")

    done = srpnode("doctor", "-c", str(node.file))

    assert re.search(r"^skipped +reachable +not tested", done.stdout, re.M)
    pings = [f"srpnode ping {host}:{port}" for port in node.ports[:2]]
    assert f"    {' && '.join(pings)}" in done.stdout.splitlines()
    assert (done.returncode, findings(node)["reachable"]) == (0, "fine")


def test_doctor_tests_reachability_over_ipv6(make_node):
    node, other = make_node(), make_node()
    for each in (node, other):
        each.write()
        text = each.file.read_text()
        each.file.write_text(text.replace("[[listen]]", '[[listen]]\naddress6 = "::1"'))
        each.start()
    assert findings(node, "--via", f"[::1]:{other.ports[0]}")["a: reachable"] == "fine"


def test_an_idle_node_drops_nothing(node):
    eventually(lambda: 'srpnode_indexed_peers{identity="b"} 1' in node.http("/metrics")[1], "link")
    assert re.findall(r"srpnode_packets_dropped_total\S+ [1-9]", node.http("/metrics")[1]) == []


def test_a_dead_http_service_is_reported(node):
    (node.directory / "state/http.json").write_text('{"time": 0}')
    assert (active(node), node.http("/readyz")[0]) == ({"http_down"}, 503)


@pytest.mark.relay
def test_a_taken_metrics_port_is_a_condition_until_it_becomes_free(make_node):
    node = make_node()
    node.write(top="private_network = true")
    with socket.create_server(("127.0.0.1", node.ports[4])):
        node.start()
        assert "shows its owner" in node.wait_for("health: metrics_down")
        node.ping()

    eventually(lambda: node.query("status")["conditions"] == [], "the port is bound")

    assert node.http("/readyz?strict") == (200, "ready\n")


def test_history_that_nobody_serves_warns_but_stops_no_rolling_upgrade(node):
    node.write("[[application]]", 'name = "chat"', 'history = "7d"', top="private_network = true")

    node.ask("reload")

    assert active(node) == {"history_unserved"}
    assert node.http("/readyz?strict")[0] == 200
    assert "serving, with 1 warning" in srpnode("status", "-c", str(node.file), check=True).stdout
    found = {check: state for check, state in findings(node).items() if state != "fine"}
    assert found == {"health": "warning", "history_unserved": "warning", "history": "bad"}
