"""The command `srpnode archive`: the rooms that take most of the node's archive."""

import argparse

from rich.console import RenderableType

from srpnode.cli import answers
from srpnode.cli.formatting import show, table
from srpnode.daemon.health.archive import SHOWN_DIGITS
from srpnode.daemon.node.purges import ListedRoom
from srpnode.process.units import amount, duration


def archive(options: argparse.Namespace) -> int:
    """Raises OperatorError."""
    _, rooms = answers.query(options.config, "archive_rooms", {"count": options.rooms})
    show(options, rooms, text(rooms))
    return 0


def text(rooms: list[ListedRoom]) -> RenderableType:
    """The first two columns are what `srpnode purge` takes."""
    heads = "application", "room", ">size", ">packets", ">oldest", ">newest"
    return table(*heads, rows=map(_describe, rooms)) if rooms else "the archive is empty"


def _describe(room: ListedRoom) -> tuple[str, ...]:
    return (
        room["application"] or room["cluster"][:SHOWN_DIGITS],
        room["room"][:SHOWN_DIGITS],
        amount(room["bytes"], "B"),
        str(room["packets"]),
        duration(room["oldest_age_s"]),
        duration(room["newest_age_s"]),
    )
