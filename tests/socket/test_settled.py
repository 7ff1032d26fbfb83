"""Mishaps after rosters and beats have replaced the joins and heartbeats. In virtual time."""

from dataclasses import replace

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.conversations import HOME, list_delays_ms
from tests.socket.scenes import (
    DRAW_ID,
    EVENTS_ONLY,
    PHONE,
    RESTART,
    SETTLED_S,
    Servers,
    disrupt,
    list_notes,
    name_own_servers,
    play,
)
from tests.support.lab.model.populations import SYMMETRIC, Disruption, Outage

pytestmark = pytest.mark.full

CONNECT = "return connect(options, entries)"
# Only the first member emits. Once all have settled, the second loses its way to the server.
LOSE_SERVER = f"""
if (device.address !== '198.18.100.100') room.emit = () => {{}}
if (device.address === '198.18.101.100') {{
  const fromMs = Date.now() + {SETTLED_S + 10} * 1000
  const isServer = address => address.startsWith('198.51.')
  const isCut = ends => ends.includes(device.address) && ends.some(isServer)
  for (const host of device.world.hosts.values()) {{
    const send = host.send.bind(host)
    host.send = (data, socket, port, address) => {{
      const isLost = Date.now() > fromMs && isCut([host.address, address])
      if (!isLost) send(data, socket, port, address)
    }}
  }}
}}"""


def test_events_are_at_most_two_seconds_late_after_a_restart_of_the_server(model):
    """The listeners learn of the restart only at their next heartbeat."""
    habit = EVENTS_ONLY + "\nif (device.address !== '198.18.100.100') room.emit = () => {}"
    cores = Servers(AccessSettings(), {SETTLED_S + 5: RESTART})
    scene = {"every_s": 5, "turns_per_publish": 1, "length_s": SETTLED_S + 40}

    run = play(model, habit, members=[HOME] * 3, cores=cores, **scene)

    sender, *listeners = run.journals
    sent_ms = {text: ms for ms, way, _, text in sender.sent[4:] if way == "publish"}
    arrivals = [dict(zip(each.received, each.received_ms, strict=True)) for each in listeners]
    assert max(at[text] - ms for at in arrivals for text, ms in sent_ms.items()) < 2000


def test_a_member_that_alone_loses_the_server_gets_the_events_from_its_partners(model):
    scene = {"every_s": 5, "turns_per_publish": 1, "length_s": SETTLED_S + 70}

    run = play(model, EVENTS_ONLY + LOSE_SERVER, members=[HOME] * 3, **scene)

    sender, listener, _ = run.journals
    sent_ms = {text: ms for ms, way, _, text in sender.sent[4:] if way == "publish"}
    arrived_ms = dict(zip(listener.received, listener.received_ms, strict=True))
    assert set(sent_ms) <= set(arrived_ms)
    assert 2000 < max(arrived_ms[text] - ms for text, ms in sent_ms.items()) < 35_000


def test_an_outage_of_the_server_makes_no_member_start_anew(model):
    habit = "setTimeout(() => peer.on('#ready', () => note('ready')), 10_000)"
    scene = {"is_idle": True, "length_s": 140, "outages": [Outage(0, 20, 110)]}

    run = play(model, habit, members=[HOME] * 2, **scene)

    assert [list_notes(each) for each in run.journals] == [[], []]


@pytest.mark.parametrize("port", [0, 40000])
def test_a_member_that_starts_with_a_new_peer_id_leaves_within_100_seconds(model, port):
    start = f"{DRAW_ID} device.sockets.clear(); options.port = {port}; {CONNECT}"
    scene = {"is_idle": True, "length_s": 130, "disruptions": [disrupt("restart", 10)]}

    run = play(model, members=[replace(HOME, start=start), HOME], **scene)

    (*_, first), (restarted_ms, *_) = run.journals[1].joins
    [(left_ms, _, left)] = run.journals[1].leaves
    assert left == first
    assert left_ms - restarted_ms < 101_000


def test_a_member_leaves_although_another_peer_id_begins_alike(model):
    member = replace(PHONE, start=f"options.peerId = '000000' + options.peerId.slice(6); {CONNECT}")
    scene = {"is_idle": True, "length_s": 130, "disruptions": [disrupt("cut", 10, 1000, member=2)]}

    run = play(model, members=[member] * 3, **scene)

    assert [len(each.leaves) for each in run.journals[:2]] == [1, 1]


def test_a_member_of_a_linked_server_soon_reaches_one_that_has_moved(model):
    members = name_own_servers(HOME, PHONE)
    move = Disruption("changeNetwork", 0, 50, 51, nat=SYMMETRIC)
    scene = {"servers": 2, "length_s": 80, "disruptions": [move]}

    run = play(model, members=members, **scene)

    assert max(list_delays_ms(run)) < 8000
