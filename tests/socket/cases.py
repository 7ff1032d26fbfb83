"""Divides the cases of a test between the gate and the long tier."""

import itertools

import pytest


def mark_long(*values):
    return [pytest.param(each, marks=pytest.mark.long) for each in values]


def combine(in_gate, **parameters):
    """Parametrizes a test with all combinations. Those whose IDs are not in `in_gate` are `long`.

    Each parameter is a list of values, or a dict from IDs to values.
    """
    tables = [
        values if isinstance(values, dict) else {str(each): each for each in values}
        for values in parameters.values()
    ]
    cases = {
        "-".join(names): [table[name] for table, name in zip(tables, names, strict=True)]
        for names in itertools.product(*tables)
    }
    assert set(in_gate) <= cases.keys()
    return pytest.mark.parametrize(
        list(parameters),
        [
            pytest.param(*values, id=name, marks=() if name in in_gate else pytest.mark.long)
            for name, values in cases.items()
        ],
    )
