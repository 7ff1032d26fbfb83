"""The traffic of each day and month, and the forecast."""

import calendar
import io
import json
import socket
import time
from collections import Counter

import pytest

from srpnode.config.schema import Config, Http, Web
from srpnode.daemon.node.policy import Policy
from srpnode.daemon.state.traffic_record import DAY_S, Carried, TrafficRecord
from srpnode.process import exchange
from srpnode.process.journal import Journal
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode

APRIL_S = calendar.timegm((2027, 4, 1, 0, 0, 0))


@pytest.fixture
def set_day(monkeypatch):
    def set_to(day):
        monkeypatch.setattr(time, "time", lambda: APRIL_S + day * DAY_S)

    set_to(0)
    return set_to


def run_days(set_day, days):
    """Each day has 100 bytes in and 1000 out."""
    record = TrafficRecord(None, {})
    for day in range(1, days + 1):
        set_day(day - 0.5)
        record.add("node", Carried(APRIL_S, 100 * day, 1000 * day))
    set_day(days)
    return record


def period(date, in_bytes, out_bytes):
    total = in_bytes + out_bytes
    return {"date": date, "in_bytes": in_bytes, "out_bytes": out_bytes, "total_bytes": total}


def test_the_last_month_stays_for_the_bill(set_day):
    report = run_days(set_day, 33).report()

    assert report["months"] == [period("2027-04", 3000, 30_000), period("2027-05", 300, 3000)]
    assert report["days"][-1] == period("2027-05-03", 100, 1000)
    assert report["forecast"] == period("2027-05", 3100, 31_000)


def test_the_record_keeps_62_days_and_12_months(set_day):
    report = run_days(set_day, 500).report()

    assert (len(report["days"]), report["days"][-1]["date"]) == (62, "2028-08-12")
    assert (len(report["months"]), report["months"][0]["date"]) == (12, "2027-09")


def test_a_new_record_forecasts_from_the_time_that_it_covers(set_day):
    set_day(20.5)
    record = TrafficRecord(None, {})
    record.add("node", Carried(time.time(), 10, 20))
    assert record.report()["forecast"] is None

    set_day(21)

    assert record.report()["forecast"] == period("2027-04", 190, 380)


def test_a_process_that_is_older_than_the_record_adds_only_its_new_traffic(set_day):
    set_day(20)
    record = TrafficRecord(None, {"2027-04": 5000})
    record.add("web", Carried(APRIL_S - 90 * DAY_S, 10**9, 10**9))
    set_day(20.5)
    record.add("web", Carried(APRIL_S - 90 * DAY_S, 10**9 + 10, 10**9 + 20))

    assert record.report()["days"] == [period("2027-04-21", 10, 20)]
    assert record.total_of("2027-04") == 5030


@pytest.mark.parametrize("wrong_day", [-20_000, 20_000])
def test_a_wrong_clock_erases_no_recent_period(set_day, wrong_day):
    record = run_days(set_day, 33)
    before = record.report()

    set_day(wrong_day)
    record.add("node", Carried(APRIL_S, 4000, 40_000))
    set_day(33)

    assert all(each in record.report()["days"] for each in before["days"])
    assert record.report()["forecast"] == before["forecast"]


def test_each_byte_of_the_three_processes_counts_once_over_restarts(tmp_path, set_day):
    web, http = str(tmp_path / "web"), str(tmp_path / "http")
    config = Config(web=Web(status_file=web), http=Http(status_file=http))
    settings = {"settings": {}, "source": [], "pending": [], "loaded": 0, "error": ""}
    common = {"time": 0, "pid": 1, "volume": [APRIL_S + 0.1 * DAY_S, 0], "configuration": settings}
    pages = {"bypass_in_bytes": 1000, "from_pages": 1, "bypass_out_bytes": 2000, "to_pages": 2}
    tcp = {"in_bytes": 1458, "out_bytes": 2916, "tunnel_bytes": 30, "tunnel_in_bytes": 10}
    exchange.publish(web, {**common, "counters": pages})
    exchange.publish(http, {**common, "counters": tcp})
    node = Counter(in_bytes=172, in_datagrams=2, out_bytes=272, out_datagrams=2)
    node.update(sibling_bytes=100, sibling_datagrams=1, exempt_bytes=300)

    for day in (0.1, 0.2):  # the node restarts, and the others outlive it
        set_day(day)
        policy = Policy(str(tmp_path), Journal(stream=io.StringIO()))
        policy.update(config, node)
        policy.update(config, node)
        policy.volume.save()

    expected = period("2027-04-01", 1065 + 1500 + 2 * 100, 2130 + 3000 + 2 * 200)
    assert policy.volume.record.report()["days"] == [expected]


@pytest.mark.full
def test_the_command_shows_what_has_crossed_the_wire(node):
    def read_in_bytes():
        return sum(day["in_bytes"] for day in node.query("traffic_record")["days"])

    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        for _ in range(50):
            sock.sendto(bytes(972), ("127.0.0.1", node.ports[0]))
    eventually(lambda: read_in_bytes() >= 50_000, "the traffic")

    shown = srpnode("traffic", "-c", str(node.file), check=True).stdout
    report = json.loads(srpnode("traffic", "--json", "-c", str(node.file)).stdout)

    assert report["days"][-1]["date"] in shown
    assert 50_000 <= sum(month["in_bytes"] for month in report["months"]) < 55_000
