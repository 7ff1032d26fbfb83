"""Packets that enter a server at both of its identities keep their order."""

import pytest

from srpnode.archive import ordering
from srpnode.archive.cores import Arrival, Exported

SENDER = 7


def export(letters):
    """A capital has entered here, and a small letter is the sibling's copy."""
    return [
        Exported(
            Arrival(0, SENDER * each.isupper(), bytes(23) + each.upper().encode()), each.islower()
        )
        for each in letters
    ]


@pytest.mark.parametrize(
    ("first", "second", "merged"),
    [
        ("AbcD", "aBCd", "ABCD"),
        ("BcD", "AbCd", "ABCD"),
        ("ABC", "ABC", "ABC"),
        ("", "aB", "aB"),  # the first identity has exported just before A came
        ("Ab", "Ba", "AB"),
        ("", "", ""),
    ],
)
def test_the_caches_are_merged_by_the_packets_that_they_share(first, second, merged):
    arrivals = ordering.merge([export(first), export(second)])

    assert arrivals == [each.arrival for each in export(merged)]
