"""The C files of the codec alone, under the sanitizers."""

from collections.abc import Iterator
from itertools import chain, islice
from pathlib import Path

import pytest

from tests.cext.generate import Generator
from tests.support.base.c_files import replay, write_inputs
from tests.support.wire.vectors import datagram, load

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("sanitized codec")]

TARGETS = ["wire", "message", "json", "digest"]
GENERATED = 20_000


def cases() -> Iterator[bytes]:
    """All vectors and many generated datagrams, whole and as the parts that other targets take."""
    vectors = (datagram(vector) for name in ("packets", "verdicts") for vector in load(name))
    for data in chain(vectors, islice(Generator(7), GENERATED)):
        brace = data.find(b"{")
        inner = data[brace : data.rfind(b"}") + 1] if brace >= 0 else data[87:]
        yield from (data, (data[4:5] or b"\0") + inner, inner)


@pytest.fixture(scope="module")
def inputs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("fuzz") / "inputs"
    assert write_inputs(path, cases()) > 3 * GENERATED
    return path


@pytest.mark.parametrize("target", TARGETS)
def test_clean_under_sanitizers(target: str, inputs: Path) -> None:
    assert replay(target, inputs) > 3 * GENERATED


def test_the_token_parser_is_clean_under_sanitizers(tmp_path: Path) -> None:
    longest = b"shop:1800000000:" + 36 * b"a" + b"/9999999999"
    changed = (
        longest[:at] + bytes([byte]) + rest
        for at in range(len(longest) + 1)
        for byte in b"\0:/.9z\xff"
        for rest in (b"", longest[at:], longest[at + 1 :])
    )
    count = write_inputs(tmp_path / "inputs", changed)
    assert replay("tokens", tmp_path / "inputs") == count
