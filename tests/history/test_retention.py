"""No single mistake destroys history, and every limit warns first."""

import re
import signal
import subprocess
from unittest.mock import ANY

import pytest

from srpnode.cli.main import parse_words
from srpnode.config.applications import retention_s
from srpnode.config.load import load
from srpnode.history.engine import START
from srpnode.history.serving.pace import GRACE_S, Pace
from tests.history.machines import DAY_S, clock, machine, new_machine
from tests.history.replacing import make_version, open_value, replace
from tests.support.servers.site import Site
from tests.support.servers.stage import Stage, next_ms, refusal, staged, until

pytestmark = pytest.mark.full

__all__ = ["clock", "machine", "new_machine"]

YEAR_S = 365 * DAY_S


async def wait(machine, clock, days):
    clock.passed_s += days * DAY_S
    await machine.expire()


@pytest.mark.parametrize(
    ("text", "days", "warning"),
    [
        ("10s", 0, "longer time"),
        ("6M", 182, None),
        ("6 months", 182, None),
        ("1y", 365, None),
    ],
)
def test_a_doubtful_retention_is_valid_with_a_warning(tmp_path, text, days, warning):
    stage = Stage(tmp_path)
    (application,) = stage.configure(history=text).application
    warnings = [each for each in load(str(stage.file)).warnings if "history" in each]
    assert retention_s(application) // DAY_S == days
    assert [warning in each for each in warnings] == [True] * bool(warning)


@pytest.mark.parametrize(
    ("text", "seconds", "readings"),
    [("30", 30, '"30s", or "30d"'), ("6m", 360, '"6min", or "6mo"')],
)
def test_only_a_start_accepts_an_unclear_retention(text, seconds, readings):
    def configure(history):
        return "[[application]]", 'name = "chat"', f'history = "{history}"'

    def find_conditions():
        return {each["name"]: each["text"] for each in site.node.ask("status")["conditions"]}

    with Site(*configure(text), gateway=False) as site:
        assert retention_s(*load(str(site.node.file)).config.application) == seconds
        assert readings in find_conditions()["history_unclear"]
        site.configure(*configure("30d"))
        site.node.ask("reload")
        site.configure(*configure(text))

        for command in "check", "reload":
            done = subprocess.run(
                site.node.command(command, "-c", str(site.node.file)),
                capture_output=True,
                text=True,
            )
            assert (done.returncode, readings in done.stderr) == (1, True)
        assert "history_unclear" not in find_conditions()
        site.service.process.send_signal(signal.SIGHUP)
        assert readings in site.service.wait_for("keeping the previous configuration")


@pytest.mark.parametrize(
    ("text", "doubts"),
    [("30 ", 1), ("1.5 m", 1), ("1y 6m", 1), ("1h 30m", 0), ("1day 30m", 0), ("6min", 0)],
)
def test_other_spellings_of_an_unclear_unit_are_found(tmp_path, text, doubts):
    stage = Stage(tmp_path)
    stage.configure(history=text)
    assert len(load(str(stage.file)).doubts) == doubts


@staged
async def test_a_shorter_retention_takes_effect_after_the_grace_period(machine, clock, capsys):
    machine.configure(history="30d")
    room = await machine.join()
    old, _ = await room.fill(3)
    await wait(machine, clock, 10)
    new, _ = await room.fill(1)
    await machine.change(history="9d")
    assert "history is now 9 d, so about" in machine.conditions()["history_expiring"]
    await wait(machine, clock, 6.9)
    assert await (await machine.restart()).read_all() == old + new
    await wait(machine, clock, 0.2)
    assert await machine.opened.read_all() == new
    assert not machine.conditions()
    assert "of expired history of chat" in capsys.readouterr().err


@staged
async def test_purging_by_age_acts_at_once_and_ends_the_grace_period(machine, clock):
    machine.configure(history="forever")
    room = await machine.join()
    old, _ = await room.fill(3)
    await wait(machine, clock, 10)
    new, _ = await room.fill(1)
    room = await machine.change(history="5d")
    result = await machine.command("purge", "--application=chat", "--older-than=5d")
    assert result == {"purged_bytes": sum(map(len, old))}
    assert await room.read_all() == new
    await machine.expire()
    assert not machine.conditions()
    await wait(machine, clock, 5.1)
    assert await room.read_all() == []


async def set_value(machine, name):
    room = await open_value(machine.opened.client, name)
    await replace(room, make_version(room), START, empty=True)
    return room


async def is_set(machine, name):
    return bool(await (await open_value(machine.opened.client, name)).read_all())


@staged
async def test_purging_by_age_spares_values_unless_it_is_told_otherwise(machine, clock):
    machine.configure(history="forever")
    events = await machine.join()
    await events.fill(1)
    await events.append(make_version(events))  # which does not make its room a value
    named = await set_value(machine, "named")
    await set_value(machine, "other")
    await wait(machine, clock, 10)
    await set_value(machine, "new")
    purge = "purge", "--application=chat", "--older-than=5d"

    assert await machine.command(*purge) == {"purged_bytes": ANY, "spared_values": 2}
    assert await events.read_all() == []
    assert (await machine.command(*purge, "--room", named.id.hex()))["purged_values"] == 1
    assert [await is_set(machine, name) for name in ("named", "other")] == [False, True]
    assert (await machine.command(*purge, "--include-values"))["purged_values"] == 1
    assert [await is_set(machine, name) for name in ("other", "new")] == [False, True]


@staged
async def test_values_beyond_the_retention_do_not_prolong_the_grace_period(machine, clock):
    machine.configure(history="forever")
    await machine.join()
    await set_value(machine, "beyond")
    await wait(machine, clock, 7)
    await set_value(machine, "within")
    await wait(machine, clock, 3)
    await machine.change(history="5d")
    assert "history_expiring" in machine.conditions()

    result = await machine.command("purge", "--application=chat", "--older-than=1d")
    await machine.expire()

    assert result == {"purged_bytes": ANY, "purged_values": 1, "spared_values": 1}
    assert [await is_set(machine, name) for name in ("beyond", "within")] == [False, True]
    assert not machine.conditions()


@pytest.mark.parametrize("age", ["90", "6m"])
def test_purge_refuses_an_age_without_a_clear_unit(age, capsys):
    with pytest.raises(SystemExit):
        parse_words(["history", "purge", "--application=chat", "--older-than", age])
    assert "a clear unit" in capsys.readouterr().err


@staged
async def test_a_mistake_at_the_first_start_of_this_release_is_held_back_too(machine, clock):
    records, _ = await (await machine.join()).fill(3)
    await machine.aclose()
    (machine.directory / "retention.json").unlink()
    clock.passed_s += DAY_S
    machine.configure(history="30")
    assert await (await machine.join()).read_all() == records
    assert "history_expiring" in machine.conditions()


@pytest.mark.parametrize("value", ["null", "NaN", "1e308", "9" * 400], ids=lambda text: text[:5])
@staged
async def test_a_damaged_retention_file_stops_no_append(machine, value):
    records, _ = await (await machine.join()).fill(1)
    await machine.expire()
    await machine.aclose()
    path = machine.directory / "retention.json"
    text, changes = re.subn(r'("time_s": ?)[0-9.]+', rf"\g<1>{value}", path.read_text())
    path.write_text(text)

    room = await machine.join()
    later, _ = await room.fill(1)
    await machine.expire()

    assert changes
    assert await room.read_all() == records + later


@staged
async def test_purge_removes_records_from_the_future(machine, clock):
    room = await machine.join()
    clock.error_s = YEAR_S
    await room.fill(1)
    clock.error_s = 0
    await room.fill(1)
    await machine.command("purge", "--application=chat")
    assert await room.read_all() == []


@staged
async def test_events_that_arrive_while_the_clock_is_behind_keep_their_time(machine, clock):
    await machine.join()
    await wait(machine, clock, 1)
    clock.error_s = -YEAR_S
    records, _ = await (await machine.restart()).fill(2)
    assert "history_clock" in machine.conditions()
    clock.error_s = 0
    await wait(machine, clock, 6.9)
    assert (await machine.opened.read_all(), machine.conditions()) == (records, {})


def test_a_second_mistake_starts_the_grace_period_again():
    pace = Pace(0, 30 * DAY_S)
    pace.advance(0, 0, 7 * DAY_S)
    pace.advance(6 * DAY_S, 6 * DAY_S, 7 * DAY_S)
    pace.advance(6 * DAY_S, 0, 7)
    assert (pace.grace_left_s, pace.retention_s) == (GRACE_S, 30 * DAY_S)


@pytest.mark.parametrize("key", ["history_room_bytes", "history_source_bytes"])
@staged
async def test_a_limit_warns_first_and_names_the_setting_and_who_reached_it(machine, key):
    machine.configure(**{key: 7_000})
    room = await machine.join()
    who = f"room {room.id.hex()}" if "room" in key else "address 192.0.2.1"
    await room.fill(7)
    assert not machine.conditions()
    await room.fill(3)
    assert machine.conditions() == {"history_low": f"{who} of chat uses more than 80 % of {key}"}
    assert await refusal(room.append(room.make())) == ("quota" if "room" in key else "busy")
    assert machine.conditions() == {"history_full": f"{who} of chat has reached {key}"}
    assert (await machine.command())[0]["largest_rooms"][0]["room"] == room.id.hex()
    await machine.change(**{key: 70_000})
    assert not machine.conditions()


@staged
async def test_the_condition_of_a_full_room_ends_with_a_purge(machine):
    machine.configure(history_room_bytes=1_000)
    room = await machine.join()
    assert await refusal(room.fill(2)) == "quota"
    assert "history_full" in machine.conditions()
    await machine.command("purge", "--application=chat")
    await until(lambda: not machine.conditions())


@staged
async def test_an_address_near_its_share_of_open_rooms_is_named(machine, monkeypatch):
    monkeypatch.setattr("srpnode.history.serving.store.OPEN_ROOMS", 8)
    client = (await machine.join()).client
    for name in "abc":
        await client.open(name)
    assert not machine.conditions()
    await client.open("fifth of six")
    assert machine.conditions()["history_busy"].startswith("address 192.0.2.1 uses")


@pytest.mark.parametrize("new_machine", ["nats"], indirect=True)
@staged
async def test_a_new_service_whose_clock_is_behind_loses_nothing_to_another(machine, clock):
    clock.error_s = -YEAR_S
    room = await machine.join()
    records, _ = await room.fill(2)
    await machine.trim(room, await next_ms() - 7_000 * DAY_S)
    assert await room.read_all() == records
