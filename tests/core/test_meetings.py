"""Each change of who meets whom shows as a diff of meetings.txt."""

from tests.core import meetings


def test_the_core_behaves_as_its_table_says():
    recorded = meetings.PATH.read_text().splitlines()

    found = meetings.write_table().splitlines()

    assert found == recorded, "if you meant this change, run: python -m tests.core.meetings"
