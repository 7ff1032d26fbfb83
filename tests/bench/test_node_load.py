"""The load drives a real node: its endpoints become known peers, each workload is answered as its
row assumes.
"""

from pathlib import Path

import pytest

from bench.support import aged, servers
from bench.support.rows import FILL_16_MB, INTRODUCTIONS, ROOMS_OF_4
from tests.bench.sending import COUNT, ENDPOINTS, send

pytestmark = pytest.mark.full


@pytest.mark.parametrize(
    ("workload", "options", "fanout"),
    [
        ("ping", [], 1),
        ("publish", [], 3),
        ("publish", ["--fill", str(FILL_16_MB)], 3),  # an evicted packet goes to nobody
        ("stream", ["--gso-run", "20"], 1),
        ("stream", ["--gso-run", "1", "--pairs"], 1),
        ("join", [], INTRODUCTIONS),
        ("duplicate", [], 0),
        ("garbage", [], 0),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_node_answers_as_the_rows_assume(
    built: dict[str, Path], workload: str, options: list[str], fanout: int
) -> None:
    sample, _ = send(built, servers.node(), workload, *options)
    assert sample.raw["known"] == ENDPOINTS
    assert sample.raw["sent"] == COUNT
    answers = sample.raw["answers"] + sample.raw["own_drops"]
    if workload == "duplicate":
        assert sample.raw["types"][5] == 3 * 32  # 32 different packets, each relayed once
    else:
        few = 0.25 if workload == "join" else 0.01  # the first in a cluster find few members
        assert answers == pytest.approx(fanout * COUNT, rel=few)


def test_in_separate_rooms_a_publish_reaches_the_three_other_members(built):
    sample, _ = send(built, servers.node(separate_rooms=True), "publish", *ROOMS_OF_4)

    assert sample.raw["answers"] + sample.raw["own_drops"] == pytest.approx(3 * COUNT, rel=0.01)


def test_an_aged_node_serves_with_a_full_archive(built: dict[str, Path], tmp_path) -> None:
    spec = aged.node(cache_bytes=1_440_000, packets=1500)
    spec.command(tmp_path, [1])
    sample, _ = send(built, spec, "publish")

    assert (tmp_path / "state/archive.sqlite").stat().st_size > 1500 * aged.PACKET_BYTES
    assert sample.raw["answers"] + sample.raw["own_drops"] == pytest.approx(3 * COUNT, rel=0.01)
