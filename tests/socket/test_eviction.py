"""A program whose cache is full stays quiet, and forgets what it no longer needs."""

from collections import Counter
from dataclasses import replace

import pytest

from tests.socket.scenes import FROM_SAVED_STATE, PHONE, disrupt, list_notes, play
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import PORT, Member
from tests.support.lab.model.runner import Model

pytestmark = pytest.mark.full

HOME = Member(PORT)
SMALL = 10
FULL = 6604
SHRINK = f"core.cache.maxSize = {SMALL}\n"
NOTE_SIZES = """
peer.on('#send', ({ message }) => message.cacheSize >= 0 && note(message.cacheSize))"""
TALK = {"every_s": 2, "turns_per_publish": 1}


def test_each_event_reaches_each_handler_once_although_the_caches_turn_over(model):
    run = play(model, SHRINK + NOTE_SIZES, members=[HOME] * 3, length_s=100, **TALK)

    assert count([run]).repeats == count([run]).lost_publishes == 0
    assert max(size for each in run.journals for size in list_notes(each)) == SMALL


def test_the_oldest_packets_leave_and_are_not_sent(model):
    habit = """
    setTimeout(async () => {
      const ids = []
      for (let number = 0; number < 30; number++) {
        const [{ packetId }] = await room.emit('said', `${number}`)
        ids.push(packetId.toString('hex'))
      }
      await sleep(5)
      note(ids.map(id => core.cache.has(id)))
    }, 5000)
    peer.on('#multicast', ({ type }) => type === 5 && note('sent'))"""

    run = play(model, SHRINK + habit, members=[HOME], is_idle=True, length_s=15)

    *sent, kept = list_notes(run.journals[0])
    assert len(sent) == 30
    assert kept == sorted(kept)
    assert SMALL - 2 <= sum(kept) <= SMALL


def test_evicted_events_do_not_come_again_after_a_start_from_the_saved_state(model):
    """The server sends a new member its whole room."""
    members = [replace(HOME, start=FROM_SAVED_STATE), HOME]
    restarts = [disrupt("restart", 40, 5), disrupt("restart", 70, 5)]

    run = play(model, SHRINK, members=members, disruptions=restarts, length_s=100, **TALK)

    reopened, other = run.journals
    copies = Counter(reopened.received)
    assert {copies[text] for _, way, _, text in other.sent if way == "publish"} == {1}


def test_a_program_that_keeps_only_the_config_of_its_state_gets_no_event_again(model):
    start = FROM_SAVED_STATE.replace("{ config, data, unpublished })", "{ config })")
    habit = """
    if (device.nat === 'symmetric') core.cache.maxSize = 10
    else for (let n = 0; n < 30; n++) setTimeout(() => room.emit('said', `${n}`), 3000)"""
    members = [replace(PHONE, start=start), HOME]

    run = play(model, habit, members=members, disruptions=[disrupt("restart", 15)], is_idle=True)

    assert Counter(run.journals[0].received) == {str(number): 1 for number in range(30)}


def test_a_full_state_without_our_keys_opens_and_its_unsent_event_arrives(model):
    """Earlier releases saved such states. The oldest event is unsent, and the rest are fakes."""
    fill = f"""
    delete state.config.srpDelivered
    delete state.config.srpOutbox
    const [[, unsent]] = state.data
    while (state.data.length < {FULL}) {{
      const packetId = await sha256(`${{state.data.length}}`, {{ bytes: true }})
      const fake = {{ ...unsent, packetId, hops: 1, timestamp: Date.now() - 7 * 3_600_000 }}
      state.data.push([packetId.toString('hex'), fake])
    }}
    const peer ="""
    habit = """
    if (!device.hasStarted) setTimeout(() => room.emit('said', device.address), 20_000)
    device.hasStarted = true"""
    members = [replace(PHONE, start=FROM_SAVED_STATE.replace("const peer =", fill)), PHONE]
    disruptions = [disrupt("disconnect", 10, 20), disrupt("restart", 25, 10)]

    run = play(
        model,
        habit + NOTE_SIZES,
        members=members,
        disruptions=disruptions,
        is_idle=True,
        length_s=45,
    )

    for journal in run.journals:
        assert sorted(journal.received) == ["198.18.100.100", "198.18.101.100"]
    assert max(list_notes(run.journals[0])) <= FULL


def test_the_state_of_a_program_that_enlarges_its_cache_opens_whole(model):
    habit = f"""
    core.cache.maxSize = {2 * FULL}
    note(core.cache.size)
    for (let number = core.cache.size; number < {FULL + 100}; number++) {{
      const packetId = Buffer.from(`${{number}}`.padEnd(32))
      const fake = {{ type: 5, packetId, clusterId: packetId, hops: 1 }}
      core.cache.data.set(packetId.toString('hex'), fake)
    }}"""
    members = [replace(PHONE, start=FROM_SAVED_STATE)]
    restarts = [disrupt("restart", 5, 1)]

    run = play(model, habit, members=members, disruptions=restarts, is_idle=True, length_s=7)

    assert list_notes(run.journals[0]) == [0, FULL + 100]


def test_rc8_sends_no_expired_packet_and_does_not_take_it_again():
    """It looks for expired packets after a NAT discovery. The habit ages one."""
    habit = """
    if (device.address === '198.18.100.100') {
      setTimeout(() => peer.on('#send', ({ type }) => type === 5 && note('sent')), 10_000)
      setTimeout(() => (core.cache.data.values().next().value.timestamp = 1), 10_000)
      setTimeout(() => note(core.cache.size), 120_000)
      setTimeout(() => core.sync(core.peers[0]), 121_000)
    } else setTimeout(() => room.emit('said', 'once'), 3000)"""

    model = Model("0.6.0-rc.8")
    run = play(model, habit, disruptions=[disrupt("sleep", 12)], is_idle=True, length_s=130)

    assert (list_notes(run.journals[0]), run.journals[0].received) == ([0], ["once"])


def test_rc8_does_not_take_an_expired_packet_again_that_came_from_a_cache():
    """Such a packet has the last hop, so the peer deletes it without a call of mcast()."""
    habit = """
    if (device.address === '198.18.100.100') {
      core.firewall = ({ type, hops }) => type !== 5 || hops === 16
      setTimeout(() => (core.cache.data.values().next().value.timestamp = 1), 100_000)
    } else setTimeout(() => room.emit('said', 'once'), 3000)"""
    sleeps = [disrupt("sleep", 110), disrupt("sleep", 450)]

    model = Model("0.6.0-rc.8")
    run = play(model, habit, disruptions=sleeps, is_idle=True, length_s=620)

    assert run.journals[0].received == ["once"]


def test_a_linked_server_that_is_no_entry_learns_that_we_keep_to_our_rooms(model):
    habit = """
    peer.on('#send', ({ type, message, nextId, usr4 }, _port, address) => {
      if (type === 2 && message.pingId) note([address, nextId[0], usr4[0]])
    })"""
    listing = [f"return connect(options, entries.slice({at}, {at + 2}))" for at in (0, 2)]
    members = [replace(PHONE, start=start) for start in listing]

    run = play(model, habit, members=members, servers=2, length_s=70)

    pongs = {tuple(each) for journal in run.journals for each in list_notes(journal)}
    assert {marks[1:] for marks in pongs} == {(1, 2)}
    assert any(len({at for at, *_ in list_notes(journal)}) > 1 for journal in run.journals)


def test_the_traces_of_a_former_partner_go(model):
    habit = """
    if (device.address === '198.18.100.100') {
      const noteSizes = () => {
        const isFormer = key => key.includes('198.18.101.100')
        const connected = [...(core.connections?.keys() ?? [])].map(each => each.address)
        const keys = [...core.rates.keys(), ...Object.keys(core.syncs ?? {}), ...connected]
        note(keys.some(isFormer))
      }
      setTimeout(noteSizes, 30_000)
      setTimeout(noteSizes, 200_000)
    } else setTimeout(() => core.close(), 10_000)"""

    run = play(model, habit, members=[HOME] * 2, is_idle=True, length_s=210)

    assert list_notes(run.journals[0]) == [True, False]
