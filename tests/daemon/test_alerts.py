"""Each shipped alert fires on its failure and stays quiet otherwise, by `promtool test rules`."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.base import needs

pytestmark = pytest.mark.full

RULES = Path(__file__).parents[2] / "packaging/debian/examples/prometheus-alerts.yml"
BUCKET = 'srpnode_handling_seconds_bucket{le="%s"}'

# alert: {series: (healthy values, failing values)}, one value per minute
CASES = {
    "SrpnodeDown": {'up{job="srpnode"}': ("1x39 0", "0x40")},
    "SrpnodeNotServing": {'srpnode_condition{severity="critical"}': ("0x39 1", "1x40")},
    "SrpnodeDegraded": {
        'srpnode_condition{severity="warning",condition="limit_reached"}': ("0x35 1x4", "1x40"),
        'srpnode_condition{severity="warning",condition="cache_full"}': ("1x40", "1x40"),
    },
    "SrpnodeHearsNothing": {
        "srpnode_connected_peers": ("0x20 1 0x18", "0x40"),
        'srpnode_packets_received_total{type="ping"}': ("0+4x40", "0+4x40"),
    },
    "SrpnodeHistoryDown": {"srpnode_history_up": ("1x39 0", "0x40")},
    "SrpnodeHistoryRefuses": {
        'srpnode_history_events_total{event="room_full"}': ("7x40", "0+1x40"),
        'srpnode_history_events_total{event="appended"}': ("0+9x40", "0x40"),
    },
    "SrpnodeKernelDrops": {"srpnode_kernel_drops_total": ("7x40", "0+1x40")},
    "SrpnodeRateLimited": {
        'srpnode_packets_dropped_total{reason="rate_endpoint"}': ("0+60x40", "0+6000x40"),
        'srpnode_packets_dropped_total{reason="duplicate"}': ("0+6000x40", "0x40"),
    },
    "SrpnodeSlow": {
        BUCKET % "0.001": ("0+100x40", "0+50x40"),
        BUCKET % "0.131": ("0+100x40", "0+100x40"),
        BUCKET % "+Inf": ("0+100x40", "0+100x40"),
    },
}


def scenario(alert, fails):
    series = [{"series": name, "values": values[fails]} for name, values in CASES[alert].items()]
    firing = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "40m",
        "exp_samples": [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if fails else [],
    }
    return {"interval": "1m", "input_series": series, "promql_expr_test": [firing]}


@pytest.mark.parametrize("alert", re.findall(r"- alert: (\w+)", RULES.read_text()))
@needs.program("promtool")
def test_an_alert_fires_only_on_its_failure(alert, tmp_path):
    tests = [scenario(alert, fails=False), scenario(alert, fails=True)]
    path = tmp_path / "test.yml"
    path.write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
