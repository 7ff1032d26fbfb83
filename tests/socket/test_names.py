"""Programs find their servers by name, and learn why a start fails, in virtual time."""

import itertools
from dataclasses import replace

import pytest

from tests.socket.conversations import cut_direct_paths, list_delays_ms
from tests.socket.scenes import (
    ANN,
    PHONE,
    Servers,
    assert_no_loss,
    disrupt,
    list_codes,
    list_notes,
    measure_gap_s,
    play,
)
from tests.support.lab.model.outcome import count
from tests.support.lab.model.populations import PORT, Member, Move, Outage

pytestmark = pytest.mark.full

NAME = "relay.test"
FIRST, SECOND = "198.51.100.1", "198.51.100.2"
FALSE = "203.0.113.66"
RECORDS = {NAME: FIRST}
BY_NAME = f"'{NAME}'"
AS_ADDRESS = f"entries.map(entry => ({{ ...entry, address: '{NAME}' }}))"
AS_HOST = f"entries.map(entry => ({{ ...entry, host: '{NAME}' }}))"
FORMS = {"name": BY_NAME, "address": AS_ADDRESS, "host": AS_HOST}
NOTE_ERRORS = "peer.on('#error', error => error.code && note(error.message))"
ALONE = {"size": 1, "is_idle": True}


def connect_to(model, nodes, habit="", size=2, before="", records=RECORDS, **changes):
    """Each member runs `before`, and passes the expression `nodes` and a token to connect()."""
    start = f"{before}\nreturn connect(options, {nodes}, {{ token }})"
    members = [replace(PHONE, start=start, token=ANN)] * size
    return play(model, habit, members=members, records=records, cores=Servers(), **changes)


def list_failures(run):
    """A failed send fires `#error` too, but without a code."""
    return [[code for code in codes if code] for codes in list_codes(run)]


@pytest.mark.parametrize("nodes", [*FORMS.values(), f"'{FIRST}'", f"['{NAME}', '{SECOND}']"])
def test_members_start_and_talk_with_each_form_of_nodes(model, nodes):
    run = connect_to(model, nodes, servers=1 + nodes.startswith("["))

    assert all(0 < each.ready_ms - each.started_ms < 5000 for each in run.journals)
    assert_no_loss(run)
    assert (run.errors, list_codes(run)) == ([], [[], []])


@pytest.mark.parametrize("form", FORMS)
def test_a_pair_follows_two_moves_within_a_minute_and_loses_no_event(model, form):
    """The server has no disk, so each move causes a notice."""
    moves = [Move(0, 20, "203.0.113.1", NAME), Move(0, 130, "203.0.113.2", NAME)]

    run = connect_to(model, FORMS[form], moves=moves, length_s=200)

    assert 1000 < max(list_delays_ms(run)) < 60_000
    assert count([run]).lost_publishes == 0
    assert list_codes(run) == [["events_missed"] * 2] * 2
    assert [text for text in run.errors if "events may be missing" not in text] == []


@pytest.mark.one_version
def test_an_entry_whose_address_is_out_of_date_starts_through_its_host(model):
    nodes = f"entries.map(entry => ({{ ...entry, address: '203.0.113.9', host: '{NAME}' }}))"

    run = connect_to(model, nodes)

    assert all(0 < each.ready_ms - each.started_ms < 15_000 for each in run.journals)
    assert_no_loss(run)
    assert list_codes(run) == [[], []]


@pytest.mark.one_version
@pytest.mark.parametrize("answer", ["0.0.0.0", "203.0.113.9"])
def test_a_false_answer_for_a_host_does_not_break_an_entry(model, answer):
    outage = {"outages": [Outage(0, 20, 100)], "length_s": 160}

    run = connect_to(model, AS_HOST, records={NAME: answer}, **outage)

    assert run.lookups
    assert measure_gap_s(run, from_s=140) == 0
    assert count([run]).lost_publishes == 0


def test_a_false_host_cannot_draw_an_entry_away_from_an_address_that_responds(model):
    before = f"""
    const {{ Packet }} = await import('socket:network')
    const liar = new device.constructor(device.world, dns.records['{NAME}'], 'none', 1)
    for (const {{ port, peerId: responderPeerId }} of entries) {{
      liar.sockets.set(port, async (data, client) => {{
        liar.sockets.delete(port)
        const {{ requesterPeerId, reflectionId }} = Packet.decode(data).message
        const message = {{ requesterPeerId, responderPeerId, reflectionId }}
        const pong = await Packet.encode(new Packet({{ type: 2, message }}))
        setInterval(() => liar.send(pong, port, client.port, client.address), 500)
      }})
    }}"""
    habit = """
    const listAddresses = () => core.peers.filter(each => each.indexed).map(each => each.address)
    setTimeout(() => note(listAddresses()), 8000)
    setTimeout(() => note(listAddresses()), 40_000)"""
    changes = {"outages": [Outage(0, 0, 10)], "length_s": 45}

    run = connect_to(model, AS_HOST, habit, before=before, records={NAME: FALSE}, **ALONE | changes)

    assert list_notes(run.journals[0]) == [[FALSE] * 2, [FIRST] * 2]


def test_a_pong_without_the_challenge_moves_no_entry_to_the_resolved_address(model):
    before = f"""
    const {{ Packet }} = await import('socket:network')
    const other = new device.constructor(device.world, dns.records['{NAME}'], 'none', 1)
    for (const {{ port, peerId: responderPeerId }} of entries) {{
      other.sockets.set(port, async (data, client) => {{
        const {{ requesterPeerId }} = Packet.decode(data).message
        const message = {{ requesterPeerId, responderPeerId, reflectionId: '0123456789ab' }}
        const pong = await Packet.encode(new Packet({{ type: 2, message }}))
        other.send(pong, port, client.port, client.address)
      }})
    }}"""
    habit = f"""
    peer.on('#data', (_packet, _port, address) => {{
      if (address === '{FALSE}') note(core.peers.map(each => each.address).join())
    }})"""
    changes = {"outages": [Outage(0, 0)], "length_s": 12}

    run = connect_to(model, AS_HOST, habit, before=before, records={NAME: FALSE}, **ALONE | changes)

    assert set(list_notes(run.journals[0])) == {f"{FIRST},{FIRST}"}


def test_no_message_goes_to_the_address_that_a_relay_has_left(model):
    """A relay pong lists its member at the server's endpoint, as after a change of ports."""
    habit = f"""{cut_direct_paths(10)}
    peer.on('#send', ({{ type }}, _port, address) => {{
      const hasMoved = core.peers.every(each => !each.indexed || each.address !== '{FIRST}')
      if (type === 6 && hasMoved && !address.startsWith('198.18.')) note(address)
    }})"""
    members = [Member(PORT, start=f"return connect(options, '{NAME}')")] * 2
    changes = {"disruptions": [disrupt("changePorts", 10)], "records": {NAME: FIRST}}
    moves = [Move(0, 70, "203.0.113.1", NAME)]

    run = play(model, habit, members=members, moves=moves, every_s=1, length_s=130, **changes)

    assert [set(list_notes(each)) for each in run.journals] == [{"203.0.113.1"}] * 2


@pytest.mark.one_version
def test_a_host_is_not_looked_up_while_its_address_responds(model):
    assert connect_to(model, AS_HOST, length_s=130, **ALONE).lookups == []


@pytest.mark.one_version
def test_entries_with_only_an_address_cause_no_lookup_in_an_outage_either(model):
    run = connect_to(model, "entries", outages=[Outage(0, 20)], length_s=130, **ALONE)

    assert run.lookups == []


@pytest.mark.one_version
def test_a_name_is_not_looked_up_again_while_its_server_responds(model):
    assert len(connect_to(model, BY_NAME, length_s=130, **ALONE).lookups) == 1


@pytest.mark.one_version
def test_connect_does_not_wait_for_a_lookup(model):
    before = "dns.resolve = () => new Promise(() => {})"

    member = connect_to(model, BY_NAME, "note('back')", before=before, **ALONE).journals[0]

    assert member.notes == [[pytest.approx(member.started_ms, abs=1), "back"]]


@pytest.mark.one_version
def test_a_start_without_dns_backs_off_says_why_and_recovers(model):
    habit = f"{NOTE_ERRORS}\nsetTimeout(() => (dns.records['{NAME}'] = '{FIRST}'), 100_000)"

    run = connect_to(model, BY_NAME, habit, records={}, length_s=170, **ALONE)

    member = run.journals[0]
    pauses_ms = [later[0] - earlier[0] for earlier, later in itertools.pairwise(run.lookups)]
    assert pauses_ms[-1] > 4 * pauses_ms[0]
    assert 100_000 < member.ready_ms - member.started_ms < 165_000
    assert list_codes(run) == [["unreachable"]]
    assert [NAME in text for text in list_notes(member) + run.warnings] == [True, True]


def test_a_start_without_a_network_is_no_error_and_recovers(model):
    before = "device.isLinkUp = false; setTimeout(() => (device.isLinkUp = true), 100_000)"

    run = connect_to(model, BY_NAME, before=before, length_s=115, **ALONE)

    member = run.journals[0]
    assert 100_000 < member.ready_ms - member.started_ms < 115_000
    assert (run.errors, list_failures(run)) == ([], [[]])


@pytest.mark.one_version
def test_a_spare_name_is_no_error_and_gains_a_server(model):
    habit = f"setTimeout(() => (dns.records['spare.test'] = '{SECOND}'), 40_000)"
    outages = [Outage(0, from_s=150)]

    run = connect_to(
        model, f"['spare.test', '{NAME}']", habit, servers=2, outages=outages, length_s=180
    )

    assert all(0 < each.ready_ms - each.started_ms < 10_000 for each in run.journals)
    assert measure_gap_s(run) < 10
    assert (count([run]).lost_publishes, run.errors, list_codes(run)) == (0, [], [[], []])


@pytest.mark.one_version
@pytest.mark.parametrize("nodes", [BY_NAME, AS_ADDRESS], ids=["name", "shipped IDs"])
def test_a_false_host_that_forwards_everything_is_not_admitted(model, nodes):
    before = f"""
    const forwarder = new device.constructor(device.world, dns.records['{NAME}'], 'none', 1)
    const clients = new Map()
    for (const port of [3511, 3512]) {{
      forwarder.sockets.set(port, (data, client) => {{
        const key = `${{client.port}} ${{port}}`
        if (!clients.has(key)) clients.set(key, 10_000 + clients.size)
        forwarder.sockets.set(clients.get(key), (reply, from) => {{
          forwarder.send(reply, from.port, client.port, client.address)
        }})
        forwarder.send(data, clients.get(key), port, '{FIRST}')
      }})
    }}"""

    run = connect_to(model, nodes, before=before, records={NAME: FALSE}, **ALONE)

    assert list_codes(run) == [["token_invalid"]]


@pytest.mark.parametrize(
    ("nodes", "changes", "silent"),
    [
        ("entries", {"outages": [Outage(0, 0, 70), Outage(0, 100)]}, FIRST),
        ("[entries[0], { ...entries[1], port: 3600 }]", {}, "3600"),
    ],
    ids=["a closed firewall", "one closed port"],
)
def test_a_start_that_cannot_succeed_says_so_once_after_15_seconds(model, nodes, changes, silent):
    run = connect_to(model, nodes, NOTE_ERRORS, length_s=200, **ALONE, **changes)

    member = run.journals[0]
    assert list_codes(run) == [["unreachable"]]
    assert 15_000 <= member.errors[0][0] - member.started_ms < 18_000
    assert [silent in text for text in list_notes(member) + run.warnings] == [True, True]
    assert bool(member.nat_type) == bool(changes)


@pytest.mark.one_version
def test_the_15_seconds_count_from_when_the_device_is_online(model):
    offline = [disrupt("disconnect", 5, 55)]

    run = connect_to(
        model, "entries", outages=[Outage(0, 0)], disruptions=offline, length_s=90, **ALONE
    )

    (at_ms,) = (at_ms for at_ms, code in run.journals[0].errors if code)
    assert 75_000 < at_ms - run.start_ms < 82_000


@pytest.mark.parametrize(
    "entry",
    ["entries[0]", "{ ...entries[0], port: 0 }", "{ ...entries[0], address: undefined }"],
    ids=["twice", "no port", "no address"],
)
def test_an_entry_that_can_never_work_causes_a_warning_and_stops_nothing(model, entry):
    run = connect_to(model, f"[...entries, {entry}]")

    assert len(run.warnings) == len(run.journals)
    assert len(run.errors) == 1
    assert_no_loss(run)


@pytest.mark.parametrize("form", FORMS)
def test_each_entry_follows_a_server_that_pings_from_its_new_address(model, form):
    """A node that has moved with its state pings the peers that it has saved."""
    habit = """
    const { Packet } = await import('socket:network')
    const listEntries = () => core.peers.filter(each => each.indexed)
    const ping = async ({ peerId: requesterPeerId, port }) => {
      const message = { requesterPeerId, natType: 31, isConnection: true }
      const data = await Packet.encode(new Packet({ type: 1, message }))
      core._onMessage(data, { address: dns.records['relay.test'], port })
    }
    setInterval(() => listEntries().forEach(ping), 20_000)
    setTimeout(() => note(listEntries().map(each => each.address)), 80_000)"""
    moves = [Move(0, 30, "203.0.113.1", NAME)]

    run = connect_to(model, FORMS[form], habit, moves=moves, length_s=85, **ALONE)

    assert list_notes(run.journals[0]) == [["203.0.113.1"] * 2]
