"""What long fuzzing found: the fewest inputs that reach everything, run again under the sanitizers (fuzz/run, fuzz/keep)."""

from __future__ import annotations

import pytest

from tests.support.base.c_files import FUZZERS, ROOT, replay

pytestmark = pytest.mark.full

CORPORA = ROOT / "fuzz" / "corpus"
LARGEST_BYTES = 400_000  # of all together


def test_each_target_has_one() -> None:
    assert {path.name for path in CORPORA.iterdir()} == set(FUZZERS)
    assert {path.stem for path in (ROOT / "fuzz").glob("fuzz_*.c")} == {
        f"fuzz_{target}" for target in FUZZERS
    }
    assert sum(path.stat().st_size for path in CORPORA.iterdir()) < LARGEST_BYTES


@pytest.mark.parametrize("target", FUZZERS)
def test_clean_under_sanitizers(target: str) -> None:
    """AddressSanitizer with its leak checker, UndefinedBehaviorSanitizer, and every check of the target."""
    assert replay(target, CORPORA / target) > 5
