"""A condition with several causes gives the remedy of the one that applies."""

import shlex
from collections import defaultdict

import pytest

from srpnode.cli.main import parse_words
from srpnode.config.schema import Config
from srpnode.daemon.health.conditions import Health, Signs
from srpnode.process.journal import Journal

PART = {"state": "running", "refusal": "", "reloading": False}


def remedy_of(**usage):
    unset = "bypassed_room", "uncached_room", "damaged_room", "held", "clock_lag_s"
    application = dict.fromkeys(unset) | {"bytes": 0, "max_bytes": 10_000, "crowded": [], **usage}
    history = dict.fromkeys(("error", "warning", "loss", "defect"), "")
    history |= {"crowded": [], "applications": {"my chat": application}}
    status = {
        "uptime": 1,
        "identities": [],
        "archive": defaultdict(int),
        "federation": [],
        "refill": None,
        "volume": {"used": 0, "quota": 0},
        "access": {"history": []},
        "processes": {"web": PART, "http": PART},
        "backup": None,
        "web": None,
        "http": {"counters": {}, "history": history},
    }
    found = Health(Journal()).conditions(status, Config(), Signs())
    (remedy,) = (each["remedy"] for each in found if each["name"].startswith("history"))
    return remedy


@pytest.mark.parametrize("is_full", [False, True])
def test_the_daily_limit_advises_no_purge(is_full):
    remedy = remedy_of(crowded=[("history_source_bytes", "address 192.0.2.1", is_full)])

    assert "purge" not in remedy
    assert "refills" in remedy


@pytest.mark.parametrize(
    ("usage", "room"),
    [({"bytes": 9_999}, None), ({"crowded": [("history_room_bytes", "room", True)]}, "ab" * 32)],
)
def test_full_storage_advises_a_command_that_purges_only_old_events(usage, room):
    command = remedy_of(**usage).split("`")[1].replace("TIME", "9d").replace("ID", str(room))

    options = parse_words(shlex.split(command)[1:])

    assert (options.application, options.room, options.older_than) == ("my chat", room, 777_600)


@pytest.mark.parametrize(("lead_s", "advises_purge"), [(0, True), (86_400, False)])
def test_a_suspect_clock_advises_no_purge_by_age(lead_s, advises_purge):
    held = {"bytes": 1, "until": 0, "retention_s": 60, "clock_lead_s": lead_s}

    assert ("purge" in remedy_of(held=held)) == advises_purge
