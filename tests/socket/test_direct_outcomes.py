"""The sender of a direct message learns what became of it, in virtual time."""

from dataclasses import replace

import pytest

from tests.socket.conversations import (
    FOR_EVER_S,
    HOME,
    SCRIPT,
    cut_direct_paths,
    list_heard,
    list_noted,
    map_outcomes,
)
from tests.socket.scenes import PHONE, disrupt, list_codes, play
from tests.support.lab.model.populations import Outage
from tests.support.lab.model.runner import RELEASE

pytestmark = [pytest.mark.full, pytest.mark.one_version]

QUITS = disrupt("restart", 10, FOR_EVER_S, member=1)


def act(model, script, **changes):
    return play(model, SCRIPT + script, **{"members": [HOME] * 2, "is_idle": True} | changes)


def test_sent_resolves_when_the_member_has_the_message(model):
    run = act(
        model,
        "at(15, () => tell('a'))",
        disruptions=[disrupt("cut", 10, 20, member=1)],
        length_s=40,
    )

    sender, receiver = run.journals
    ((*_, heard_ms),) = list_noted(receiver, "heard")
    ((_, outcome, told_ms),) = list_noted(sender, "outcome")
    assert outcome == "confirmed"
    assert run.start_ms + 30_000 < heard_ms < told_ms < heard_ms + 100


def test_messages_keep_the_order_of_emits_that_nobody_awaits(model):
    script = """at(10, () => {
      for (let number = 0; number < 40; number++) tell(`${number}`.padEnd(number % 4 ? 20 : 9000))
    })"""

    run = act(model, script, loss=0.05)

    assert [int(text) for text in list_heard(run.journals[1])] == list(range(40))
    assert set(map_outcomes(run.journals[0]).values()) == {"confirmed"}


def test_messages_before_the_first_hello_arrive_once_and_in_order(model):
    """`room.peers` lists a member before `#join` fires. The first hellos are lost."""
    script = """
    const send = device.send.bind(device)
    let hellos = 0
    device.send = (data, ...to) => (data.includes('srp/hello') && hellos++ < 3) || send(data, ...to)
    const add = room.peers.set.bind(room.peers)
    room.peers.set = (peerId, member) => {
      if (!room.peers.has(peerId)) queueMicrotask(() => ((partner = member), tell('a'), tell('b')))
      return add(peerId, member)
    }"""

    run = act(model, script, members=[PHONE] * 2)

    assert [list_heard(each) for each in run.journals] == [["a", "b"]] * 2
    assert list_codes(run) == [[], []]


@pytest.mark.parametrize("members", [[HOME] * 2, [PHONE] * 2], ids=["direct", "relayed"])
def test_a_member_that_quits_amid_a_conversation_causes_one_quiet_error(model, members):
    script = """
    at(12, () => setInterval(() => tell(`${Date.now()}`), 5000))
    at(12, () => setInterval(() => tell(`${Date.now()}!`, { ttl: 2000 }), 7000))"""

    run = act(model, script, members=members, disruptions=[QUITS], length_s=300)

    sender, gone = run.journals
    assert [error[:2] for error in list_noted(sender, "error")] == [("undelivered", gone.peer_id)]
    assert set(map_outcomes(sender).values()) == {"undelivered"}
    assert (len(sender.leaves), run.errors) == (1, [])


def test_a_member_that_quits_with_everything_confirmed_causes_no_error(model):
    run = act(model, "at(5, () => tell('a'))", disruptions=[QUITS], length_s=130)

    assert (len(run.journals[0].leaves), list_codes(run)) == (1, [[], []])


def test_nothing_is_sent_again_to_a_member_that_has_restarted(model):
    script = "at(12, () => tell('before')); at(40, () => tell('after'))"

    run = act(model, script, disruptions=[disrupt("restart", 10, 5, member=1)], length_s=50)

    sender, receiver = run.journals
    assert list_heard(receiver) == ["after"]
    assert map_outcomes(sender) == {"before": "undelivered", "after": "confirmed"}
    assert list_codes(run) == [["undelivered"], []]


def test_the_sender_gives_up_after_two_minutes_without_a_server_and_then_goes_on(model):
    script = "at(20, () => tell('lost')); at(260, () => tell('later'))"

    run = act(model, script, members=[PHONE] * 2, outages=[Outage(0, 15, 200)], length_s=280)

    sender, receiver = run.journals
    assert map_outcomes(sender) == {"lost": "undelivered", "later": "confirmed"}
    assert (list_heard(receiver), list_codes(run)) == (["later"], [["undelivered"], []])


@pytest.mark.parametrize(
    ("emit_s", "outcome", "codes"), [(12, "closed", ["undelivered"]), (5, "confirmed", [])]
)
def test_a_peer_that_closes_tells_of_an_unconfirmed_message(model, emit_s, outcome, codes):
    script = f"at({emit_s}, () => tell('a')); at(15, () => core.close())"

    run = act(model, script, disruptions=[QUITS])

    assert (map_outcomes(run.journals[0]), list_codes(run)) == ({"a": outcome}, [codes, []])


@pytest.mark.parametrize("members", [[HOME] * 2, [PHONE] * 2], ids=["direct", "relayed"])
@pytest.mark.parametrize(("count", "size"), [(40, 10), (500, 10), (1, 100_000)])
def test_awaited_messages_leave_before_the_peer_closes(model, members, count, size):
    script = f"""at(15, async () => {{
      for (let n = 0; n < {count}; n++) await partner.emit('told', String(n).padEnd({size}))
      core.close()
    }})"""

    run = act(model, script, members=members, length_s=20)

    assert [int(text) for text in list_heard(run.journals[1])] == list(range(count))


def test_a_datagram_that_the_runtime_refuses_does_not_prevent_the_close(model):
    script = """at(15, async () => {
      const refusing = { send() { throw new RangeError('Port should be > 0') } }
      core.send(new Uint8Array(2), 0, '198.18.0.9', refusing)
      await partner.emit('told', 'last')
      await core.close()
      note(['closing', core.closing])
    })"""

    run = act(model, script, length_s=20)

    assert [is_closing for is_closing, _ in list_noted(run.journals[0], "closing")] == [True]
    assert list_heard(run.journals[1]) == ["last"]


@pytest.mark.parametrize(("module", "outcome"), [(RELEASE, "confirmed"), (False, "unconfirmable")])
def test_another_program_gets_each_message_at_once(model, module, outcome):
    script = """
    if (isSender) room.on('#join', () => tell('greeting'))
    at(10, () => tell('early'.padEnd(3000)))
    at(50, () => tell('late'))"""

    run = act(model, script, members=[HOME, replace(HOME, module=module)], length_s=52)

    sender, receiver = run.journals
    assert [text.strip() for text in list_heard(receiver)] == ["greeting", "early", "late"]
    assert list_noted(receiver, "heard")[1][-1] < run.start_ms + 10_000
    assert list(map_outcomes(sender).values()) == [outcome] * 3
    assert list_codes(run) == [[], []]


@pytest.mark.parametrize("mishap", ["cut", "stall"])
@pytest.mark.parametrize("size", [20, 30_000])
def test_a_message_never_arrives_after_its_ttl_and_holds_up_no_later_one(model, mishap, size):
    script = f"""at(12, () => {{
      tell('first')
      tell('command'.padEnd({size}), {{ ttl: 5000 }})
      tell('patient', {{ ttl: 60_000 }})
      tell('last')
    }})"""

    run = act(model, script, disruptions=[disrupt(mishap, 10, 20, member=1)], length_s=40)

    sender, receiver = run.journals
    assert list_heard(receiver) == ["first", "patient", "last"]
    text, outcome, at_ms = list_noted(sender, "outcome")[0]
    assert (text.strip(), outcome) == ("command", "undelivered")
    assert at_ms < run.start_ms + 17_000
    assert list_codes(run) == [["undelivered"], []]


@pytest.mark.parametrize("member", [0, 1])
@pytest.mark.parametrize("back_s", [-3600, 3600])
def test_a_ttl_does_not_depend_on_the_clocks(model, member, back_s):
    script = "at(15, () => tell('command', { ttl: 2000 }))"

    run = act(model, script, disruptions=[disrupt("setClockBack", 10, back_s, member)])

    assert list_heard(run.journals[1]) == ["command"]
    assert map_outcomes(run.journals[0]) == {"command": "confirmed"}


def test_a_position_goes_out_once_overtakes_and_is_never_too_old(model):
    script = """at(10, async () => {
      device.loss = 1
      tell('repeated')
      tell('lost', { ttl: 100 })
      await sleep(0.05)
      device.loss = 0
      tell('position', { ttl: 100 })
    })
    at(22, () => tell('stalled', { ttl: 100 }))"""

    run = act(model, script, disruptions=[disrupt("stall", 18, 8, member=1)])

    sender, receiver = run.journals
    assert list_heard(receiver) == ["position", "repeated", "stalled"]
    assert map_outcomes(sender)["position"] == "unconfirmable"
    assert list_codes(run) == [[], []]


def test_an_emit_that_rejects_holds_up_no_later_one(model):
    script = """at(10, () => {
      tell('x'.repeat(8_000_001))
      tell('meta'.padEnd(2000), { meta: { title: 'x'.repeat(2000) } })
      tell('next')
    })"""

    run = act(model, script)

    sender, receiver = run.journals
    assert sorted(map_outcomes(sender).values()) == ["confirmed", "too_large", "too_large"]
    assert (list_heard(receiver), list_codes(run)) == (["next"], [[], []])


def test_a_changed_or_repeated_packet_is_not_delivered_and_confirms_nothing(model):
    """The line damages one byte of every third packet, and doubles the others."""
    script = """
    setTimeout(() => {
      const send = device.send.bind(device)
      let count = 0
      device.send = (data, ...to) => {
        const copy = Buffer.from(data)
        if (data[4] === 6 && count++ % 3 === 0) copy[copy.length - 4] ^= 1
        else send(copy, ...to)
        send(copy, ...to)
      }
    }, 8000)
    at(10, () => [...'abcdef'].forEach(letter => tell(letter)))"""

    run = act(model, script)

    assert list_heard(run.journals[1]) == list("abcdef")
    assert set(map_outcomes(run.journals[0]).values()) == {"confirmed"}


@pytest.mark.parametrize("ttl", ["0", "Infinity"])
def test_a_ttl_that_means_none_keeps_the_promise(model, ttl):
    script = f"at(12, () => tell('a', {{ ttl: {ttl} }}))"

    run = act(model, script, disruptions=[disrupt("cut", 10, 5)])

    assert map_outcomes(run.journals[0]) == {"a": "confirmed"}


def test_a_ttl_ends_although_its_timer_has_stood_still_in_a_sleep(model):
    """The model's timers go on in a sleep, so both clocks leap instead."""
    script = "at(12, () => (tell('command', { ttl: 60_000 }), tell('next')))"
    leaps = [disrupt("setClockBack", 14, -70, member) for member in (0, 1)]

    run = act(model, script, disruptions=[disrupt("cut", 10, 6), *leaps])

    assert list_heard(run.journals[1]) == ["next"]
    assert map_outcomes(run.journals[0]) == {"command": "undelivered", "next": "confirmed"}


def test_commands_with_a_ttl_find_a_detour_after_a_long_stall(model):
    script = f"""{cut_direct_paths(10)}
    at(12, () => tell('patient', {{ ttl: 20_000 }}))
    at(42, () => tell('command', {{ ttl: 3000 }}))"""

    run = act(model, script, disruptions=[disrupt("cut", 10, 26)], length_s=50)

    assert map_outcomes(run.journals[0]) == {"patient": "undelivered", "command": "confirmed"}


@pytest.mark.parametrize(("options", "copies"), [("{}", 1), ("{ ttl: 2000 }", 0)])
def test_a_member_that_has_left_gets_no_message_that_could_be_too_late(model, options, copies):
    script = f"""at(120, () => {{
      peer.on('#send', ({{ type }}) => type === 6 && note(['stream']))
      tell('a', {options})
    }})"""

    run = act(model, script, disruptions=[QUITS], length_s=125)

    sender, _ = run.journals
    assert (len(list_noted(sender, "stream")), map_outcomes(sender)) == (
        copies,
        {"a": "undelivered"},
    )


def test_a_pair_whose_first_hellos_are_all_lost_reports_a_loss_and_gets_its_channel(model):
    """The sender has taken the member for other software by then, and sends each message once."""
    script = """
    const send = device.send.bind(device)
    let isCut = true
    setTimeout(() => (isCut = false), 45_000)
    device.send = (data, ...to) => (isCut && data[4] === 6) || send(data, ...to)
    at(42, () => tell('lost'))
    at(75, () => tell('later'))"""

    run = act(model, script, length_s=80)

    assert map_outcomes(run.journals[0]) == {"lost": "unconfirmable", "later": "confirmed"}
    assert list_codes(run) == [["undelivered"], []]


def test_a_room_that_a_member_has_not_opened_again_confirms_nothing(model):
    """The sender keeps the member's object of that room, and their channel serves both rooms."""
    script = """
    let former
    const openOther = async () => {
      const other = await peer.subcluster({ sharedKey: await Encryption.createSharedKey('other') })
      other.on('#join', member => (former ??= member))
      other.on('told', value => note(['heard', String(value)]))
    }
    setTimeout(openOther, isFirstStart ? 0 : 30_000)
    const tellThere = text => sent(former.emit('told', text)).then(
      () => note(['outcome', text, 'confirmed']),
      error => note(['outcome', text, error.code]))
    at(25, () => (tellThere('a'.padEnd(9000)), tellThere('b'), tell('c')))
    at(30, () => (tellThere('d'), tell('e')))
    at(55, () => tellThere('f'))"""

    run = act(model, script, disruptions=[disrupt("restart", 10, 5, member=1)], length_s=60)

    sender, receiver = run.journals
    lost = [text.strip() for text, each in map_outcomes(sender).items() if each == "undelivered"]
    assert (sorted(lost), list_heard(receiver)) == (list("abd"), list("cef"))
    assert list_codes(run) == [["undelivered"], []]
