"""Each change of who meets whom shows as a diff of meetings.txt."""

from tests.core import meetings
from tests.support.core.world import World


def test_the_core_behaves_as_its_table_says():
    recorded = meetings.PATH.read_text().splitlines()

    found = meetings.write_table().splitlines()

    assert found == recorded, "if you meant this change, run: python -m tests.core.meetings"


def test_the_table_has_a_case_for_each_refusal():
    refusals = {name for name in World().counters() if name.startswith("apart_")}

    assert refusals - set(meetings.PATH.read_text().split()) == set()
