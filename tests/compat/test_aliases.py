"""The names of 0.1.0 not only exist, but behave as they did."""

import asyncio
import json
import subprocess
from importlib import import_module

import pytest
from prometheus_client.parser import text_string_to_metric_families

from srpnode import Network, NoPeersError
from srpnode.compat import MOVED_MODULES, OLD_COUNTERS
from srpnode.daemon.health import compat, metrics
from tests.support.base import needs
from tests.support.base.waiting import DEADLINE_S
from tests.support.clients.release import ROOT
from tests.support.core.scenario import TOML
from tests.support.servers.command import srpnode


def test_a_network_is_constructed_first_and_started_later(node):
    net = Network(cluster_id=b"c" * 32, peers=[entry.wire() for entry in node.entries])

    async def use():
        async with await net.start():
            await net.ready(DEADLINE_S)
            (packet_id,) = await (await net.subcluster(b"k" * 32)).emit("news", "text")
            return await net.fetch(packet_id, DEADLINE_S), net.counters(), net.peers()

    answer, counters, peers = asyncio.run(use())
    assert tuple(answer) == (answer.frame, answer.source)
    assert answer.seconds > 0
    assert counters["proofs"] == counters["validations"] > 0
    assert any(peer["proven"] for peer in peers)


def test_a_network_that_never_started_can_be_closed(node):
    net = Network(cluster_id=b"c" * 32, peers=[entry.wire() for entry in node.entries])
    assert asyncio.run(net.close()) is None


def test_network_is_both_a_function_and_a_module():
    from srpnode.peer import network

    assert network.Network is Network
    with pytest.raises(NoPeersError):
        asyncio.run(network(cluster_id=b"c" * 32, peers=[]))


def test_the_modules_of_earlier_releases_import_under_their_old_paths():
    for path in MOVED_MODULES.keys() - {"srpnode.peer.lan"}:  # it needs the extra `lan`
        import_module(path)

    assert import_module("srpnode.peer.outbox").Outbox
    assert import_module("srpnode.peer.state").State  # not the package of that name


def test_every_alias_has_a_successor_that_exists(node):
    identity = node.status()["identities"][0]
    tables = {
        "counters": OLD_COUNTERS,
        "udp": compat.OLD_UDP,
        "gauges": compat.PEERS | compat.CACHE,
        "features": compat.FEATURES,
    }
    for part, aliases in tables.items():
        assert set(aliases.values()) - {None} <= set(identity[part])


def selector(labels):
    return "{" + ",".join(f'{name}="{value}"' for name, value in labels.items()) + "}"


@needs.program("promtool")
def test_the_old_alert_rules_fire(node, tmp_path):
    status = node.status()
    identity = status["identities"][0]
    identity["counters"] = dict.fromkeys(identity["counters"], 0) | {"drop_rate_unvalidated": 6000}
    identity["udp"]["in_kernel_drops"] = 5
    status["identities"] = [compat.add_old_status(identity)]
    series = [  # each counter grows by its value every minute
        {
            "series": sample.name + selector(sample.labels),
            "values": f"0+{sample.value}x120",
        }
        for family in text_string_to_metric_families(metrics.page(status))
        for sample in family.samples
        if family.type == "counter"
    ]
    firing = {
        "expr": 'count(count by (alertname) (ALERTS{alertstate="firing"}))',
        "eval_time": "100m",
        "exp_samples": [{"labels": "{}", "value": 3}],
    }
    case = {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}
    rules = (ROOT / "tests/compat/released/423cbae-alerts.yml").read_text()
    (tmp_path / "rules.yml").write_text(rules)
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [case]}))
    assert subprocess.call(["promtool", "test", "rules", "test.yml"], cwd=tmp_path) == 0


@pytest.mark.full  # needs matplotlib
def test_the_simulator_compares_selections_and_draws_a_png(tmp_path):
    (tmp_path / "a.toml").write_text(TOML + "[introducers]\nrelayed_joins_per_minute = 0\n")
    done = srpnode("sim", "a.toml", "--compare", "--json", "--png=chart", cwd=tmp_path, check=True)
    output = json.loads(done.stdout)
    summary = output["summary"]
    assert [run["selection"] for run in output["runs"]] == ["weighed", "reference"]
    assert summary["hops"] == summary["weighed"]["hops"] != summary["reference"]["hops"]
    assert summary["reference"]["reach_end"][0] > 0.5
    assert output["runs"][0]["counters"]["peers"]["proofs"] > 0
    assert "relayed_joins_per_minute" in done.stderr
    assert (tmp_path / "chart").read_bytes().startswith(b"\x89PNG")
    assert "difference" in srpnode("sim", "a.toml", "--compare", cwd=tmp_path).stdout


def test_old_options_are_not_advertised():
    assert "--png" not in srpnode("sim", "--help", check=True).stdout
