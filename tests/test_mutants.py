"""The tool behind `make mutants`, without its build."""

from pathlib import Path

import pytest
from Cython.Compiler.TreeFragment import parse_from_strings

from tools.mutants import results, search, switches, tree
from tools.mutants.results import Result

ROOT = Path(__file__).parents[1]
SOURCE = """\"\"\"A guard.\"\"\"
from srpnode.core cimport srp

cdef inline bint is_allowed(int a, int b) noexcept nogil:
    if a == 0 or (b and a):
        return False
    return a > 1 \\
        and b
"""


@pytest.mark.parametrize("pattern", tree.GUARDS)
def test_each_listed_guard_exists(pattern):
    assert list((ROOT / tree.CORE).glob(pattern))


@pytest.mark.parametrize("pattern", tree.GUARDS)
def test_each_guard_can_be_compiled_with_its_switches(pattern):
    """Cython's parser stands in for the build, which takes minutes."""
    for path in (ROOT / tree.CORE).glob(pattern):
        source = switches.add_switches(path.name, path.read_text(), [])

        module = parse_from_strings(path.name, source, level="module_pxd")

        imported = [getattr(each, "module_name", "") for each in module.body.stats]
        assert "srpnode.core.mutation" in imported, path


def test_each_operand_gets_a_switch_with_the_value_that_removes_it():
    conditions = []

    source = switches.add_switches("guard.pxd", SOURCE, conditions)

    assert [(each.line, each.text) for each in conditions] == [
        (5, "a == 0"),
        (5, "(b and a)"),
        (7, "a > 1"),
        (8, "b"),
    ]
    assert "if mutant(0, False, True if (a == 0) else False) or mutant(1, False, " in source
    assert "and mutant(3, True, True if (b) else False)" in source


def test_a_condition_is_noticed_only_if_a_test_fails_without_it_alone(monkeypatch):
    """Conditions 1 and 2 repeat each other, and the test does not reach 4 without 3."""

    def run(items, removed, limit_s):
        fails = 0 in removed or {1, 2} <= set(removed) or (4 in removed and 3 not in removed)
        decided = [number for number in range(5) if number != 4 or 3 not in removed]
        return Result("test", "", 0, not fails, decided)

    monkeypatch.setattr(search, "run", run)
    result = Result("test", "", 0, True, decided=[0, 1, 2, 3, 4, 5])

    search.try_without([0, 1, 2], [], result)
    search.try_without([3, 4], [], result)

    assert results.judge([result], 7) == [
        *("noticed", "survived", "survived", "survived", "noticed"),
        *("undecided", "unreached"),
    ]


@pytest.mark.parametrize(
    ("outcomes", "verdict"),
    [
        ([False, True, False], "noticed"),
        ([False, False], "undecided"),
        ([False, True, True], "undecided"),
    ],
    ids=["confirmed", "fails unchanged", "fails once"],
)
def test_a_failure_counts_only_if_it_follows_the_removal(monkeypatch, outcomes, verdict):
    passes = iter(outcomes)
    monkeypatch.setattr(search, "run", lambda *_: Result("test", "", 0, next(passes), [0]))
    result = Result("test", "", 0, True, decided=[0])

    search.try_without([0], [], result)

    assert results.judge([result], 1) == [verdict]


def test_all_results_depend_on_the_helpers_of_tests():
    names = {path.name for path in tree.read_core(ROOT)}

    assert {"world.py", "inside.pyx", "private.py", "meetings.txt", "crowds.py"} <= names
    assert not names & {"test_join.py", "inside.built"}
