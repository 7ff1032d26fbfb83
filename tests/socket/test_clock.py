"""Programs go on after the device's clock was set back by an hour, in virtual time."""

from dataclasses import replace

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.scenes import (
    PHONE,
    RESTART,
    SENDER,
    Servers,
    disrupt,
    list_codes,
    measure_gap_s,
    play,
)
from tests.support.lab.model.populations import Move, Outage

pytestmark = [pytest.mark.full, pytest.mark.one_version]

HOUR_S = 3600


def set_back(at_s):
    return [disrupt("setClockBack", at_s, HOUR_S, member) for member in (0, 1)]


def test_the_token_is_renewed_before_it_expires(model):
    members = [replace(PHONE, token="return mint('ann', seconds < 1 ? 60 : 3600)")] * 2

    run = play(model, members=members, cores=Servers(), disruptions=set_back(10), length_s=150)

    assert [len(each.token_calls_ms) for each in run.journals] == [2, 2]
    assert (measure_gap_s(run), list_codes(run)) == (0, [[], []])


@pytest.mark.parametrize("at_s", [19, 21, 22])
def test_a_pair_leaves_a_server_that_dies_at_that_time_within_ten_seconds(model, at_s):
    run = play(model, servers=2, outages=[Outage(0, 20)], disruptions=set_back(at_s), length_s=90)

    assert measure_gap_s(run) < 10


@pytest.mark.parametrize("at_s", [25, 65])
def test_a_pair_follows_a_server_that_has_just_moved(model, at_s):
    """The name gets its new address late, so the first lookups are in vain."""
    members = [replace(PHONE, start="return connect(options, 'relay.test')")] * 2
    habit = "setTimeout(() => (dns.records['relay.test'] = '203.0.113.1'), 80_000)"
    move = {"moves": [Move(0, 20, "203.0.113.1", "other.test")], "disruptions": set_back(at_s)}

    run = play(
        model, habit, members=members, records={"relay.test": "198.51.100.1"}, length_s=150, **move
    )

    assert measure_gap_s(run, from_s=120) == 0


def test_a_start_without_a_network_ends_when_the_network_comes(model):
    start = """
    setTimeout(() => (device.clockErrorMs -= 3600_000), 15_000)
    return connect(options, entries)"""

    run = play(model, members=[replace(PHONE, start=start)] * 2, offline_s=20, length_s=60)

    assert measure_gap_s(run, from_s=35) == 0


EMIT_COMMANDS = f"""{SENDER}
at(10, async () => {{
  await room.emit('said', 'brief', {{ ttl: 20_000 }})
  await room.emit('said', 'lasting', {{ ttl: 600_000 }})
}})"""


def test_the_uploads_after_a_reboot_bring_back_no_expired_command(model):
    mishaps = [disrupt("setClockBack", 60, HOUR_S), disrupt("restart", 2, 110, member=1)]
    cores = Servers(AccessSettings(), {65: RESTART})

    run = play(model, EMIT_COMMANDS, cores=cores, disruptions=mishaps, is_idle=True, length_s=130)

    assert run.journals[1].received == ["lasting"]


@pytest.mark.parametrize(
    ("closings", "received"),
    [([], ["lasting"]), ([disrupt("restart", 12, 5)], [])],
    ids=["open", "closed"],
)
def test_a_command_in_the_outbox_never_leaves_late(model, closings, received):
    """A program that was closed at the step cannot know the age of its commands."""
    mishaps = [disrupt("disconnect", 5, 45), disrupt("setClockBack", 15, HOUR_S), *closings]

    run = play(model, EMIT_COMMANDS, disruptions=mishaps, is_idle=True, length_s=100)

    assert run.journals[1].received == received
