"""Members of a room with history, from a release and from today's code."""

from contextlib import ExitStack, closing

import pytest

from tests.support.clients.release import TODAY, WITH_HISTORY, since
from tests.support.wire.reference import ReferenceProcess
from tools.node import node

APPLICATION = "[[application]]", 'name = "chat"', 'history = "7d"'


@pytest.fixture(scope="module", params=since(WITH_HISTORY))
def release(request):
    request.param.require()
    return request.param


@pytest.fixture(scope="module")
def drivers(release):
    """Each version runs its own historian, which uses nothing newer."""
    commands = {}
    for age, version in {"old": release, "new": TODAY}.items():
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
