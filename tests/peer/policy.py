"""The cases of tests/policy, as parameters of a test."""

import json
from pathlib import Path

import pytest


def cases_of(name):
    cases = json.loads((Path(__file__).parents[1] / f"policy/{name}.json").read_text())["cases"]
    return pytest.mark.parametrize("case", cases.values(), ids=cases)
