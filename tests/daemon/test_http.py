"""What a browser, a supervisor and Prometheus get from the node."""

import json
import re
import socket
import subprocess
from html.parser import HTMLParser
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from srpnode.config.load import load
from srpnode.daemon.commands import control
from srpnode.daemon.health import metrics
from srpnode.errors import OperatorError
from srpnode.process import tcp_ports
from tests.support.base import needs
from tests.support.servers.node import DEADLINE_S, Node
from tests.support.servers.site import Site

pytestmark = pytest.mark.full

EXAMPLES = Path(__file__).parents[2] / "packaging/debian/examples"


@pytest.mark.relay
def test_the_page_for_people_has_the_entries_and_loads_nothing(node: Node) -> None:
    state, page = node.http("/")
    assert state == 200
    (entries,) = re.findall(r"<pre>(.*?)</pre>", page, re.S)
    assert json.loads(entries) == node.ask("info")
    loaded: list[str] = []

    class Reader(HTMLParser):
        def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
            loaded.extend([tag] if tag in {"script", "link", "img", "iframe"} else [])
            loaded.extend(name for name, _ in attrs if name in {"src", "style"} or name[:2] == "on")

    Reader().feed(page)
    assert loaded == []
    assert "url(" not in page


@needs.program("promtool")
def test_metrics_follow_the_conventions(node: Node) -> None:
    page = node.http("/metrics")[1]
    words = ["promtool", "check", "metrics"]
    done = subprocess.run(words, input=page, capture_output=True, text=True, timeout=DEADLINE_S)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


@pytest.mark.relay
def test_every_figure_of_the_status_is_a_metric(node: Node) -> None:
    page = node.http("/metrics")[1]
    read = text_string_to_metric_families(page)  # type: ignore[no-untyped-call]
    samples = {
        (sample.name, *sample.labels.values()): sample.value
        for family in read
        for sample in family.samples
    }
    (first, _) = node.ask("status")["identities"]
    assert first["gauges"]["cache_max_bytes"] == samples["srpnode_cache_max_bytes", "a"]
    assert samples["srpnode_packets_received_total", "a", "stream"] == 0
    assert samples["srpnode_packets_dropped_total", "b", "short"] == 0
    assert samples["srpnode_handling_seconds_bucket", "a", "+Inf"] > 0
    assert samples[("process_resident_memory_bytes",)] > 1_000_000
    for part in ("counters", "udp", "gauges"):
        for name in first[part]:
            assert metrics.classify(f"{part}.{name}")


@needs.program("promtool")
def test_the_dashboard_and_the_alerts_use_metrics_that_exist() -> None:
    with Site("[[application]]", 'name = "chat"', 'history = "7d"', gateway=False) as site:
        page = site.node.http("/metrics")[1]
    for name in ("grafana-dashboard.json", "prometheus-alerts.yml"):
        used = set(re.findall(r"\b(?:srpnode|process)_\w+", (EXAMPLES / name).read_text()))
        assert used, name
        assert not {metric for metric in used if f"\n{metric}" not in page}, name
    words = ["promtool", "check", "rules", str(EXAMPLES / "prometheus-alerts.yml")]
    done = subprocess.run(words, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.relay
def test_unknown_paths_and_methods_get_404(node: Node) -> None:
    assert node.http("/healthz?verbose") == (200, "fine\n")
    assert node.http("/", "HEAD") == (200, "")
    assert node.http("/peers")[0] == 404
    assert node.http("/", "POST")[0] == 404
    with socket.create_connection(("127.0.0.1", node.ports[4]), DEADLINE_S) as client:
        client.sendall(b"\xff\r\n\r\n")
        assert client.recv(100).startswith(b"HTTP/1.1 404 ")


@pytest.mark.parametrize("start", [b"GET /", b"GET / HTTP/1.1\r\nCookie: "])
def test_a_long_request_is_refused_with_a_reason(node: Node, start: bytes) -> None:
    with socket.create_connection(("127.0.0.1", node.ports[4])) as client:
        client.sendall(start + b"x" * 655_000 + b"\r\n\r\n")
        response = client.makefile("rb").read()

    assert response.startswith(b"HTTP/1.1 400 ")
    assert response.endswith(b"at most 65536 bytes\n")


@pytest.mark.parametrize("command", ["block", "unblock", "purge"])
@pytest.mark.parametrize("value", [None, "x", [], 10**400], ids=["null", "text", "list", "huge"])
def test_a_command_with_wrong_arguments_gets_a_reason(node: Node, command: str, value) -> None:
    config = load(str(node.file)).config
    keys = "seconds", "cluster", "room", "bytes", "age_s"
    for arguments in ({}, {"what": "192.0.2.1"}, dict.fromkeys(("what", *keys), value)):
        with pytest.raises(OperatorError) as caught:
            control.ask(config, command, **arguments)
        assert "no response" not in str(caught.value)


def test_a_taken_port_is_named() -> None:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        sock.listen()
        number = sock.getsockname()[1]
        with pytest.raises(OperatorError, match=rf"metrics.listen: TCP port {number} of 127.0.0.1"):
            tcp_ports.listen(f"127.0.0.1:{number}", "metrics.listen")


@pytest.mark.relay
def test_the_start_time_is_the_same_in_each_scrape(node):
    pages = "".join(node.http("/metrics")[1] for _ in range(20))
    assert len(set(re.findall(r"^process_start_time_seconds .*", pages, re.M))) == 1
