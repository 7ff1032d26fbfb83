"""Configuration and flags as people type them. The first line of inputs/*.toml is its result."""

import json
import os
import tomllib
from pathlib import Path

import pytest

from srpnode.cli.grammar import parser
from srpnode.cli.main import main
from srpnode.config import compat, schema, values
from srpnode.config import load as configuration
from srpnode.config.keys import entries
from srpnode.errors import OperatorError
from srpnode.process import machine
from srpnode.sim import scenario
from tests.support.servers.command import srpnode

FILES = sorted(Path(__file__).with_name("inputs").glob("*.toml"))
CHAT = '[[application]]\nname = "chat"\n'


@pytest.fixture
def file(tmp_path):
    return tmp_path / "srpnode.toml"


@pytest.fixture
def load(file):
    def load_text(text, encoding="utf-8"):
        file.write_bytes(text.encode(encoding))
        return configuration.load(str(file))

    return load_text


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_a_file_gives_the_result_on_its_first_line(path, load, capsys):
    kind, _, expected = path.read_text().splitlines()[0].removeprefix("# ").partition(":")
    assert main(["check", "-c", str(path)]) == int(kind.startswith("refused"))
    if kind == "same as":
        assert configuration.load(str(path)).config == load(expected).config
    else:
        assert expected.strip() in capsys.readouterr().err.replace(str(path), "")


@pytest.mark.parametrize(
    ("typed", "plain"),
    [
        ('keep_alive = "1500ms"', "keep_alive = 1.5"),
        ('web.bytes_per_second = "8Mbit/s"', "web.bytes_per_second = 1_000_000"),
        ('limits.sync_per_minute = "2/s"', "limits.sync_per_minute = 120"),
        ('limits.peers = "20k"', "limits.peers = 20_000"),
        ('limits.volume_warn_percent = "90%"', "limits.volume_warn_percent = 90"),
        ("limits.kernel_filter = false", 'limits.kernel_filter = "off"'),
        ('cache.retention = "off"', "cache.retention = 0"),
        ("cache.retention = false", "cache.retention = 0"),
        ('log.level = "DEBUG"', 'log.level = "debug"'),
        ('access.deny_prefixes = " 192.0.2.7"', 'access.deny_prefixes = ["192.0.2.7/32"]'),
        ('metrics.listen = ":9000"', 'metrics.listen = "0.0.0.0:9000"'),
        ('listen = [{address = "localhost"}]', 'listen = [{address = "127.0.0.1"}]'),
        ('[ "cache" ]\r\nttl = 60\r\n', "cache = {ttl = 60}"),
    ],
)
def test_two_spellings_mean_the_same(typed, plain, load):
    assert load(typed).config == load(plain).config != load("").config


@pytest.mark.parametrize(
    "entry",
    [
        entry
        for table in (schema.Config, *(t.kind for t in entries(schema.Config) if not t.known))
        for entry in entries(table)
        if entry.known and entry.known.unit
    ],
    ids=lambda entry: entry.name,
)
def test_every_key_with_a_unit_accepts_it(entry):
    symbol = {"seconds": "s", "bytes": "B", "bytes per second": "B/s"}[entry.known.unit]
    assert values.convert(entry, entry.known, f"{entry.known.high} {symbol}") == entry.known.high


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_from_windows_are_read(encoding, load):
    assert load("cache.ttl = 5\r\n", encoding).config.cache.ttl == 5


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('cache.ttl = "16MB"', "a number of seconds"),
        ('cache.ttl = "1.5s"', "a whole number of seconds"),
        ("log.level = “info”", "straight quotes"),
        ('peer = [{"address": "192.0.2.1"}]', "info --toml"),
        ("\n[log]\nprobe_port = 1", ":3: log.probe_port: unknown key; .* move it to ..listen"),
        ("[[cache]]\nttl = 1", "must be a table"),
        (f'{CHAT}cluster_id = "674b8505ec85a1af"', "64 hexadecimal digits, not .*peer.clusterId"),
        (f'{CHAT}cluster_id = "54455354"', r"padEnd\(64, '0'\)"),
        (f'{CHAT}cluster_id = "my chat"', "give that text as cluster"),
        ("[[pear]]\nport = 1", "nearest known one is peer"),
        ('"\\u001b[2J" = 1', r"\\x1b"),
        ("a = " + "[" * 5000, "not a TOML value"),
        ("a." * 200_000 + "a = 1", ":1: file: more than 32 dots"),
        ('"a" . ' * 200_000 + "a = 1", "more than 32 dots"),
        ("[" + "a." * 200_000 + "a]", "more than 32 dots"),
        ("a = {" + "a." * 200_000 + "a = 1}", "more than 32 dots"),
        (f"pear = [{'1.5, ' * 50}'{'.' * 50}'] # {'.' * 50}", "nearest known one is peer"),
        ("[[peer]]\n" * 400_000, "more than 11000 keys"),
        ("#" * 4_000_001, "longer than 4000000 bytes"),
    ],
    ids=lambda text: text[:20],
)
def test_a_mistake_is_explained(text, message, load):
    with pytest.raises(OperatorError, match=message):
        load(text)


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("keep-alive = 1", "keep_alive"),
        ("KeepAlive = 1", "keep_alive"),
        ("log_level = 1", "log.level"),
        ("limits.max_peers = 1", "limits.peers"),
        (f"{CHAT}clusterId = 1", "application.cluster_id"),
        (f"{CHAT}retention = 1", "application.cache_retention"),
        ('[[peers]]\naddress = "192.0.2.1"', "peer"),
        ('[[applications]]\nname = "chat"', "application"),
        ("peers = 1", "limits.peers; move it to [limits] or [[application]]"),
        ("[cache.limits]\npeers = 1", "limits; move it to the top of the file"),
        ("external-ip = 1", ""),
        ("public_ip = 1", ""),
        ("verbose = 1", ""),
        ("cache.size = 1", ""),
        ("limits.bandwidth = 1", ""),
        ("web.cert = 1", ""),
        (f"{CHAT}secret = 1", ""),
    ],
)
def test_an_unknown_key_gets_a_hint_only_if_a_known_one_is_similar(text, hint, load):
    with pytest.raises(OperatorError, match="unknown key") as caught:
        load(text)
    assert str(caught.value).partition("the nearest known one is ")[2] == hint


@pytest.mark.parametrize("digits", ["674b8505ec85a1af", "674B8505" * 8])
def test_an_id_in_place_of_a_cluster_text_causes_a_warning(digits, load):
    (warning,) = load(f'{CHAT}cluster = "{digits}"').warnings
    assert "use cluster_id" in warning


@pytest.mark.parametrize(
    ("max_bytes", "need"), [("16MB", ""), ("60MB", ""), ("120MB", "532.0 MB"), ("300MB", "1.2 GB")]
)
def test_check_warns_of_a_cache_that_a_small_machine_cannot_hold(
    max_bytes, need, file, monkeypatch, capsys
):
    monkeypatch.setattr(machine, "memory_bytes", lambda: 470_000_000)  # what 512 MB leave
    file.write_text(f'cache.max_bytes = "{max_bytes}"')

    assert main(["check", "-c", str(file)]) == 0

    warnings = capsys.readouterr().err
    assert ("lower cache.max_bytes" in warnings) == bool(need)
    assert need in warnings


@pytest.fixture
def container(file, tmp_path, monkeypatch):
    """An LXC container, whose limit is only in /proc/meminfo, and caches that need 316 MB."""
    monkeypatch.setattr(machine, "MEMINFO", tmp_path / "meminfo")
    monkeypatch.setattr(machine, "memory_bytes", lambda: 8_000_000_000)
    machine.MEMINFO.write_text("MemTotal:         262144 kB\nMemFree:          200000 kB\n")
    control = f'control.socket = "{tmp_path}/control"'
    file.write_text(f'state_dir = "{tmp_path}"\n{control}\ncache.max_bytes = "60MB"')


@pytest.mark.parametrize("command", ["check", "doctor"])
@pytest.mark.usefixtures("container")
def test_a_cache_that_exceeds_an_lxc_container_causes_a_warning(command, file, capsys):
    main([command, "--json", "-c", str(file)])

    assert "316.0 MB in all, but the memory limit is 268.4 MB" in "".join(capsys.readouterr())


@pytest.mark.usefixtures("container")
def test_check_works_where_meminfo_is_hidden(file, capsys):
    machine.MEMINFO.unlink()

    assert main(["check", "-c", str(file)]) == 0
    assert "memory" not in capsys.readouterr().err


@pytest.mark.usefixtures("container")
def test_the_budgets_of_the_services_ignore_meminfo():
    assert machine.budget_bytes(0, machine.HTTP_SHARE, schema.Config()) > 1_000_000_000


@pytest.mark.parametrize(("old", "new"), compat.RENAMED.items())
def test_an_old_key_works_with_one_warning(old, new, load, file):
    loaded = load(f"\n{old} = 500")
    (warning,) = loaded.warnings
    assert warning.startswith(f"{file}:2: {old}: deprecated")
    assert (new or "no effect") in warning
    assert loaded.config == load(new and f"{new} = 500").config


def test_an_old_key_in_a_drop_in_overrides_the_new_one(load, file):
    Path(f"{file}.d").mkdir()
    Path(f"{file}.d/old.toml").write_text("limits.kept_peers = 7")
    assert load("limits.saved_peers = 5").config.limits.saved_peers == 7


def test_an_unreadable_drop_in_folder_is_an_error(load, file, monkeypatch):
    Path(f"{file}.d").mkdir(mode=0)
    file.parent.chmod(0o755)
    file.write_text("")
    monkeypatch.chdir(file.parent)
    user = os.geteuid()
    os.seteuid(user or 65534)
    try:
        with pytest.raises(OperatorError, match=r"toml\.d:1: file: cannot be listed"):
            configuration.load(file.name)
    finally:
        os.seteuid(user)


def test_default_ports_never_collide_and_released_ones_stay(load):
    crowded = load("[[listen]]\n" * 16)
    assert [at.port for at in crowded.config.listen[:4]] == [3511, 3512, 3521, 3522]
    assert crowded.warnings == ()
    assert load("listen = [{port = 4000}, {port = 4001}, {}]").config.listen[2].port == 3513


def test_the_printed_configuration_means_the_same(load, file, capsys):
    loaded = load("state_dir = '/tmp/\\x41 \"é'\ncache.ttl = '1h'\nmetrics.listen = ''")
    assert main(["check", "--print", "-c", str(file)]) == 0
    assert load(capsys.readouterr().out).config == loaded.config


def test_info_prints_peers_for_another_node(load, file, tmp_path):
    load(f"state_dir = '{tmp_path}/state'\ncontrol.socket = '{tmp_path}/s'")
    entries = json.loads(srpnode("info", "-c", str(file)).stdout)
    text = srpnode("info", "--toml", "-c", str(file)).stdout
    assert list(tomllib.loads(text)) == ["peer"]
    assert [peer.peer_id for peer in load(text).config.peer] == [at["peerId"] for at in entries]


@pytest.mark.parametrize(
    ("state", "line"), [("srpnode.toml", ""), ("state", "listen = [{address = '203.0.113.9'}]")]
)
def test_check_refuses_what_run_refuses(state, line, load, file, tmp_path):
    load(f"state_dir = '{state}'\ncontrol.socket = 's'\nmetrics.listen = ''\n{line}")
    results = [srpnode(command, "-c", str(file), cwd=tmp_path) for command in ("check", "run")]
    assert [done.returncode for done in results] == [1, 1]
    assert not any("Traceback" in done.stderr for done in results)


@pytest.mark.parametrize(
    ("words", "name", "value"),
    [
        ("ping host", "peer", ("host", 3511)),
        ("ping [::1]:7", "peer", ("::1", 7)),
        ("ping host --timeout 500ms", "timeout", 0.5),
        ("nat --via host", "via", [("host", 3511), ("host", 3512)]),
        ("doctor --via a:1,a:2 --via b:3", "via", [("a", 1), ("a", 2), ("b", 3)]),
        ('nat --via [{"address":"a","port":1}]', "via", [("a", 1)]),
        ("block 192.0.2.1 --for 1h", "seconds", 3600),
        (f"sim draft --seed {2**63 - 1}", "seed", 2**63 - 1),
    ],
)
def test_flags_take_units_and_hosts(words, name, value):
    assert getattr(parser().parse_args(words.split()), name) == value


def test_scenarios_take_units():
    settings = ["duration_s=1h", "network.loss=2%", "network.latency_p99_ms=1s"]
    made = scenario.load("draft", settings)
    network = made["network"]
    assert (made["duration_s"], network["loss"], network["latency_p99_ms"]) == (3600, 0.02, 1000)


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ('listen = "127.0.0.1:9511"', "metrics.listen"),
        ('listen = "127.0.0.1:3515"', "the gateway"),
        ('trusted_proxies = ["0.0.0.0/0"]', "forge its address"),
        ('trusted_proxies = ["::/0"]', "forge its address"),
    ],
)
def test_a_harmful_http_setting_gets_a_warning(line, cause, load, file):
    (warning,) = load(f"[http]\n{line}\n").warnings

    assert warning.startswith(f"{file}:2: http.")
    assert cause in warning


@pytest.mark.parametrize("value", ["7", "30", '"1m"', '"5h"', "21599"])
def test_a_retention_under_six_hours_is_doubted_and_a_start_keeps_the_week(load, value):
    loaded = load(f"cache.retention = {value}")
    assert loaded.config.cache.retention == 7 * 86_400
    assert ['write "7d"' in each for each in loaded.doubts] == [True]


@pytest.mark.parametrize(("value", "seconds"), [("21600", 21_600), ("0", 0), ('"30d"', 2_592_000)])
def test_other_retentions_apply(load, value, seconds):
    loaded = load(f"cache.retention = {value}")
    assert (loaded.config.cache.retention, loaded.doubts) == (seconds, ())


def test_a_ttl_that_turns_the_week_off_gets_a_warning_unless_that_is_meant(load):
    (warning,) = load('cache.ttl = "1m"').warnings
    assert "60 s is under six hours" in warning
    assert load('cache.ttl = "1m"\ncache.retention = "off"').warnings == ()


@pytest.mark.parametrize("value", ["5", '"5"', '"500kB"', "999_999"])
def test_an_archive_under_a_megabyte_is_doubted_and_a_start_keeps_its_size(load, value):
    loaded = load(f"cache.disk_bytes = {value}")
    assert (loaded.config.cache.disk_bytes, loaded.config.cache.has_mistyped_size) == (0, True)
    assert "under 1 MB" in loaded.doubts[0]


@pytest.mark.parametrize(("value", "size"), [("0", 0), ('"1MB"', 10**6), ('"1.5 GiB"', 3 * 2**29)])
def test_other_sizes_of_the_archive_apply(load, value, size):
    loaded = load(f"cache.disk_bytes = {value}")
    assert (loaded.config.cache.disk_bytes, loaded.doubts) == (size, ())


def test_a_cache_retention_under_six_hours_does_not_shorten_the_week(load):
    loaded = load(f'{CHAT}cache_retention = "30"')
    assert loaded.config.application[0].cache_retention == "off"
    assert len(loaded.doubts) == 1


@pytest.mark.parametrize(
    ("text", "months"), [("6m 2w", "6mo 2w"), ("1y6m3d", "1y6mo3d"), ("2 m 12h", "2 mo 12h")]
)
def test_minutes_in_the_place_of_months_are_doubted(load, text, months):
    (doubt,) = load(f'{CHAT}history = "{text}"').doubts
    assert f'"{months}" for months' in doubt
    assert load(f'{CHAT}history = "{months}"').doubts == ()
