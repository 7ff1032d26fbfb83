"""The shared document of socket-runtime.md, with the real Yjs, in virtual time."""

import json
import re

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.cases import mark_long
from tests.socket.scenes import PHONE, RESTART, Servers, disrupt, list_notes, play
from tests.support.base.needs import ROOT
from tests.support.clients.manual import blocks
from tests.support.clients.socket_runtime import PAGE
from tests.support.lab.model.populations import Leap

pytestmark = [pytest.mark.full, pytest.mark.one_version]

DAY_S, FOR_GOOD_S = 86_400, 10**6
WEB = str(ROOT / "web/package.json")
# The last member is the newcomer, whose first start does not open the document.
# `act(member, start, second, action)` counts starts from 0, and seconds from that start.
PROGRAM = """
// Virtual time would run on during an import().
const Y = process.getBuiltinModule('module').createRequire(%(web)s)('yjs')
const [, , low, high] = device.address.split('.')
const number = low - 100 + 150 * (high - 100)
const start = (device.starts = (device.starts ?? -1) + 1)
if (number !== %(newcomer)d || start > 0) {
  const loadUpdates = async () => (device.updates ??= [])
  const storeUpdate = async update => device.updates.push(Uint8Array.from(update))
  %(sample)s
  doc.clientID = Math.floor(Math.random() * 2 ** 32) // from the run's seed
  const roster = doc.getMap('roster')
  const act = (member, inStart, second, action) =>
    member === number && inStart === start && setTimeout(action, 1000 * second)
  let isEditing = false
  const edit = change => () => ((isEditing = true), change(), (isEditing = false))
  const add = (name, bytes = 10) => edit(() => roster.set(name, 'x'.repeat(bytes)))
  const { emit } = room
  room.emit = (name, value) => {
    if (name === 'update' && !isEditing) note(['answer', value.length])
    return emit(name, value)
  }
  const show = () => note(['roster', [...roster.keys()].sort()])
  roster.observe(show)
  show()
  %(script)s
}"""


def share(model, members, script, **changes):
    (sample,) = blocks(PAGE, "js", "A shared document")
    sample = re.sub(r"^import .*\n", "", sample, flags=re.M)
    parts = {"web": json.dumps(WEB), "newcomer": members - 1, "sample": sample, "script": script}
    run = play(model, PROGRAM % parts, members=[PHONE] * members, is_idle=True, **changes)
    assert [each for each in run.errors if "socket-relay.js" not in each] == []
    return run


def stay_away(member, from_s, until_s=FOR_GOOD_S):
    return disrupt("restart", from_s, until_s - from_s, member)


def read_roster(journal):
    return [names for kind, names in list_notes(journal) if kind == "roster"][-1]


def list_answers(run):
    """The bytes of each, by member."""
    return [[size for kind, size in list_notes(each) if kind == "answer"] for each in run.journals]


def test_a_newcomer_after_eight_quiet_days_gets_the_document_from_the_next_visitor(model):
    """The newcomer is alone at first, and edits its empty document."""
    script = "act(0, 0, 8, add('ann', 5000)); act(1, 0, 8, add('bob')); act(3, 1, 4, add('dee'))"
    visits = [stay_away(0, 12, 35), stay_away(1, 12, 45), stay_away(2, 12, 55)]
    visits += [stay_away(3, 1, 20), stay_away(3, 30, 65)]

    run = share(model, 4, script, disruptions=visits, leaps=[Leap(15, 8 * DAY_S)], length_s=75)

    assert [read_roster(each) for each in run.journals] == [["ann", "bob", "dee"]] * 4
    assert [len(each) for each in list_answers(run)] == [1, 0, 0, 0]


def test_an_outdated_answer_is_completed_with_only_what_it_lacks(model):
    """The second member has missed Bob and a removal, but gets the later edit of their author."""
    script = """
    act(0, 0, 6, add('ann', 5000)); act(0, 0, 7, add('gone'))
    act(0, 0, 16, add('bob')); act(0, 0, 17, edit(() => roster.delete('gone')))
    act(0, 0, 28, add('cy'))"""
    visits = [stay_away(0, 32, 55), stay_away(1, 10, 45), stay_away(2, 1, 38)]

    run = share(model, 3, script, disruptions=visits, leaps=[Leap(20, 8 * DAY_S)], length_s=70)

    assert [read_roster(each) for each in run.journals] == [["ann", "bob", "cy"]] * 3
    author, outdated, _ = list_answers(run)
    assert max(author) < 200 < 5000 < max(outdated)


def test_a_member_that_has_missed_only_a_removal_gets_it_after_the_notice(model):
    script = """
    act(0, 0, 6, add('ann')); act(0, 0, 7, add('gone'))
    act(0, 0, 16, edit(() => roster.delete('gone')))"""
    cores = Servers(AccessSettings(), {90: RESTART})
    away = [stay_away(1, 10, 100)]

    run = share(model, 3, script, disruptions=away, cores=cores, uptime_s=60, length_s=120)

    assert "events_missed" in [code for _, code in run.journals[1].errors]
    assert read_roster(run.journals[1]) == ["ann"]


def test_a_request_that_nobody_has_seen_for_a_week_is_repeated(model):
    visits = [stay_away(0, 10, 50), stay_away(1, 1, 20), stay_away(1, 26, 32), stay_away(1, 38, 44)]
    leaps = [Leap(15, 8 * DAY_S), Leap(29, 4 * DAY_S), Leap(41, 4 * DAY_S)]

    run = share(model, 2, "act(0, 0, 6, add('ann'))", disruptions=visits, leaps=leaps, length_s=60)

    assert read_roster(run.journals[1]) == ["ann"]


@pytest.mark.parametrize("members", [25, *mark_long(100)])
def test_a_large_room_sends_the_document_about_once_while_a_member_types(model, members):
    script = """
    act(0, 0, 5, add('ann', 20_000))
    for (let second = 0; second < 20; second++) act(1, 1, second, add(`line ${second}`))"""
    visits = [stay_away(each, 8, 12 + each / members) for each in range(members - 1)]
    visits.append(stay_away(members - 1, 1, 20))
    scene = {"disruptions": visits, "leaps": [Leap(10, 8 * DAY_S)], "arrival_s": 0.5}

    run = share(model, members, script, length_s=25 + members, **scene)

    assert len(read_roster(run.journals[-1])) == 21
    answers = [size for each in list_answers(run) for size in each]
    assert 1 <= sum(size > 20_000 for size in answers) <= 2
    assert len(answers) <= 5
