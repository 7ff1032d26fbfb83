"""A connection tracking table that is too small, or full. Its size is not per namespace."""

import socket
from unittest import mock

import pytest

from srpnode.cli.doctor import judge_conntrack
from srpnode.daemon.health import conntrack
from srpnode.daemon.health.reached_limits import HOLD_S, Ceilings
from tests.support.base import needs
from tests.support.lab.namespaces import Namespaces

COLUMNS = "entries  clashres found new invalid insert insert_failed drop early_drop icmp_error"


@pytest.fixture
def report(tmp_path, monkeypatch):
    """Writes the statistics of a kernel with two processors."""

    def write(**counts):
        line = " ".join(f"{counts.get(name, 0):08x}" for name in COLUMNS.split())
        conntrack.STATISTICS.write_text(f"{COLUMNS}\n{line}\n{line}\n")

    monkeypatch.setattr(conntrack, "STATISTICS", tmp_path / "nf_conntrack")
    return write


def observe(ceilings, uptime=1):
    return dict(ceilings.observe({"identities": [], "uptime": uptime, "web": None, "http": None}))


def probe(ceilings, times):
    """Returns whether a limit is reported after the last probe."""
    for number in range(1, times + 1):
        found = observe(ceilings, 1 + number * conntrack.PROBE_S)
    return "limit_reached" in found


@pytest.mark.parametrize("counter", ["drop", "early_drop"])
def test_a_full_table_raises_limit_reached_for_a_while(report, counter):
    ceilings = Ceilings()  # the firewall is turned on later
    report(entries=4096, **{counter: 10})

    assert "net.netfilter.nf_conntrack_max was reached" in observe(ceilings)["limit_reached"]
    assert observe(ceilings, 1 + HOLD_S) == {}


@pytest.mark.parametrize(
    "counts",
    [
        pytest.param({"entries": 4096, "drop": 10}, id="before the start"),
        pytest.param({"entries": 4096, "drop": 12, "insert_failed": 2}, id="a race"),
        pytest.param({"entries": 20, "drop": 12}, id="an almost empty table"),
    ],
)
def test_other_drops_raise_nothing(report, counts):
    report(entries=4096, drop=10)
    ceilings = Ceilings()
    report(**counts)

    assert observe(ceilings) == {}


@pytest.mark.full
@needs.root("a network namespace")
@pytest.mark.usefixtures("report")
def test_without_statistics_refused_flows_count_once_another_has_passed():
    """A rule refuses new flows with the same error as a full table."""
    rule = "table ip full { chain out { type filter hook output priority 0; ct state new drop; }; }"
    ceilings = Ceilings()
    with Namespaces() as namespaces:
        machine = namespaces.add("node")
        assert machine.call(observe, ceilings) == {}

        machine.run("nft", rule)

        assert machine.call(probe, ceilings, conntrack.REFUSALS_MIN)
        assert not machine.call(probe, Ceilings(), conntrack.REFUSALS_MIN)


@pytest.mark.parametrize(
    ("probes", "is_full"),
    [
        pytest.param(".x.", False, id="a reload"),
        pytest.param(".xxxx.", False, id="a slow reload"),
        pytest.param(".xx".ljust(30, ".") * 5, False, id="a reload every minute"),
        pytest.param(".xxxxx", True, id="a full table"),
        pytest.param("...x" * 5, True, id="a table that is full now and then"),
    ],
)
@pytest.mark.usefixtures("report")
def test_a_firewall_that_reloads_is_no_full_table(probes, is_full):
    """Each x is a probe that the kernel refuses."""
    results = [PermissionError if each == "x" else 0 for each in probes]

    with mock.patch.object(socket.socket, "sendto", side_effect=results):
        assert probe(Ceilings(), len(probes)) == is_full


@pytest.mark.parametrize(
    ("count", "most", "peers", "state"),
    [
        (12, 4096, 100_000, "warning"),
        (12, 4096, 500, "fine"),
        (0, 4096, 100_000, "fine"),
        (12, 65_536, 100_000, "fine"),
        (60_000, 65_536, 100_000, "bad"),
    ],
)
def test_doctor_warns_of_a_small_table_that_is_in_use(count, most, peers, state):
    assert judge_conntrack(count, most, peers).state == state


def test_doctor_says_how_many_clients_fit_and_how_to_get_more():
    finding = judge_conntrack(12, 4096, 100_000)

    assert "about 900 clients" in finding.text
    assert "nf_conntrack_max=65536 >/etc/sysctl.d/" in finding.remedy
