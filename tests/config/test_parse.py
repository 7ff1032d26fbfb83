"""The parsers of quantities and endpoints. srpnode.js runs the same vectors; null means refused."""

import json
from pathlib import Path

import pytest

from srpnode import parse

VECTORS = [
    *json.loads(Path(__file__).with_name("inputs.json").read_text()),
    *(("bandwidth", text, 2_000_000) for text in ("2MB", "2 MB/s", "16Mbit/s", "16Mbps", "16Mb/s")),
    *((kind, float(text), None) for kind in ("count", "size") for text in ("nan", "inf")),
    ("bandwidth", "2MB/h", None),
    ("seconds", "500ms", 0.5),
]
PARSERS = vars(parse) | {
    "hexId": parse.hex_id,
    "perMinute": lambda value, name: parse.rate(value, 60, name),
    "endpoint": lambda value, name: list(parse.endpoint(value, name)),
}


@pytest.mark.parametrize(("kind", "given", "expected"), [v for v in VECTORS if v[2] is not None])
def test_a_valid_value_is_parsed(kind, given, expected):
    assert PARSERS[kind](given, "option") == expected


@pytest.mark.parametrize(("kind", "given"), [v[:2] for v in VECTORS if v[2] is None])
def test_an_invalid_value_is_refused_with_the_name_of_its_option(kind, given):
    with pytest.raises(ValueError, match=r"^option: .*must be"):
        PARSERS[kind](given, "option")
