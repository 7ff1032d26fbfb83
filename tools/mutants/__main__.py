"""Lists the conditions of the core's guards whose removal no test notices."""

import argparse
import sys
from collections import Counter
from pathlib import Path

from tools.mutants import results, tree
from tools.mutants.results import RESULTS, Result
from tools.mutants.switches import Condition

COPY = Path("build/mutants/tree")
PYTEST = [
    *("-m", "pytest", "-p", "tools.mutants.search", "--tier=basic"),
    *("-p", "no:cacheprovider", "-p", "no:faulthandler", "-p", "no:tests.cpu_time"),
    *("-qq", "--no-summary", "--capture=no", "--assert=plain", "--basetemp=build/temporary"),
    # These tests examine the compiled code, which the switches change.
    *("--ignore=tests/core/test_purity.py", "--ignore=tests/core/test_cost.py"),
    *("tests/core", "tests/sim"),
]


def report(conditions: list[Condition], current: list[Result]) -> None:
    for result in current:
        if not result.passes:
            print(f"Left out, because it fails with all conditions in place: {result.test}")
    verdicts = results.judge(current, len(conditions))
    for condition, verdict in zip(conditions, verdicts, strict=True):
        if verdict != "noticed":
            print(f"{verdict:9} {condition}")
    counts = Counter(verdicts)
    print(
        f"The tests notice {counts['noticed']} of {len(conditions)} conditions "
        f"({counts['noticed'] / len(conditions):.0%}): {counts['survived']} survived, "
        f"{counts['unreached']} are unreached, and {counts['undecided']} are undecided."
    )


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.mutants", description=__doc__)
    parser.add_argument(
        "--seconds",
        type=float,
        default=1.0,
        help="use only the tests that take at most this CPU time (default: %(default)s)",
    )
    arguments = parser.parse_args()
    core_before = tree.read_core(COPY)
    conditions = tree.update(COPY)
    if tree.read_core(COPY) != core_before:
        (COPY / RESULTS).unlink(missing_ok=True)
    print(f"Building the core with {len(conditions)} switches, in {COPY}", flush=True)
    tree.build(COPY)
    print("Running the tests. After an interruption, the next run continues.", flush=True)
    if tree.run_python(COPY, *PYTEST, f"--seconds={arguments.seconds}"):
        sys.exit("The tests ended early. If `make test-relay` fails too, repair it first.")
    report(conditions, list(results.load(COPY / RESULTS).values()))


if __name__ == "__main__":
    main()
