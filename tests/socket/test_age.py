"""Programs outlive their caches and the server's. Both are scaled down, except in the last test."""

import itertools
from collections import Counter
from dataclasses import replace

import pytest

from srpnode.core import codec
from srpnode.core.access_settings import AccessSettings
from tests.socket.days import AgedServers, judge_age, shrink_cache
from tests.socket.scenes import DRAW_ID, FROM_SAVED_STATE, MODULE, RESTART, disrupt, play
from tests.support.core.world import Peer, named
from tests.support.lab.model.habits import WATCH_MEMBERS
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import PORT, SYMMETRIC, Member, Outage, Population
from tests.support.lab.model.runner import RELEASE
from tests.support.lab.model.scripted import Scripted
from tests.support.lab.model.watched import Watched, read_type

pytestmark = pytest.mark.full

DEVICE_PACKETS = 24  # the events of four minutes
SERVER_BYTES = 16_384  # it remembers 64 IDs, which are those of five minutes
AGED_MINUTES = 15
AGED_S = 60 * AGED_MINUTES
# With only one room, a device's summary could equal the server's.
MEMBERS = [Member(PORT, [room]) for room in "aabb"]
AGED = Population(MEMBERS, every_s=20, turns_per_publish=1, arrival_s=1, length_s=AGED_S + 120)
OUTAGE = disrupt("disconnect", AGED_S, 45)
HOUR_S = 3600


def in_long_tier(value):
    return pytest.param(value, marks=pytest.mark.long)


def make_servers(changes=None, **options):
    return AgedServers(AccessSettings(), changes, SERVER_BYTES, **options)


def play_aged(model, cores, device_packets=DEVICE_PACKETS, module=MODULE, **changes):
    habit = shrink_cache(device_packets) + (WATCH_MEMBERS if module else "")
    return model.run(replace(AGED, **changes), 1, module=module, habit=habit, cores=cores)


def list_wrong_copies(run):
    """Returns each event that a member of its room has not got exactly once, with its copies."""
    wrong = []
    for sender, receiver in itertools.permutations(run.journals, 2):
        copies = Counter(receiver.received)
        for at_ms, way, room, text in sender.sent:
            if way == "publish" and room in receiver.rooms and copies[text] != 1:
                wrong.append((round((at_ms - run.start_ms) / 1000), text, copies[text]))
    return wrong


def assert_calm(run, until_minute=AGED_MINUTES):
    assert list_wrong_copies(run) == []
    assert list(judge_age(run, until_minute)) == []


def test_no_event_goes_round_when_the_caches_are_full(model):
    run = play_aged(model, make_servers(), disruptions=[OUTAGE])

    assert_calm(run)
    assert min(each["cache_ejected"] for each in run.counters) > 150


@pytest.mark.parametrize("module", [RELEASE, in_long_tier(False)])
def test_the_server_takes_no_old_event_from_a_plain_peer_or_a_released_module(model, module):
    """Their caches have the real size, because no server can calm them once they are full.

    Without the mark in its pongs, only `separate_rooms` tells that a peer keeps to its rooms.
    """
    cores = make_servers(separate_rooms=not module)
    mishaps = [disrupt("changePorts", AGED_S - 360)]

    run = play_aged(model, cores, None, module, disruptions=mishaps, length_s=AGED_S)

    assert count([run]).repeats == 0
    assert list(judge_age(run, AGED_MINUTES)) == []


@pytest.mark.long
@pytest.mark.parametrize("keeps_cache", [True, False], ids=["restart", "reboot"])
def test_the_traffic_is_normal_three_minutes_after_the_server_has_started_again(model, keeps_cache):
    cores = make_servers({AGED_S: RESTART}, keeps_cache=keeps_cache)

    run = play_aged(model, cores, length_s=AGED_S + 480)

    assert_calm(run, AGED_MINUTES + 8)


@pytest.mark.one_version
def test_a_full_device_that_opens_its_saved_state_gets_no_event_again(model):
    saver = replace(MEMBERS[0], start=FROM_SAVED_STATE)
    closing = [disrupt("cut", AGED_S, 45), disrupt("restart", AGED_S + 40, 30)]

    run = play_aged(model, make_servers(), 16, members=[saver, *MEMBERS[1:]], disruptions=closing)

    assert_calm(run)


@pytest.mark.one_version
@pytest.mark.parametrize("kind", ["restart", in_long_tier("disconnect")])
def test_a_device_that_returns_to_an_old_room_has_its_missed_events_within_ten_seconds(model, kind):
    """The server has forgotten the device, and needs minutes to send the whole room."""
    phone = Member(SYMMETRIC)
    changes = {"aged_hours": 7, "every_s": 30, "length_s": 470}
    changes["members"] = [replace(phone, start=FROM_SAVED_STATE), phone]

    run = play_aged(model, Watched({}), None, disruptions=[disrupt(kind, 30, 400)], **changes)

    device, partner = run.journals
    left_ms, back_ms = run.start_ms + 30_000, run.start_ms + 430_000
    missed = {text for at_ms, way, _, text in partner.sent if way == "publish" and at_ms < back_ms}
    arrivals = zip(device.received, device.received_ms, strict=True)
    late = {text: at_ms for text, at_ms in arrivals if text in missed and at_ms > left_ms}
    assert list_wrong_copies(run) == []
    assert len(late) > 10
    assert max(late.values()) < back_ms + 10_000


@pytest.mark.parametrize("outages", [[], in_long_tier([Outage(0, AGED_S + 20, AGED_S + 80)])])
def test_a_new_member_passes_none_of_its_partners_old_events_to_the_server(model, outages):
    """rc.8 compares caches with each new partner."""
    newcomer = replace(MEMBERS[0], mistakes={"peerId": "ab" * 32, "secret": "another room"})
    changes = {"disruptions": [disrupt("restart", AGED_S)], "outages": outages}

    run = play_aged(model, make_servers(), None, members=[newcomer, *MEMBERS], **changes)

    assert run.old_events == []


@pytest.mark.long
def test_members_who_each_list_one_of_two_linked_servers_stay_calm(model):
    starts = [f"return connect(options, entries.slice({n}, {n + 2}))" for n in (0, 2, 0, 2)]
    members = [replace(member, start=start) for member, start in zip(MEMBERS, starts, strict=True)]

    run = play_aged(model, make_servers(), members=members, servers=2, disruptions=[OUTAGE])

    assert_calm(run)


REPLAYING = DRAW_ID + "return connect(options, entries, { replay: true })"


def count_incomplete_starts(model, seed):
    """Four programs talk for a minute, and then start anew. Each line loses 5 %.

    The time counts from `#ready`, because a loss delays the NAT discovery of 0.5.4 by 5 s.
    """
    starts_s = [60, 63, 66, 69]
    run = play(
        model,
        "peer.once('#ready', () => note('ready'))",
        seed=seed,
        members=[Member(PORT, start=REPLAYING)] * len(starts_s),
        disruptions=[disrupt("restart", at_s, member=n) for n, at_s in enumerate(starts_s)],
        every_s=5,
        turns_per_publish=1,
        length_s=50,
        rest_s=40,
        loss=0.05,
        cores=Watched({}),
    )
    incomplete = 0
    for journal in run.journals:
        _, (ready_ms, _) = journal.notes
        arrivals = zip(journal.received, journal.received_ms, strict=True)
        fetched = {text for text, at_ms in arrivals if ready_ms <= at_ms <= ready_ms + 5000}
        assert len(run.stays) > 30
        incomplete += not run.stays.keys() <= fetched
    return incomplete


@pytest.mark.one_version
def test_a_start_on_a_lossy_line_has_the_cached_events_within_five_seconds(model):
    assert sum(count_incomplete_starts(model, seed) for seed in range(3)) == 0


@pytest.mark.long
def test_a_busy_room_on_lossy_lines_loses_no_event_and_gets_few_again(model):
    """Two phones without a direct path emit 300 events a minute."""
    phones = [Member(SYMMETRIC)] * 2
    busy = replace(AGED, members=phones, every_s=0.4, length_s=600, rest_s=100, loss=0.05)

    run = model.run(busy, 1, module=MODULE, habit=WATCH_MEMBERS, cores=Watched({}))

    assert list_wrong_copies(run) == []
    assert sum(each["sync_packets"] for each in run.counters) < 300


class Crowded(Scripted, Watched):
    """Scripted peers publish 200 events a minute in other rooms, so IDs last for five hours.

    `member_bytes` has the events and summaries between the members and the server, by hour. A pair
    may stay on the relay after a mishap, which adds direct messages at any age. The run's own count
    also includes the two identities, which compare their caches once their IDs differ.
    """

    look_every_ms = 1000 * HOUR_S

    def __init__(self):
        peers = [Peer(f"11.0.{n}.1", subcluster=named(f"room {n}")) for n in range(20)]
        super().__init__({"separate_rooms": True}, peers, every_s=6)
        self.member_bytes = Counter()

    def step(self, identity, mono_us, wall_ms, datagram):
        due_us, output = super().step(identity, mono_us, wall_ms, datagram)
        texts = [data for _, address, _, data in output if address not in self._addresses]
        if datagram and datagram[1] not in self._addresses:
            texts.append(datagram[0])
        hour = int(mono_us - self._started_us) // (HOUR_S * 10**6)
        of_caches = [text for text in texts if read_type(text) in (codec.PUBLISH, codec.SYNC)]
        self.member_bytes[hour] += sum(map(len, of_caches)) // 2
        return due_us, output

    def act(self, turn):
        peers = self.peers.values()
        if turn == 0:
            return [(peer, peer.connection_ping()) for peer in peers]
        return [
            (peer, peer.publish(f"{peer.address}:{turn}".encode().ljust(380))) for peer in peers
        ]


@pytest.mark.long
def test_programs_stay_calm_for_24_hours_with_the_real_sizes(model):
    """Each device fills its cache three times, and the server's IDs turn over four times."""
    mishaps = [
        disrupt("disconnect", 9 * HOUR_S, 80),
        disrupt("changeNetwork", 14 * HOUR_S, member=1),
        disrupt("sleep", 19 * HOUR_S),
        disrupt("cut", 23 * HOUR_S, 80, member=1),
    ]
    cores = Crowded()

    run = play_aged(
        model,
        cores,
        None,
        members=MEMBERS[:2],
        disruptions=mishaps,
        every_s=8,
        length_s=24 * HOUR_S,
    )

    assert list_wrong_copies(run) == run.old_events == []
    calm_hours = set(range(24)) - {each.earliest_s // HOUR_S for each in mishaps}
    assert max(cores.member_bytes[hour] for hour in calm_hours) < 1.25 * cores.member_bytes[0]
    assert min(each["cache_inserted"] for each in run.counters) > 250_000
