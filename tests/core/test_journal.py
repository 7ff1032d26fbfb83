"""What the journal and the status tell of the users of a private node, in virtual time."""

import io
import random
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from srpnode.daemon.commands.causes import Setup, find_refusals
from srpnode.daemon.commands.whereabouts import Whereabouts
from srpnode.daemon.node import refusals
from srpnode.daemon.node.monitor import Monitor
from srpnode.daemon.node.refusals import Refusals, Refused
from srpnode.process.journal import Journal
from tests.support.core.private import NEW, NOW_S, Holder, knock, mint, private
from tests.support.core.world import KEEP_ALIVE

STEP_S = 5


class Watched:
    def __init__(self, monkeypatch):
        self.world = world = private()
        monkeypatch.setattr(time, "monotonic", lambda: world.mono_us / 1e6)
        monkeypatch.setattr(time, "time", lambda: world.wall_ms / 1e3)
        self._stream = io.StringIO()
        log = Journal(stream=self._stream)
        self.refusals = Refusals(log)
        self._monitor = Monitor(log, self.refusals)
        losses = SimpleNamespace(update=lambda: 0)
        self._worker = SimpleNamespace(
            name="a", events=world.node.events, node=world.node, losses=losses
        )

    def run(self, seconds):
        for _ in range(int(seconds) // STEP_S):
            self.world.advance(STEP_S)
            self._monitor.look([self._worker])

    def mint(self, subject, seconds):
        return mint(subject, self.world.wall_ms // 1000 - NOW_S + seconds)

    @property
    def lines(self):
        return self._stream.getvalue().splitlines()


@pytest.fixture
def node(monkeypatch):
    return Watched(monkeypatch)


def test_an_hour_of_users_who_come_and_go_leaves_no_line(node):
    """Tokens last a minute. A user returns on a new port, and first shows its last token."""
    world, draws = node.world, random.Random(1)
    away = [Holder(f"198.51.{i // 2}.{i % 2 + 1}", token=mint(f"u{i}", 0)) for i in range(300)]
    online = []

    def renew(user):
        user.token = node.mint(user.token.claims.split(":")[2], 60)

    for step in range(3600 // STEP_S):
        if len(online) == 30:
            gone = online.pop(draws.randrange(30))
            gone.alive = False
            world.advance(0.1)  # its last pong arrives
            away.insert(0 if step % 3 == 0 else len(away), gone)  # every third returns at once
        user = replace(away.pop(0), port=10_000 + step, alive=True, cookie=step + 2, received=[])
        world.peers[user.endpoint] = user
        world.send(user, user.ping(), follow=True)
        online.append(user)
        for each in online if step % 6 == 0 else [user]:
            renew(each)
        world.send(user, user.publish(b"early"))
        world.send(user, user.connection_ping(), follow=True)
        node.run(STEP_S)

    assert (node.lines, node.refusals.summarize()) == ([], [])
    assert min(map(world.count, ("departures", "drop_token_expired", "drop_name_taken"))) > 200


def test_a_second_program_with_a_live_peer_id_is_a_warning(node):
    first = node.world.connect(Holder("198.51.100.1", token=mint()))
    node.run(STEP_S)
    node.world.prove(Holder("198.51.100.2", peer_id=first.peer_id, token=mint()))

    node.run(3 * KEEP_ALIVE)

    (line,) = node.lines
    assert "198.51.100.2:9000 claims the peerId of another live peer" in line


def test_users_who_stay_refused_are_logged_and_counted_for_ten_minutes(node):
    for number in range(1, 4):
        knock(node.world, mint("app", 0), f"198.51.100.{number}")
    knock(node.world, mint("ann", secret=NEW), "192.0.2.1")

    node.run(15)

    assert [line.partition("refused ")[2].partition(" at ")[0] for line in node.lines] == [
        "a client that claims to be shop:ann",
        "shop:app",
    ]
    assert node.refusals.summarize() == [
        {"reason": "token_expired", "addresses": 3, "subjects": ["shop:app"], "age_s": 5},
        {"reason": "token_invalid", "addresses": 1, "subjects": [], "age_s": 10},
    ]
    setup = Setup(find_refused=node.refusals.find)
    (cause,) = find_refusals(setup, Whereabouts("198.51.100.2", "198.51.100.2"))
    assert "refused shop:app at this address, because its token expired 15 s ago" in cause.fact
    node.run(refusals.RECENT_S)
    assert node.refusals.summarize() == []


def test_a_flood_of_refused_addresses_hides_no_other_reason(node):
    node.refusals.note(Refused("token_revoked", "192.0.2.1", mint("eve").claims))
    for number in range(3000):
        address = f"11.0.{number // 250}.{number % 250}"
        node.refusals.note(Refused("token_missing", address), (address, 9000))

    node.run(10)

    counted = {row["reason"]: row["addresses"] for row in node.refusals.summarize()}
    assert counted == {"token_revoked": 1, "token_missing": refusals.ADDRESSES_MAX}
    assert len(node.lines) <= 1 + refusals.UNPROVEN_LINES
