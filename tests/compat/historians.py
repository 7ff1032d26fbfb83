"""Members of a room with history, from the last release and from today's code."""

from contextlib import ExitStack, closing

import pytest

from tests.support.clients.release import RELEASED, TODAY
from tests.support.wire.reference import ReferenceProcess
from tools.node import node

APPLICATION = "[[application]]", 'name = "chat"', 'history = "7d"'


@pytest.fixture(scope="module")
def drivers():
    """Each version runs its own historian, which uses nothing newer."""
    RELEASED.require()
    commands = {}
    for age, version in {"old": RELEASED, "new": TODAY}.items():
        commands[f"{age} python"] = version.historian()
        commands[f"{age} node"] = [node(), version.web / "tests/historian.js"]
    with ExitStack() as stack:
        yield {
            name: stack.enter_context(closing(ReferenceProcess(command)))
            for name, command in commands.items()
        }


def hear_all(member, texts):
    for text in texts:
        member.hear(text)
    return sorted(text for text in member.hear() if text != "#synced")
