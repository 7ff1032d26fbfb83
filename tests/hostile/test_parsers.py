"""The fuzz targets of fuzz/parsers.py hold for their seeds with one byte or one value changed."""

import random

import pytest

from fuzz import history
from fuzz.inputs import LOOP, replace_value
from fuzz.parsers import TARGETS

CHANGES = {"history": 100, "stored": 100, "settings": 100}  # these write files; others get 1000


@pytest.mark.parametrize("target", TARGETS)
def test_a_damaged_input_gives_a_valid_value_or_the_documented_error(target):
    check, seeds = TARGETS[target]
    chance = random.Random(1)

    for seed in seeds:
        check(seed)
    for seed in chance.choices(seeds, k=CHANGES.get(target, 1000)):
        at, byte = chance.randrange(len(seed)), chance.choice(b'\0\xff"./9')
        check(seed[:at] + bytes([byte]) + seed[at + 1 :])
        check(replace_value(seed, chance))


@pytest.mark.parametrize("visit", history.ALLOWED, ids=["upload", "writer", "reader"])
def test_the_service_accepts_the_seeds_of_its_target(visit, tmp_path):
    messages = [history.to_message(at + 1, text) for at, text in enumerate(visit)]

    responses = LOOP.run_until_complete(history.serve(messages, tmp_path))

    assert [response.header.get("error") for response in responses] == [None] * len(visit)
