"""The import of a release's cache files after damage, in virtual time."""

import random
import tarfile

import pytest

from srpnode.config.schema import Application
from tests.compat.stored import stage
from tests.compat.stored.record_week import ROOMS
from tests.compat.stored.weeks import named, on_day
from tests.support.core.upgraded import Upgraded
from tests.support.core.walker import FIRST_VISIT, INCOMPLETE, Walker

SECTOR_BYTES = 4096
BOARD = Application("board", cache_retention="30d")
RECORDING = stage.HERE / "291aece7/week.tar.xz"


@pytest.fixture(scope="module")
def sound():
    with tarfile.open(RECORDING) as recording:
        return {name: recording.extractfile(f"./stop/{name}.cache").read() for name in "ab"}


def upgrade(caches):
    """Returns the stored datagrams, and the rooms whose first visit gets a notice."""
    server = Upgraded(caches, is_held=True, wall_ms=1000 * on_day(8.05))
    (server.folder / "a.key").touch()
    server.configure(BOARD)
    server.release()
    told = set()
    for name, (cluster, room) in ROOMS.items():
        walker = Walker(server, cluster=named(cluster), subcluster=named(room))
        if walker.request(flags=FIRST_VISIT).reach_s == INCOMPLETE:
            told.add(name)
    return set(server.disk.list_packets()), told


def truncate(content, at):
    return content[:at]


def zero_sector(content, at):
    at -= at % SECTOR_BYTES
    return (content[:at] + bytes(SECTOR_BYTES) + content[at + SECTOR_BYTES :])[: len(content)]


def flip_bit(content, at):
    return content[:at] + bytes([content[at] ^ 4]) + content[at + 1 :]


def test_sound_files_tell_only_the_room_that_has_overflowed(sound):
    assert upgrade(sound)[1] == {"crowded"}


@pytest.mark.parametrize("damage", [truncate, zero_sector, flip_bit])
def test_damage_alters_no_packet_and_loses_none_untold(sound, damage):
    size = len(sound["a"])
    whole, _ = upgrade({"a": sound["a"]})
    offsets = [0, 20, 40, 70, size - 1, *random.Random(1).sample(range(size), 5)]

    results = {at: upgrade({"a": damage(sound["a"], at)}) for at in offsets}

    assert [at for at, (held, _) in results.items() if not held <= whole] == []
    assert [at for at, (held, told) in results.items() if held < whole and told != {*ROOMS}] == []


@pytest.mark.parametrize("damage", [truncate, zero_sector])
def test_the_other_identitys_file_makes_up_for_a_damaged_one(sound, damage):
    held, _ = upgrade(sound | {"a": damage(sound["a"], len(sound["a"]) // 2)})

    assert len(held) == len(upgrade(sound)[0])
