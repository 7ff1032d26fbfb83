"""The fuzz targets of fuzz/parsers.py hold for their seeds with any one byte changed."""

import pytest

from fuzz.parsers import TARGETS


@pytest.mark.parametrize("target", TARGETS)
def test_a_damaged_input_gives_a_valid_value_or_the_documented_error(target):
    check, seeds = TARGETS[target]

    for seed in seeds:
        check(seed)
        for at in range(len(seed)):
            for byte in b'\0\xff"./9':
                check(seed[:at] + bytes([byte]) + seed[at + 1 :])
