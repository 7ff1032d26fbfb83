"""A limit that turns a client away shows in the node's conditions, with the key to raise."""

import dataclasses
import re
import typing

import pytest

from srpnode.config.schema import Config
from srpnode.daemon.health.reached_limits import REFUSED, RETRIED, SETTINGS, Ceilings
from tests.support.core.socket_users import Users
from tests.support.core.world import SUB, Peer, World

RELAY = {"identities": [], "uptime": 1000, "web": None, "http": None}
LASTING = {uptime_s: uptime_s for uptime_s in range(1000, 1121, 30)}  # a counter's totals
NOT_NAMED = {
    "It is no limit.": "history.replicas http.servers limits.volume_warn_percent",
    "history_full reports it.": "application.history_bytes application.history_room_bytes",
    "cache_full reports it.": "cache.disk_bytes application.cache_bytes",
    "The writer gets an error.": "application.history_source_bytes",
    "A healthy node reaches it, and refuses nobody.": (
        "cache.ttl cache.retention limits.gate_entries limits.saved_peers limits.introductions "
        "limits.room_members limits.reference_members limits.publish_fan_out "
        "limits.cross_cluster_per_minute limits.fan_out_packets_per_second"
    ),
    "It paces synchronisation.": "limits.sync_per_minute limits.sync_summaries_per_minute",
    "It bounds what forged packets cause, and honest peers ask again.": (
        "limits.parked limits.return_routes limits.probes_per_minute"
    ),
}


def numeric_keys():
    """All keys of sections whose value is an integer, except ports."""
    for section in dataclasses.fields(Config):
        (kind,) = typing.get_args(section.type) or [section.type]
        for key in dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else []:
            if key.type is int and not key.name.endswith("port"):
                yield f"{section.name}.{key.name}"


def find_key(name):
    section, key = name.split(".")
    declared = Config.__dataclass_fields__[section].type
    (kind,) = typing.get_args(declared) or [declared]
    return kind.__dataclass_fields__[key].metadata["key"]


def test_every_limit_is_named_when_it_is_reached_or_has_a_reason_why_not():
    named = set(re.findall(r"\w+\.\w+", " ".join(SETTINGS.values())))
    assert set(numeric_keys()) ^ named == set(" ".join(NOT_NAMED.values()).split())


@pytest.mark.parametrize(
    ("part", "counter", "setting"),
    [
        ("http", "drop_address_limit", "http.connections_per_address"),
        ("http", "drop_connection_limit", "http.connections"),
        ("web", "drop_sessions", "web.sessions"),
        ("web", "drop_address", "web.sessions_per_address"),
        ("web", "drop_prefix", "web.sessions_per_prefix"),
        ("web", "drop_rate", "web.connections_per_minute"),
        (
            "web",
            "drop_tcp_limit",
            "web.sessions, web.sessions_per_address or web.sessions_per_prefix",
        ),
    ],
)
def test_a_connection_limit_raises_limit_reached(part, counter, setting):
    status = RELAY | {part: {"counters": {counter: 1}}}
    found = [each[:2] for each in Ceilings().observe(status)]
    assert found == [("limit_reached", f"{setting} was reached ({counter})")]


def advise(counters):
    ((_, text, remedy),) = Ceilings().observe(RELAY | {"identities": [{"counters": counters}]})
    return f"{text}: {remedy}"


@pytest.mark.parametrize(
    ("key", "is_linked", "make"),
    [
        ("replicated_per_minute", False, lambda peer, i: peer.publish(b"%d" % i)),
        ("introducer_per_minute", True, lambda peer, i: peer.publish(b"%d" % i)),
        ("control_per_minute", False, lambda peer, i: peer.stream(bytes(32), b"%d" % i)),
    ],
)
def test_the_advice_names_the_key_that_dropped_a_peers_packets(key, is_linked, make):
    peer = Peer("198.51.100.7")
    world = World(siblings=[peer] if is_linked else [], **{"introducer_per_minute": 5, key: 5})
    world.connect(peer)

    for i in range(20):
        world.send(peer, make(peer, i))

    assert f"limits.{key}" in advise(world.counters())


def test_the_advice_on_bandwidth_names_the_quota_that_may_have_lowered_it():
    assert "limits.volume_bytes_per_month" in advise({"drop_bandwidth": 1})


def test_the_advice_on_bandwidth_keeps_the_limit_of_a_slow_line():
    assert "keep that setting if it protects a slow line" in advise({"drop_bandwidth": 1})


@pytest.mark.parametrize("counter", sorted(SETTINGS))
def test_the_advice_mentions_a_restart_exactly_if_the_key_needs_one(counter):
    needs_restart = any(
        find_key(name).restart for name in re.findall(r"\w+\.\w+", SETTINGS[counter])
    )

    found = observe(counter, LASTING)[-1]
    assert found

    assert ("restart" in str(found)) == needs_restart


def observe(counter, totals):
    """Returns the conditions at each uptime of `totals`."""
    ceilings = Ceilings()
    statuses = (
        RELAY | {"uptime": uptime_s, "identities": [{"counters": {counter: total}}]}
        for uptime_s, total in totals.items()
    )
    return [list(ceilings.observe(status)) for status in statuses]


def follow(counter, totals):
    return [bool(found) for found in observe(counter, totals)]


@pytest.mark.parametrize("counter", [*RETRIED, REFUSED])
def test_the_return_of_the_clients_after_a_start_causes_no_advice(counter):
    assert follow(counter, {1: 500, 31: 9000, 61: 9050, 95: 9100, 130: 9100}) == [False] * 5


@pytest.mark.parametrize("counter", [*RETRIED, REFUSED])
def test_a_burst_each_minute_causes_no_advice(counter):
    assert not any(follow(counter, {60 * minute: 500 * minute for minute in range(1, 20)}))


@pytest.mark.parametrize("counter", [*RETRIED, REFUSED])
def test_an_overload_of_two_minutes_is_reported_for_five_more(counter):
    totals = LASTING | {1419: 1120, 1421: 1120}

    assert follow(counter, totals) == [False, False, False, False, True, True, False]


def test_a_reader_that_drops_requests_for_minutes_is_reported_with_a_remedy():
    ceilings = Ceilings()

    for uptime_s, total in LASTING.items():
        archive = {"counters": {"dropped_questions": total}}
        found = list(ceilings.observe(RELAY | {"uptime": uptime_s, "archive": archive}))

    ((name, text, remedy),) = found
    assert (name, "refuses requests" in text, "CPU time" in remedy) == ("limit_reached", True, True)


def test_other_limits_are_reported_from_the_start():
    assert follow("drop_peers_full", {1: 1}) == [True]


def list_warnings(counters):
    return [
        text for _, text, *_ in Ceilings().observe(RELAY | {"identities": [{"counters": counters}]})
    ]


def test_a_photo_of_1_mb_for_an_office_causes_no_advice():
    world = World(cache_max_bytes=16_000_000)
    sender = world.connect(Peer("198.51.100.7", subcluster=SUB))
    for port in range(9000, 9012):
        world.connect(Peer("198.51.101.7", port, subcluster=SUB))

    for index in range(1, 1001):
        world.send(sender, sender.publish(index.to_bytes(1000), index=index))

    assert world.count("fan_outs_narrowed") > 0
    assert world.count("drop_address_bandwidth") > 0
    assert list_warnings(world.counters()) == []


@pytest.mark.full
def test_2000_users_who_return_in_three_seconds_cause_no_advice():
    users = Users(2000, module=True)

    users.arrive(users.users, within_s=3)
    users.run(5)

    assert users.count()["drop_deferred_full"] > 0
    assert list_warnings(users.count()) == []


def test_a_dropped_direct_message_is_reported_at_once():
    world = World(address_out_bytes_per_second=10_000)
    sender, receiver = world.connect_many(2)

    for number in range(20):
        world.send(sender, sender.stream(receiver.peer_id, number.to_bytes(1000)))

    warning = "limits.address_out_bytes_per_second was reached (streams_dropped)"
    assert list_warnings(world.counters()) == [warning]
