"""The archive agrees with a plain list under random writes, evictions, purges and restarts.

The list does not say which events a full archive gives up; test_shares.py does. It says that an
event goes whole, in the order of its kind, never while there is space, and never untold.
"""

import random
from dataclasses import dataclass

import pytest

from tests.archive.events import choose_sender, is_told, read, send_lines, send_photo
from tests.support.core.archived import DAY_S, HOUR_S, WEEK_S, Server
from tests.support.core.walker import tags
from tests.support.core.world import named

USERS = 4
STEPS = 60
SMALL_BYTES, LARGE_BYTES = 150_000, 100_000_000


@dataclass
class Event:
    tags: list[bytes]
    sent_s: int
    ttl_s: int = WEEK_S


class Trial:
    def __init__(self, seed, disk_bytes):
        self.draw = random.Random(seed)
        self.server = Server(disk_bytes=disk_bytes, on_disk=True, cache_max_bytes=1_000_000)
        self.may_evict = disk_bytes == SMALL_BYTES
        self.rooms = [[] for _ in range(USERS)]

    def note(self, user, sent, **values):
        self.rooms[user].append(Event(sent, self.server.now_s, **values))

    def write_lines(self, user):
        for tag in send_lines(self.server, user, self.draw.randint(1, 40)):
            self.note(user, [tag])

    def write_command(self, user):
        choose_sender(self.server, user)
        ttl_s = self.draw.choice([600, HOUR_S, DAY_S]) + 31  # no step ends at its deadline
        sent = self.server.publish(1, named(f"room {user}"), ttl=1000 * ttl_s)
        self.note(user, tags(sent), ttl_s=ttl_s)

    def write_photo(self, user):
        self.note(user, send_photo(self.server, user, self.draw.choice([3000, 20_000, 70_000])))

    def purge(self, user):
        self.server.purge(named("cluster"), named(f"room {user}"))
        self.server.pass_time(2)
        self.rooms[user].clear()

    def wait(self, _):
        self.server.wait(self.draw.choice([300, 2 * HOUR_S, 3 * DAY_S]))

    def restart(self, _):
        self.server.save()
        is_killed, is_reboot = self.draw.choices([False, True], k=2)
        self.server.restart(self.draw.choice([0, HOUR_S]), is_killed=is_killed, is_reboot=is_reboot)

    def step(self):
        steps = self.write_lines, self.write_command, self.write_photo
        steps += self.purge, self.wait, self.restart
        (step,) = self.draw.choices(steps, [6, 2, 4, 1, 3, 2])
        step(self.draw.randrange(USERS))

    def compare(self, user):
        listed = read(self.server, user)
        now_s = self.server.now_s
        due = [each for each in self.rooms[user] if now_s - each.sent_s <= each.ttl_s]
        kept = [each for each in due if each.tags[0] in listed]
        assert listed == [tag for each in kept for tag in each.tags]
        if kept != due:
            assert self.may_evict
            assert is_told(self.server, user)
            were_lines_kept = [each in kept for each in due if len(each.tags) == 1]
            assert were_lines_kept == sorted(were_lines_kept)


@pytest.mark.parametrize("disk_bytes", [SMALL_BYTES, LARGE_BYTES])
@pytest.mark.parametrize(
    "seed", [1, 2, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 40))]
)
def test_the_pages_are_those_of_a_list(seed, disk_bytes):
    trial = Trial(seed, disk_bytes)

    for number in range(STEPS):
        trial.step()
        trial.compare(number % USERS)

    trial.server.pass_time(2)
    trial.server.save()
    report = trial.server.archive.report()
    sql = "SELECT count(*), total(length(data)) FROM packets"
    assert trial.server.archive.store.db.execute(sql).fetchone() == report.usage[b""]
    assert report.used_bytes <= disk_bytes
