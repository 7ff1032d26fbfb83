"""Lines on a terminal: level, suppression, forms of addresses."""

import io
import os
import sys
import time
from unittest import mock

import pytest

from srpnode.cli.main import main
from srpnode.process import journal
from srpnode.process.journal import AddressFormat, Journal, Kind, Level


def test_the_level_hides_less_important_events() -> None:
    out = io.StringIO()
    log = Journal("warning", stream=out)
    log.write(journal.IDENTITY, "hidden")
    log.write(journal.FAILED, "shown")
    log.write(journal.PEER, "raised", level=Level.WARNING)
    log.level = journal.LEVELS["debug"]
    log.write(journal.PEER, "at last", source="x")
    assert [line.split(" ", 1)[1] for line in out.getvalue().splitlines()] == [
        "error failed: shown",
        "warning peer: raised",
        "debug peer: at last",
    ]


def test_one_line_for_a_source_and_window(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 1000.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    out = io.StringIO()
    log = Journal("debug", stream=out)
    for _ in range(5):
        log.write(journal.PEER, "one", source="1")
        log.write(journal.PEER, "two", source="2")
    now += journal.WINDOW_S + 1
    log.write(journal.PEER, "one", source="1")
    assert [line.partition("peer: ")[2] for line in out.getvalue().splitlines()] == [
        "one",
        "two",
        "one (suppressed 4)",
    ]


@pytest.mark.full
def test_a_flood_of_sources_is_bounded() -> None:
    out = io.StringIO()
    log = Journal("debug", stream=out)
    for number in range(10 * journal.SOURCES_MAX):
        log.write(journal.PEER, "x", source=str(number))
    assert len(out.getvalue().splitlines()) <= journal.SOURCES_MAX + 1
    assert len(log._windows) <= journal.SOURCES_MAX + 1


def test_addresses_are_shown_as_configured() -> None:
    assert AddressFormat("full").show("198.51.100.7", 80) == "198.51.100.7:80"
    assert AddressFormat("prefix").show("198.51.100.7", 80) == "198.51.100.0/24"
    assert AddressFormat("none").show("198.51.100.7") == "-"
    one, other = AddressFormat("hash"), AddressFormat("hash")
    assert one.show("198.51.100.7", 1) == one.show("198.51.100.7", 2)
    assert one.show("198.51.100.7") != other.show("198.51.100.7")


def test_message_ids_are_unique() -> None:
    kinds = [value for value in vars(journal).values() if isinstance(value, Kind)]
    assert (
        len(kinds) == len({kind.message_id for kind in kinds}) == len({kind.name for kind in kinds})
    )
    assert all(len(bytes.fromhex(kind.message_id)) == 16 for kind in kinds)


@pytest.mark.full
@pytest.mark.parametrize("command", ["run", "web", "http"])
def test_a_missing_configuration_is_an_error_in_the_journal(command, tmp_path, monkeypatch):
    stream = os.fstat(sys.stderr.fileno())
    monkeypatch.setenv("JOURNAL_STREAM", f"{stream.st_dev}:{stream.st_ino}")

    with mock.patch("systemd.journal.send") as send:
        assert main([command, "--config", f"{tmp_path}/gone.toml"]) == 1

    assert "gone.toml" in send.call_args.args[0]
    assert send.call_args.kwargs["PRIORITY"] == "3"
