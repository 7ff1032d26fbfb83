"""The cases of tests/policy/finishing.json in which a real process ends, or finds its caller."""

import asyncio

import pytest

from tests.compat import finishing
from tests.support.clients.finishing import CASES

pytestmark = pytest.mark.full


@pytest.mark.parametrize(
    ("language", "name"),
    [
        ("python", "so it is if the job closes at #synced"),
        pytest.param("javascript", "so it is if the job closes at #synced", marks=pytest.mark.long),
        ("javascript", "a callback's error that ends the process repeats its event"),
        pytest.param("javascript", "one event in each run: break", marks=pytest.mark.long),
        ("javascript", "so do callbacks that close and then exit"),
        ("javascript", "one event in each run: an exit after break is not the loop's failure"),
    ],
)
def test_a_real_process_follows_the_shared_rule(language, name):
    async def play():
        async with finishing.serving() as server:
            return await finishing.play(server, language, CASES[name])

    expected, outcomes, missing_warnings = zip(*asyncio.run(play()), strict=True)

    assert outcomes == expected
    assert not any(missing_warnings)
