"""The cases of tests/policy/finishing.json, and their expected outcomes."""

import json
import re
from pathlib import Path

from tests.support.clients.programs import parse_numbers

CASES = json.loads((Path(__file__).parents[2] / "policy/finishing.json").read_text())["cases"]


def expected_outcome(run):
    handled = parse_numbers(run["handled"])
    return {"crashes": run.get("crashes", False), "result": run.get("result"), "handled": handled}


def compare_warnings(run, lines):
    """The missing warnings, and the unexpected ones."""
    patterns = run.get("warns", [])
    missing = [each for each in patterns if not any(re.search(each, line) for line in lines)]
    allowed = "|".join([*patterns, "callback.* failed"])
    return missing, [line for line in lines if not (run.get("crashes") or re.search(allowed, line))]
