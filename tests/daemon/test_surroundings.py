"""The node copes with full disks, dead DNS and the mounts of orchestrators."""

import socket
from contextlib import ExitStack, closing

import pytest

from srpnode.config.load import load
from srpnode.config.schema import Listen
from srpnode.daemon.health.conditions import PROXIED_CLIENTS, Health, Signs
from srpnode.daemon.node import info
from srpnode.process import interfaces, machine, own_names
from tests.daemon.surroundings import active, with_mounts
from tests.support.base import needs
from tests.support.base.parallel import has_own_network
from tests.support.base.waiting import eventually
from tests.support.servers.command import srpnode
from tests.support.wire.raw import RawPeer
from tests.support.wire.reference import Entry

pytestmark = pytest.mark.full

needs_root = needs.root("mounting")


@needs_root
def test_a_node_starts_on_a_full_disk_and_saves_once_there_is_room(make_node):
    node = make_node()
    node.write()
    mount = "cp -a state keys; mount -t tmpfs -o size=80m,mode=700 full state; cp keys/* state"
    inside = with_mounts(node, f"{mount}; cp /dev/zero state/filler || true")
    expected = {"state_unsaved", "cache_unsaved", "disk_full"}
    eventually(lambda: active(node) == expected, "the conditions", nap_s=0.1)
    assert "cannot be saved" in srpnode("block", "192.0.2.1", "-c", str(node.file)).stderr

    (inside / "state/filler").unlink()
    eventually(lambda: not active(node), "the end of the condition")
    assert "192.0.2.1" in (inside / "state/blocks.json").read_text()


@needs_root
def test_keys_may_come_from_a_secret_volume_and_belong_to_the_group(make_node):
    node = make_node()
    node.write()
    before = node.ask("info")
    secret = "mkdir -m 2755 secret; mv state/a.key secret; chmod 440 secret/a.key"
    volume = "chmod 2770 state; chmod 660 state/b.key; ln -s ../secret/a.key state"
    with_mounts(node, f"{secret}; {volume}; mount --bind -o ro secret secret")
    assert (node.ask("info"), active(node)) == (before, set())


@pytest.mark.skipif(not has_own_network(), reason="dead DNS needs root and `pytest -n`")
def test_a_node_starts_while_its_name_does_not_resolve(make_node):
    node = make_node()
    node.write(top='advertise = "node.test"')
    assert "cannot resolve node.test" in srpnode("check", "-c", str(node.file)).stderr
    hosts = node.directory / "hosts"
    hosts.touch()
    script = 'mount --bind "$0" /etc/hosts; exec "$@"'
    node.start(through=["unshare", "--mount", "sh", "-ec", script, hosts])
    assert active(node) == {"advertise_unresolved"}

    hosts.write_text("203.0.113.9 node.test\n")
    node.wait_for("b: advertised address is now 203.0.113.9")
    assert node.ask("info")[0]["address"] == "203.0.113.9"
    assert active(node) == set()


@pytest.mark.relay
def test_the_advertised_address_follows_its_name_and_outlasts_dns(monkeypatch):
    records = ["203.0.113.1"]

    def look_up(*_):
        if not records:
            raise socket.gaierror(socket.EAI_AGAIN, "timed out")
        return [(0, 0, 0, "", (records[-1], 0))]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(own_names, "REFRESH_S", 0)
    listen, here = Listen(advertise="moving.test"), interfaces.Snapshot((), "10.0.0.1")
    eventually(lambda: here.advertised(listen) == "203.0.113.1", "the first address")
    records.append("203.0.113.2")
    eventually(lambda: here.advertised(listen) == "203.0.113.2", "the new address")
    records.clear()
    eventually(lambda: here.advertised(listen) and own_names.find_problems([listen]), "a problem")
    assert here.advertised(listen) == "203.0.113.2"


@pytest.mark.parametrize(
    ("advertise", "host"),
    [("a.test", "a.test"), ("a.test:4511", "a.test"), ("203.0.113.9:4511", None), ("auto", None)],
)
def test_an_entry_has_the_key_host_only_for_an_advertised_name(advertise, host):
    assert info.entry(Listen(advertise=advertise), "203.0.113.9", bytes(32)).get("host") == host


def test_a_setting_on_the_command_line_outlasts_a_reload(make_node):
    node = make_node()
    node.write(top="keep_alive = 9")
    plain = node.command
    node.command = lambda *words: plain(*words, "--set=advertise=127.0.0.9", "--set=keep_alive=5s")
    node.start()
    assert node.ask("reload") == {"applied": [], "restart": []}
    assert node.ask("info")[0]["address"] == "127.0.0.9"


@pytest.mark.parametrize("setting", ["advertise", "advertise=", "advertize=x", "cache.ttl=soon"])
def test_a_wrong_setting_is_named(tmp_path, setting):
    (tmp_path / "empty.toml").touch()
    done = srpnode("check", "-c", str(tmp_path / "empty.toml"), "--set", setting)
    assert (done.returncode, done.stderr[:6]) == (1, "--set:")


@pytest.mark.parametrize(
    ("first", "second", "warns"),
    [
        ('[[application]]\nname = "chat"', '[[application]]\nname = "sensors"', True),
        ('peer = "192.0.2.1"', '[[peer]]\naddress = "192.0.2.2"', True),
        ('access.deny_prefixes = "192.0.2.1"', 'access.deny_prefixes = "192.0.2.2"', True),
        ('access.deny_prefixes = ["192.0.2.1"]', "access.deny_prefixes = []", True),
        ('access.deny_prefixes = ["::1"]', 'access.deny_prefixes = ["::1", "::2"]', False),
        ('log.level = "info"', 'log.level = "error"', False),
    ],
)
def test_a_file_that_discards_entries_is_named_with_their_origin(tmp_path, first, second, warns):
    main, later = tmp_path / "main.toml", tmp_path / "main.toml.d/later.toml"
    later.parent.mkdir()
    main.write_text(first)
    later.write_text(second)
    warnings = load(str(main)).warnings
    assert [text.startswith(f"{later}:1") and f"{main}:1" in text for text in warnings] == [
        True
    ] * warns


def test_reload_shows_warnings_and_the_log_hides_a_blocked_address(node):
    node.write("[log]", 'addresses = "none"', "[[application]]", 'name = "chat"')
    (node.directory / "srpnode.toml.d").mkdir()
    (node.directory / "srpnode.toml.d/later.toml").write_text('[[application]]\nname = "news"')
    assert "discards the entries" in srpnode("reload", "-c", str(node.file)).stderr
    srpnode("block", "192.0.2.1", "-c", str(node.file), check=True)
    assert "192.0.2" not in node.wait_for("is blocked")


@pytest.mark.relay
def test_a_proxy_in_front_of_a_public_node_is_reported(node):
    node.write(top='advertise = "203.0.113.9"')
    node.ask("reload")
    entry = Entry("a", "127.0.0.1", node.ports[0], 0, node.ask("info")[0]["peerId"])
    with ExitStack() as stack:
        for _ in range(PROXIED_CLIENTS):
            stack.enter_context(closing(RawPeer("127.0.0.7"))).connect(entry)
        assert active(node) == {"source_rewritten"}
        stack.enter_context(closing(RawPeer("127.0.0.8"))).connect(entry)
        assert active(node) == set()


def test_a_server_without_ipv4_and_a_small_container_are_reported(node, monkeypatch, tmp_path):
    status = node.ask("status")
    status["identities"][0]["address6"] = "2001:db8::1"
    monkeypatch.setattr(machine, "CGROUPS", tmp_path)
    (tmp_path / "memory.max").write_text("60000000\n")
    found = Health(None).conditions(status, load(str(node.file)).config, Signs())
    assert [each["name"] for each in found] == ["no_ipv4", "memory_short"]


@pytest.mark.relay
def test_a_limit_is_reported_for_five_minutes_after_it_was_reached(node):
    status, config, watch = node.ask("status"), load(str(node.file)).config, Health(None)
    status["identities"][0]["counters"]["member_table_full"] = 1
    assert "limits.peers was reached" in str(watch.conditions(status, config, Signs()))
    status["uptime"] += 299
    assert "limit_reached" in str(watch.conditions(status, config, Signs()))
    status["uptime"] += 2
    assert "limit_reached" not in str(watch.conditions(status, config, Signs()))


def test_a_cache_ttl_that_no_event_reaches_gets_a_warning(tmp_path):
    (tmp_path / "srpnode.toml").write_text("[cache]\nttl = 21601\n")
    (warning,) = load(str(tmp_path / "srpnode.toml")).warnings
    assert "cache.ttl: events live six hours" in warning


@pytest.mark.parametrize(("issuer", "is_refused"), [("", False), ('[[issuer]]\nname = "a"', True)])
def test_no_deny_rule_is_dropped_where_tokens_pass_the_allow_list(make_node, issuer, is_refused):
    node, denied = make_node(), [f"{number:064x}" for number in range(256)]
    rules = f"[access]\nonly_applications = true\ndeny_clusters = {denied}"
    node.write(rules, '[[application]]\nname = "chat"', issuer)
    assert ("more than 256 rules" in srpnode("check", "-c", str(node.file)).stderr) == is_refused
