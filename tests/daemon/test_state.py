"""State files, blocks and volume: bounded, kept, and forgiving of damage."""

import io
import os
import shutil
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from srpnode.config.schema import Access, Config, Limits, default_listen
from srpnode.daemon.node.policy import Policy
from srpnode.daemon.state.blocks import Blocks
from srpnode.daemon.state.volume import THROTTLED_BYTES_PER_SECOND, Volume
from srpnode.errors import OperatorError
from srpnode.process.journal import Journal
from srpnode.process.state_files import StateFile
from tests.support.servers.lists import long_list, save_blocks

JANUARY_S = 1_767_225_600.0  # 2026-01-01, UTC
MONTH_S = 31 * 86_400.0

SetClock = Callable[[float], None]


@pytest.fixture
def said() -> io.StringIO:
    return io.StringIO()


@pytest.fixture
def log(said: io.StringIO) -> Journal:
    return Journal("debug", stream=said)


@pytest.fixture
def set_clock(monkeypatch: pytest.MonkeyPatch) -> SetClock:
    """Stops the wall clock at a time."""

    def set_to(seconds: float) -> None:
        monkeypatch.setattr(time, "time", lambda: seconds)

    set_to(JANUARY_S)
    return set_to


def test_a_file_is_written_whole_or_not_at_all(
    tmp_path: Path, log: Journal, said: io.StringIO
) -> None:
    state = tmp_path / "state"
    state.mkdir()
    file = StateFile(str(state / "x.json"), "x", log)
    assert file.read() is None
    file.write({"a": 1})
    assert StateFile(str(state / "x.json"), "x", log).read() == {"a": 1}
    assert os.listdir(state) == ["x.json"]
    assert (state / "x.json").stat().st_mode & 0o777 == 0o600
    shutil.rmtree(state)
    file.write({"a": 2})
    file.write({"a": 3})
    assert said.getvalue().count("cannot be written") == 1  # told once
    state.mkdir()
    file.write({"a": 4})
    assert StateFile(str(state / "x.json"), "x", log).read() == {"a": 4}


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"{",
        b"\xff",
        b"[]",
        b"null",
        b'{"version":1}',
        b'{"version":2,"kind":"x","data":1}',
        b"[" * 100_000,
    ],
    ids=["empty", "half", "no text", "a list", "null", "no data", "newer", "deep"],
)
def test_a_damaged_file_is_put_aside(
    tmp_path: Path, log: Journal, said: io.StringIO, content: bytes
) -> None:
    (tmp_path / "x.json").write_bytes(content)
    assert StateFile(str(tmp_path / "x.json"), "x", log).read() is None
    (aside,) = tmp_path.glob("x.json.corrupt-*")
    assert aside.read_bytes() == content
    assert "put aside" in said.getvalue()


def test_blocks_expire_and_survive(tmp_path: Path, log: Journal, set_clock: SetClock) -> None:
    blocks = Blocks(str(tmp_path), log)
    blocks.add("10.0.0.0/8", 100)
    blocks.add("ab" * 32, 50)
    blocks.add("10.0.0.0/8", 200)  # again: longer
    blocks = Blocks(str(tmp_path), log)
    assert [(row["what"], row["seconds"]) for row in blocks.rows()] == [
        ("ab" * 32, 50),
        ("10.0.0.0/8", 200),
    ]
    set_clock(JANUARY_S + 60)
    assert blocks.expire()
    assert not blocks.expire()
    assert [row["what"] for row in blocks.rows()] == ["10.0.0.0/8"]
    for what in ("10.0.0.1/8", "2001:db8::1/32", "x", "", "ab"):
        with pytest.raises(OperatorError):
            blocks.add(what, 1)
    for seconds in (0, -1, 1e12, float("nan")):
        with pytest.raises(OperatorError):
            blocks.add("10.0.0.0/8", seconds)


def saved_blocks(folder, log, blocked):
    save_blocks(folder, blocked)
    return Blocks(str(folder), log)


def test_blocks_of_addresses_have_their_own_limit(tmp_path, log):
    blocks = saved_blocks(tmp_path, log, long_list(4999))
    blocks.add("10.0.0.0/24", 1000)

    with pytest.raises(OperatorError, match=r"5000 blocks of addresses already.*nftables set"):
        blocks.add("10.1.0.0/24", 1000)

    blocks.add("10.0.0.0/24", 2000)
    blocks.add("aa" * 32, 1000)
    blocks.add("shop:a/b", 1000)
    assert len(blocks.merged(Access(deny_prefixes=long_list(10_000, 1))).deny_prefixes) == 15_000


def test_blocks_of_clusters_keep_their_limit(tmp_path, log):
    blocks = saved_blocks(tmp_path, log, [f"{number:064x}" for number in range(256)])

    with pytest.raises(OperatorError, match="256 blocks of clusters and users already"):
        blocks.add("shop:eve", 1000)
    with pytest.raises(OperatorError, match="more than 256"):
        blocks.merged(Access(deny_clusters=["aa" * 32]))

    blocks.add("10.0.0.0/24", 1000)


def test_a_blocked_cluster_leaves_the_allow_list(tmp_path: Path, log: Journal) -> None:
    blocks = Blocks(str(tmp_path), log)
    blocks.add("aa" * 32, 1000)
    assert blocks.merged(Access(allow_clusters=["aa" * 32, "bb" * 32])).allow_clusters == [
        "bb" * 32
    ]
    assert blocks.merged(Access(deny_clusters=["cc" * 32])).deny_clusters == ["aa" * 32, "cc" * 32]
    with pytest.raises(OperatorError, match="every allowed cluster"):
        blocks.merged(Access(allow_clusters=["aa" * 32]))


def test_volume_counts_a_month_and_warns_once(
    tmp_path: Path, log: Journal, said: io.StringIO, set_clock: SetClock
) -> None:
    limits = Limits(volume_bytes_per_month=1000, volume_warn_percent=50)
    volume = Volume(str(tmp_path), log)
    assert not volume.update(400, limits)
    assert said.getvalue() == ""
    assert not volume.update(600, limits)
    assert not volume.update(700, limits)
    assert said.getvalue().count("60 % of this month") == 1
    volume.save()
    volume = Volume(str(tmp_path), log)  # a restart: the counters begin at 0 again
    assert volume.update(300, limits)
    assert volume.exceeded
    assert "used up" in said.getvalue()
    set_clock(JANUARY_S + MONTH_S)
    assert volume.update(300, limits)
    assert (volume.exceeded, volume.used, volume.month) == (False, 0, "2026-02")


def test_an_exceeded_volume_narrows_what_the_cores_allow(tmp_path: Path, log: Journal) -> None:
    config = Config(listen=default_listen())
    config.limits.volume_bytes_per_month = 10
    policy = Policy(str(tmp_path), log)
    assert policy.update(config, Counter(in_bytes=11))
    before = policy.effective(config)
    assert before == (config.limits, config.access)  # warn: nothing else
    config.limits.volume_action = "throttle"
    assert policy.effective(config)[0].bandwidth_out_bytes_per_second == THROTTLED_BYTES_PER_SECOND
    assert config.limits.bandwidth_out_bytes_per_second == 0
    config.limits.volume_action = "refuse"
    config.access.allow_prefixes = ["10.0.0.0/8"]
    access = policy.effective(config)[1]
    assert access.deny_prefixes == ["0.0.0.0/0", "::/0", "127.64.0.0/10"]
    assert access.allow_prefixes == []
    assert config.access.allow_prefixes == ["10.0.0.0/8"]
    config.limits.volume_bytes_per_month = 0
    assert policy.update(config, Counter(in_bytes=11))
    assert policy.effective(config)[1] == config.access
