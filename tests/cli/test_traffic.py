"""The rates of `srpnode top`, from processes that report and restart at their own times."""

from collections import deque

from srpnode.cli import top


def status(node_s, http_s, http_bytes):
    udp = {"in_bytes": 30 * node_s, "out_bytes": 0}
    identity = {"counters": {"sibling_bytes": 20 * node_s}, "udp": udp}
    http = {"uptime": http_s, "counters": {"in_bytes": http_bytes}} if http_s else None
    return {"uptime": node_s, "identities": [identity], "web": None, "http": http}


def test_the_rate_is_steady_across_late_reports_and_a_restart():
    history = deque()
    for row in (10, 50, 50_000), (11, 50.5, 50_500), (12, 0, 0), (13, 1, 1000), (15, 0.5, 500):
        top.add_totals(history, status(*row))

    assert top.server_rates(history, "in_bytes") == [1010, 1010, 10, 1010, 1010]
