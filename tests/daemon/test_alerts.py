"""Each shipped alert fires on its failure and stays quiet otherwise, by `promtool test rules`.

The metrics are those of a real server. Two scrapes stand for 40 minutes: a gauge keeps its last
value, and a counter grows every minute as it did between the scrapes.
"""

import json
import re
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from srpnode import NotAcceptedError, create_secret, sync
from tests.support.base import needs
from tests.support.base.waiting import eventually
from tests.support.servers.site import Site

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("alerts"), needs.program("promtool")]

RULES = Path(__file__).parents[2] / "packaging/debian/examples/prometheus-alerts.yml"
TOP = "private_network = true"
CHAT = '[[application]]\nname = "chat"\nhistory = "7d"'
TINY = '[[application]]\nname = "tiny"\nhistory = "7d"\nhistory_bytes = 1'
HEALTHY = ["peers", "brief peers", "events", "brief events", "members and events"]
BROKEN = {
    "no clients": {"SrpnodeHearsNothing"},
    "no clients, no history": {"SrpnodeHearsNothing"},
    "one port closed": {"SrpnodeHearsNothing"},
    "history full": {"SrpnodeHistoryRefuses", "SrpnodeDegraded"},
    "service crashed": {"SrpnodeNotServing", "SrpnodeHearsNothing"},
}

# alert: {a part of some series: (their harmless values, their failing values)}, one per minute
FAULTS = {
    "SrpnodeDown": {" up{": ("1x39 0", "0x40")},
    "SrpnodeNotServing": {'condition="loop_stalled"': ("0x39 1", "1x40")},
    "SrpnodeRestarts": {'process="http"': ("0+60x9 0+60x9 0+60x9 0+60x10", "0+60x7 " * 5)},
    "SrpnodeDegraded": {
        'condition="limit_reached"': ("0x35 1x4", "1x40"),
        'condition="cache_full"': ("1x40", "1x40"),
    },
    "SrpnodeArchiveFull": {
        'condition="cache_full"': ("1x40", "1x40"),
        'event="evicted"': ("7x40", "0+1x40"),
    },
    "SrpnodeHistoryDown": {"srpnode_history_up{": ("1x39 0", "0x40")},
    "SrpnodeHistoryRefuses": {'event="room_full"': ("7x40", "0+1x40")},
    "SrpnodeKernelDrops": {
        "srpnode_receive_overruns_total{": ("7x40", "0+1x40"),
        "srpnode_kernel_drops_total{": ("0+1x40", "0+1x40"),
    },
    "SrpnodeRateLimited": {
        'reason="rate_endpoint"': ("0+60x40", "0+6000x40"),
        'reason="duplicate"': ("0+6000x40", "0x40"),
    },
    "SrpnodeSlow": {
        "srpnode_handling_seconds_bucket{": ("0+100x40", "0+50x40"),
        'le="+Inf"': ("0+100x40", "0+100x40"),
    },
}


def scrape(site):
    """The value of each series, with the labels that Prometheus adds."""
    values = {'up{instance="one",job="srpnode"}': 1}
    for family in text_string_to_metric_families(site.node.http("/metrics")[1]):
        for sample in family.samples:
            labels = "".join(f',{name}="{value}"' for name, value in sample.labels.items())
            values[f'{sample.name}{{instance="one",job="srpnode"{labels}}}'] = sample.value
    return values


def extend(before, after):
    """The histogram stays as it is, because it measures the machine that runs the tests."""
    return {
        name: f"0+{value - before.get(name, 0)}x40" if "_total{" in name else f"{value}x40"
        for name, value in after.items()
        if name.startswith(("up{", "srpnode_")) and value != float("inf")
    }


def wait_for_peers(site, *counts):
    def connected():
        return tuple(each["gauges"]["connected"] for each in site.node.ask("status")["identities"])

    eventually(lambda: connected() == counts, f"{counts} peers")


def appear(site, server, counts):
    """A client with a peer."""
    room = sync.join(server, "chat", create_secret())
    room.on_members(lambda _: None)
    wait_for_peers(site, *counts)
    return room


def store(site, application="chat"):
    """A client with history alone."""
    room = sync.join(site.url, application, create_secret())
    try:
        room.send("said", "hello")
    except NotAcceptedError:
        assert application == "tiny"
    return room


@pytest.fixture(scope="module")
def servers():
    """The series of one server in each of its situations."""
    series = {}

    def record(name, *steps):
        """Each step starts or ends a client."""
        wait_for_peers(site, 0, 0)
        site.status()
        before = scrape(site)
        with ExitStack() as clients:
            for step in steps:
                if client := step():
                    clients.enter_context(client)
            site.status()
            series[name] = extend(before, scrape(site))

    with Site(top=TOP, gateway=False) as site:
        ports = [f"127.0.0.1:{port}" for port in site.node.ports[:2]]
        record("no clients, no history")
        record("peers", lambda: appear(site, ports, (1, 1)))
        record(
            "brief peers",
            lambda: appear(site, ports, (1, 1)).close(),
            lambda: wait_for_peers(site, 0, 0),
        )
        site.configure(CHAT, top=TOP)
        site.node.ask("reload")
        record("no clients")
        record("events", lambda: store(site))
        record("brief events", lambda: store(site).close())
        record("members and events", lambda: appear(site, site.url, (1, 1)), lambda: store(site))
        record("one port closed", lambda: appear(site, ports[0], (1, 0)), lambda: store(site))
        site.configure(CHAT, TINY, top=TOP)
        site.node.ask("reload")
        record("history full", lambda: store(site, "tiny"))
        site.service.end(signal.SIGKILL)
        eventually(lambda: "http_down" in site.node.http("/readyz")[1], "http_down")
        series["service crashed"] = extend(scrape(site), scrape(site))
    return series


def expect(series, alerts):
    """One test of promtool."""
    firing = {
        "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "40m",
        "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in alerts],
    }
    rows = [{"series": name, "values": values} for name, values in series.items()]
    return {"interval": "1m", "input_series": rows, "promql_expr_test": [firing]}


def check(tests, folder):
    path = folder / "test.yml"
    path.write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("kind", HEALTHY)
def test_a_healthy_server_raises_no_alert(servers, kind, tmp_path):
    check([expect(servers[kind], [])], tmp_path)


@pytest.mark.parametrize("kind", BROKEN)
def test_a_broken_server_raises_its_alerts(servers, kind, tmp_path):
    check([expect(servers[kind], BROKEN[kind])], tmp_path)


@pytest.mark.parametrize("alert", FAULTS)
def test_an_alert_fires_only_on_its_failure(servers, alert, tmp_path):
    harmless, failing = dict(servers["events"]), dict(servers["events"])
    for part, values in FAULTS[alert].items():
        for name in filter(lambda name: part in f" {name}", servers["events"]):
            harmless[name], failing[name] = values
    check([expect(harmless, []), expect(failing, [alert])], tmp_path)


def test_each_alert_has_a_failure():
    assert set(re.findall(r"- alert: (\w+)", RULES.read_text())) == set(FAULTS).union(
        *BROKEN.values()
    )
