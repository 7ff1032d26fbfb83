"""The three processes as one server: reload, pending restarts, status and doctor."""

import contextlib
import json
import re
import shutil
import socket

import pytest

from tests.support.base.ports import free_port
from tests.support.base.waiting import eventually
from tests.support.servers import proxies
from tests.support.servers.command import srpnode
from tests.support.servers.node import Node
from tests.support.servers.site import Site

CHAT = "[[application]]", 'name = "chat"', 'history = "7d"'
PRIVATE = "[access]", "require_token = true"
PUBLIC = "127.0.9.1"
LOCAL = "private_network = true"

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("operating")]


def configure(site, *lines, listen=""):
    site.configure(*lines, top=LOCAL)
    text = site.node.file.read_text()
    site.node.file.write_text(text.replace("[[listen]]", f'[[listen]]\naddress6 = "::1"\n{listen}'))
    return site


@pytest.fixture(scope="module")
def running():
    with configure(Site()) as site:
        yield site


@pytest.fixture
def site(running):
    yield running
    configure(running)
    running.node.ask("reload")


def run(site, *words):
    return srpnode(*words, "-c", str(site.node.file))


def conditions(site):
    return {item["name"]: item["text"] for item in site.node.query("status")["conditions"]}


def findings(site, *words):
    return {at["check"]: at for at in json.loads(run(site, "doctor", "--json", *words).stdout)}


def test_reload_returns_when_every_process_has_the_change(site):
    configure(site, *CHAT, *PRIVATE)
    assert "application" in conditions(site)["reload_pending"]
    assert site.node.http("/readyz?strict")[0] == 200

    assert run(site, "reload").returncode == 0

    assert "log" in json.loads(site.get("/srp/peers").body)
    lines = re.sub(r"\n {4,}", " ", run(site, "status").stdout).splitlines()  # joins wrapped rows
    rows = dict(line.split(None, 1) for line in lines[1:])
    assert len(lines) <= 10
    assert "hosts = [" in rows["hosts"]
    assert (rows["health"], rows["access"]) == ("healthy", "tokens required")
    assert rows["URL"] == f"{site.url}, or that of your reverse proxy"
    assert rows["clients"] == "0 peers, 0 gateway sessions"
    assert rows["history"].startswith("sqlite, 0 B in 1 application")


def test_the_gateway_follows_a_reload(site):
    configure(site, listen='advertise6 = "2001:db8::9"')

    site.node.ask("reload")

    assert site.node.ask("status")["web"]["entry"]["address6"] == "2001:db8::9"


def test_a_restart_stays_pending_until_the_process_that_uses_the_key_has_had_it():
    with configure(Site(gateway=False)) as site:
        site.port = free_port()
        configure(site)
        assert conditions(site) == {"restart_pending": "not in effect: http.listen"}

        site.node.end()
        site.node.start()
        assert site.node.ask("reload")["restart"] == ["http.listen"]
        assert conditions(site) == {"restart_pending": "not in effect: http.listen"}

        site.service.end()
        site.service.start()
        assert conditions(site) == {}


def test_reload_fails_while_one_process_cannot_read_the_file():
    with Site(top=LOCAL, gateway=False) as site:
        link = site.node.directory / "link.toml"
        link.symlink_to(site.node.file)
        site.service.end()
        site.service.file = link
        site.service.start()
        link.unlink()

        done = run(site, "reload")

        assert done.returncode == 1
        assert f"the HTTP service has not: {link}" in done.stderr
        assert str(link) in conditions(site)["reload_failed"]
        link.symlink_to(site.node.file)
        site.node.ask("reload")
        assert conditions(site) == {}


def test_a_part_with_its_own_options_needs_a_restart_only_after_an_edit():
    with Site(top=LOCAL, gateway=False) as site:
        site.service.end()
        site.service.start(environment={"SRPNODE_SET": "http.connections=99"})
        assert site.node.ask("reload")["restart"] == []
        assert site.node.http("/readyz?strict")[0] == 200

        site.configure(top=LOCAL, http={"memory_bytes": 50_000_000})
        site.node.ask("reload")

        assert conditions(site) == {"restart_pending": "not in effect: http.memory_bytes"}


def test_a_second_node_does_not_wait_for_the_gateway_of_the_first(site):
    """Both name one status file, as they do by default on a machine with the packages."""
    with contextlib.closing(Node()) as second:
        second.write("[web]", f'status_file = "{site.gateway.directory}/web.json"', top=LOCAL)
        second.start()

        assert second.ask("reload") == {"applied": [], "restart": []}
        assert second.ask("status")["conditions"] == []


def test_a_configuration_from_a_pipe_is_read_once():
    site = Site(top=LOCAL)
    script = 'exec "$0" "$1" -c <(cat "$3")'
    with contextlib.closing(site):
        site.node.start(through=["bash", "-c", script])

        assert conditions(site) == {}


def test_doctor_tries_history_under_each_name_and_a_new_token(site):
    configure(site, *CHAT, *PRIVATE, "[history]", f'hosts = ["{PUBLIC}"]')
    site.node.ask("reload")
    eventually(lambda: site.status()["history"]["ready"], "the engine")

    found = findings(site)
    assert {"history of chat", "tokens of node"} < found.keys()
    assert [name for name, at in found.items() if at["state"] != "fine"] == ["URL"]
    assert site.url not in found["history of chat"]["text"]
    assert f"URL      https://{PUBLIC}, through" in run(site, "status").stdout

    history = findings(site, "--via", site.url)["history of chat"]
    assert history["state"] == "bad"
    assert "add 127.0.0.1 to history.hosts" in history["remedy"]

    (site.node.directory / "state/node.secret").write_text("ab" * 32)
    assert findings(site)["tokens of node"]["state"] == "bad"


def examine_url(site, port):
    """What doctor says of a public URL at this port. It never changes the exit status."""
    configure(site, "[history]", f'hosts = ["{PUBLIC}:{port}"]')
    site.node.ask("reload")
    done = run(site, "doctor", "--json")
    assert done.returncode == 0, done.stdout
    (finding,) = (at for at in json.loads(done.stdout) if at["check"] == "URL")
    return finding


def test_doctor_gives_the_commands_for_a_missing_proxy(site):
    port = free_port()

    finding = examine_url(site, port)

    assert finding["state"] == "warning"
    assert f"no reverse proxy listens on TCP port {port}" in finding["remedy"]
    assert f"/{PUBLIC}:{port}/;s/127.0.0.1:3516/127.0.0.1:{site.port}/" in finding["remedy"]


def test_doctor_gives_up_on_a_silent_url_and_installs_no_second_proxy(site):
    with socket.create_server((PUBLIC, 0)) as silent:
        finding = examine_url(site, silent.getsockname()[1])

    assert finding["state"] == "warning"
    assert "within 4 s" in finding["text"]
    assert "caddy" not in finding["remedy"]


@pytest.mark.parametrize(("without", "state"), [((), "fine"), (("Upgrade",), "warning")])
def test_doctor_tries_the_proxy_that_status_shows(site, monkeypatch, without, state):
    with proxies.running("nginx", site.port, without=without, host=PUBLIC) as front:
        monkeypatch.setenv("SSL_CERT_FILE", str(front.certificate))

        assert examine_url(site, front.port)["state"] == state


def test_doctor_notices_a_url_that_leads_to_another_server_with_its_keys(site, monkeypatch):
    old = Site()
    keys = shutil.ignore_patterns("lock", "*.json*", "http")
    shutil.copytree(site.node.directory / "state", old.node.directory / "state", ignore=keys)
    with old, proxies.running("nginx", old.port, host=PUBLIC) as front:
        monkeypatch.setenv("SSL_CERT_FILE", str(front.certificate))

        found = [examine_url(site, front.port), findings(site, "--via", old.url)["URL"]]

    assert [each["state"] for each in found] == ["warning"] * 2
    assert all("another process" in each["text"] for each in found)


def test_status_and_a_metric_show_the_age_of_the_last_backup(site, tmp_path):
    assert "srpnode_backup_age_seconds inf" in site.node.http("/metrics")[1]

    assert run(site, "backup", str(tmp_path / "srpnode.tar")).returncode == 0

    shown = "".join(run(site, "status").stdout.split())  # a long path is wrapped
    assert re.search(rf"backup\w+ago,in{re.escape(str(tmp_path))}/srpnode\.tar", shown)
    assert re.search(r"(?m)^srpnode_backup_age_seconds \d+$", site.node.http("/metrics")[1])


def test_publish_without_a_url_warns_that_history_has_nothing(site):
    configure(site, *CHAT)
    site.node.ask("reload")
    publish = "publish", "news", "text", "--cluster=chat", "--subcluster=a-secret-of-enough-length"
    hosts = ",".join(f"127.0.0.1:{port}" for port in site.node.ports[:2])

    assert "nothing was stored in history" in srpnode(*publish, "--via", hosts, check=True).stderr
    assert srpnode(*publish, "--via", hosts, "--no-history", check=True).stderr == ""
    assert srpnode(*publish, "--via", site.url, check=True).stderr == ""


def test_a_server_for_development_ends_its_output_with_the_start_page():
    site = Site(top=LOCAL)
    node = site.node
    try:
        node.start(web=True)
        node.wait_for(f"Start page: {site.url}/srp/")
        shown = len(node.lines)
        assert node.ask("status")["conditions"] == []
        node.end()
    finally:
        site.close()

    assert "peerId" not in str(node.lines)
    assert "not public" not in str(node.lines)
    # The node awaits a child's status file, and a busy machine can delay the child's line after it.
    later = [line for line in node.lines[shown:] if " ready: " not in line]
    assert " stop: " in later[0]
