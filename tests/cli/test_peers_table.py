"""The table of `srpnode peers` in windows that are too narrow for it."""

import pytest

from srpnode.cli import answers
from srpnode.cli.formatting import console
from tests.cli.screens import PEER

HEADS = {
    "identity",
    "address",
    "peer",
    "NAT",
    "state",
    "via",
    "distance",
    "seen",
    "clusters",
    "rooms",
}
LONG_IPV6 = PEER | {"address": "2001:db8:1234:5678:9abc:def0:1234:5678", "path": "ipv6"}
MANY_ROOMS = PEER | {"roomIds": ["3d7db37d08f9140f"] * 4, "roomCount": 100}


def draw(rows, width):
    """The heads, the lines of the rows, and the columns that the last line names."""
    before, console.size = console.size, (width, 50)
    try:
        with console.capture() as captured:
            console.print(answers.peers(rows))
    finally:
        console.size = before
    heads, *lines = captured.get().splitlines()
    last = " ".join(lines[len(rows) :]).partition("shows:")[2]
    return set(heads.split()), lines[: len(rows)], set(last.strip(". ").replace(",", "").split())


@pytest.mark.parametrize("width", [40, 60, 80, 100, 120, 132, 250])
@pytest.mark.parametrize("other", [PEER, LONG_IPV6, MANY_ROOMS], ids=["plain", "ipv6", "rooms"])
def test_the_state_stays_and_each_omitted_column_is_named(other, width):
    heads, lines, omitted = draw([PEER, other], width)

    assert all("connected" in line and len(line) <= width for line in lines)
    assert omitted == HEADS - heads


@pytest.mark.parametrize("width", [80, 120, 132])
def test_rooms_go_before_the_network_and_the_distance(width):
    heads, (line,), _ = draw([PEER], width)

    assert "rooms" in heads
    assert PEER["roomIds"][0] in line
