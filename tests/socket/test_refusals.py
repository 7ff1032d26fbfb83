"""A server refuses a Socket program for another reason than its token, in virtual time."""

from dataclasses import replace

import pytest

from srpnode.config.schema import Application
from srpnode.core import codec, node
from srpnode.core.access_settings import AccessSettings
from srpnode.daemon.node.applications import pack_settings
from tests.socket.scenes import MODULE
from tests.support.lab.model.habits import AS_ADVISED
from tests.support.lab.model.outcome import count, describe
from tests.support.lab.model.populations import SYMMETRIC, Disruption, Member, Population
from tests.support.lab.model.runner import ISSUER, Cores

pytestmark = [pytest.mark.full, pytest.mark.one_version]

APPLICATION = "population"  # the cluster of the model's members
CODES = {
    "cluster": "drop_denied_cluster",
    "application_full": "drop_application_peers",
    "quota": "drop_denied_prefix",
}
PUBLIC = AccessSettings()
PRIVATE = AccessSettings(requires_token=True, issuers=(ISSUER,))
TOKEN = "return mint('ann', 3600)"
EVERYBODY = "0.0.0.0", 0, False


class Refusing(Cores):
    """causes: from each second on, the code with which the servers refuse, or None
    identities: how many of them refuse, if not all
    """

    def __init__(self, causes, access=PUBLIC, identities=None, **limits):
        super().__init__({"checks_access": 1, **limits})
        self._causes = sorted(causes.items())
        self._access = access
        self._identities = identities

    def start(self, entries, mono_us, wall_ms):
        self._entries, self._started_us = entries, mono_us
        super().start(entries, mono_us, wall_ms)
        self._refuse(None)

    def step(self, identity, mono_us, wall_ms, datagram):
        if self._causes and mono_us >= self._started_us + 1e6 * self._causes[0][0]:
            self._refuse(self._causes.pop(0)[1], self._identities)
        return super().step(identity, mono_us, wall_ms, datagram)

    def _refuse(self, code, identities=None):
        access = replace(self._access, is_exhausted=code == "quota")
        application = Application(APPLICATION, peers=1 if code == "application_full" else 0)
        rules = node.pack_rules(
            prefixes=[EVERYBODY] if code == "quota" else [],
            denied=[codec.sha256(APPLICATION.encode() if code == "cluster" else b"denied")],
        )
        for core, entry in list(zip(self.nodes, self._entries, strict=True))[:identities]:
            packed = access.pack([entry["address"]], entry["port"])
            core.run_command(node.ACCESS_SETTINGS, bytearray(packed))
            core.run_command(node.APPLICATIONS, bytearray(pack_settings([application])))
            core.run_command(node.RULES, bytearray(rules))


def talk(model, cores, token="", module=MODULE, habit="", **settings):
    population = Population([Member(SYMMETRIC, token=token)] * 2, arrival_s=1, **settings)
    return model.run(population, 1, module=module, habit=habit + AS_ADVISED, cores=cores)


def list_codes(run):
    return sorted([code for _, code in journal.errors] for journal in run.journals)


def assert_messages_arrive_from(run, second):
    run.counts_from_ms = run.start_ms + 1000 * second
    assert all(journal.joins for journal in run.journals)
    assert count([run]).lost_percent == 0, "\n".join(describe(run))


@pytest.mark.parametrize(("access", "token"), [(PUBLIC, ""), (PRIVATE, TOKEN)], ids=["", "private"])
@pytest.mark.parametrize("code", CODES)
def test_a_refused_start_fires_one_error_and_recovers(model, code, access, token):
    run = talk(model, Refusing({0: code, 70: None}, access), token, length_s=150)

    first = [] if code == "application_full" else [code]
    assert list_codes(run) == [first, [code]]
    assert count([run]).lost_publishes == 0
    assert all(ms < each.started_ms + 15_000 for each in run.journals for ms, _ in each.errors)
    assert [len(each.token_calls_ms) for each in run.journals] == [1 if token else 0] * 2
    assert_messages_arrive_from(run, 115)


@pytest.mark.parametrize("code", CODES)
def test_the_events_of_a_long_refusal_reach_a_full_server_afterwards(model, code):
    """The server remembers 64 IDs, so it invites no upload."""
    cores = Refusing({0: None, 130: code, 440: None}, cache_max_bytes=16_384)
    late = Disruption("restart", 1, 135, 135)  # a full application refuses only newcomers
    habit = """
    device.emits ??= 0
    const emit = () => device.emits < 40 && room.emit('said', `filler ${device.emits++}`)
    setInterval(emit, 2000)
    setTimeout(() => room.emit('said', `${device.address} ${device.emits}`), 150_000)
    """

    run = talk(model, cores, habit=habit, disruptions=[late], is_idle=True, length_s=510)

    for journal in run.journals:
        assert {"198.18.100.100 40", "198.18.101.100 40"} <= set(journal.received)


@pytest.mark.parametrize("code", ["cluster", "quota"])
def test_each_refusal_of_a_running_program_is_reported_and_ends(model, code):
    """A server at its quota goes on pinging its peers for three keep-alives, so it seems alive."""
    run = talk(model, Refusing({20: code, 170: None, 230: code, 380: None}), length_s=470)

    assert list_codes(run) == [[code, "undelivered"] * 2] * 2  # each refusal takes 150 s
    assert_messages_arrive_from(run, 430)


def test_an_idle_program_learns_of_the_quota_within_45_seconds(model):
    run = talk(model, Refusing({20: "quota"}), is_idle=True, length_s=70)

    assert list_codes(run) == [["quota"]] * 2
    assert all(each.errors[0][0] - run.start_ms < 20_000 + 45_000 for each in run.journals)


@pytest.mark.parametrize("code", CODES)
def test_a_refusal_by_one_of_two_servers_fires_no_error(model, code):
    run = talk(model, Refusing({0: code}, identities=2), servers=2, length_s=100)

    assert list_codes(run) == [[], []]
    assert_messages_arrive_from(run, 60)


@pytest.mark.parametrize("code", CODES)
def test_a_plain_peer_notices_no_refusal(model, code):
    cores = Refusing({0: code, 70: None})

    run = talk(model, cores, module=False, length_s=150)

    assert all(core.counters()[CODES[code]] for core in cores.nodes)
    assert (run.errors, list_codes(run)) == ([], [[], []])
    assert_messages_arrive_from(run, 115)


def test_a_join_that_somebody_else_sends_in_the_programs_name_causes_no_error(model):
    """Its socket sends the join, as the model has no way to forge a source address."""
    habit = """
    const { Packet } = await import('socket:network')
    setTimeout(async () => {
      const { peerId: requesterPeerId, natType, address, port } = core
      const message = { requesterPeerId, natType, address, port }
      const clusterId = await sha256('denied', { bytes: true })
      const join = await Packet.encode(new Packet({ type: 4, hops: 1, clusterId, message }))
      for (const entry of core.peers.filter(other => other.indexed)) {
        core.send(join, entry.port, entry.address)
      }
    }, 20_000)"""
    cores = Refusing({})

    run = talk(model, cores, habit=habit, length_s=70)

    assert [core.counters()["drop_denied_cluster"] for core in cores.nodes] == [2, 2]
    assert (run.errors, list_codes(run)) == ([], [[], []])


def test_events_reach_the_second_server_if_the_first_refuses_the_cluster(model):
    habit = """
    const emit = number => room.emit('said', `${device.address} ${number}`)
    for (let number = 0; number < 10; number++) setTimeout(() => emit(number), 40_000)
    """
    cores = Refusing({0: "cluster"}, identities=2)

    run = talk(model, cores, habit=habit, servers=2, is_idle=True, length_s=110)

    assert [len(journal.received) for journal in run.journals] == [20, 20]
