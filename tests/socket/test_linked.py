"""Members whose programs name different ones of two linked servers, in virtual time."""

import itertools

import pytest

from srpnode.core.access_settings import AccessSettings
from tests.socket.cases import combine
from tests.socket.scenes import (
    ANN,
    BOB,
    PRIVATE,
    Servers,
    disrupt,
    list_notes,
    measure_gap_s,
    play,
)
from tests.support.lab.model.populations import PORT, SYMMETRIC, Member
from tests.support.lab.model.runner import RELEASE
from tests.support.lab.nat import NatKind

pytestmark = [pytest.mark.full, pytest.mark.one_version]

FIRST, SECOND, BOTH = "entries.slice(0, 2)", "entries.slice(2)", "entries"
ACCESS = {"public": AccessSettings(), "private": PRIVATE}
NOTE_PROOFS = """
peer.on('#send', ({ type, sig, usr3 }, _port, address) => {
  if (type === 2 && sig[0]) note([address, usr3.length])
})"""


def talk(model, lists, nat, access, **changes):
    members = [
        Member(nat, start=f"return connect(options, {names}, {{ token }})", token=token)
        for names, token in zip(lists, (ANN, BOB), strict=True)
    ]
    return play(model, cores=Servers(ACCESS[access]), servers=2, members=members, **changes)


@pytest.mark.parametrize("nat", [PORT, SYMMETRIC])
def test_members_of_two_private_servers_meet(model, nat):
    run = talk(model, (FIRST, SECOND), nat, "private", length_s=120)

    assert (measure_gap_s(run), run.errors) == (0, [])


def test_two_phones_that_a_member_introduces_also_meet_at_a_server(model):
    """The last member joins "b" late. The first one passes that on before the servers do.

    That is rare, so these two gossip as without the module, and forget the joins of "a".
    """
    habit = """
    if (roomName === 'a') {
      core.getPeers = Object.getPrototypeOf(core).getPeers
      setTimeout(() => core.gate.clear(), 5000)
    }"""
    first, second = (f"return connect(options, {names})" for names in (FIRST, SECOND))
    members = [
        Member(NatKind.FULL_CONE, ["a", "b"], start=second),
        Member(SYMMETRIC, ["b"], start=first),
        Member(SYMMETRIC, ["a", "b"], start=f"device.delays = {{ room_s: 6 }}\n{second}"),
    ]
    servers = {"cores": Servers(ACCESS["public"]), "servers": 2}

    run = play(model, habit, members=members, length_s=20, **servers)

    for sender, receiver in itertools.permutations(run.journals[1:]):
        texts = {text for _, way, room, text in sender.sent if (way, room) == ("send", "b")}
        assert len(texts & set(receiver.received)) >= 5


@pytest.mark.parametrize("seed", range(3))
def test_members_with_a_released_module_meet_in_both_of_their_rooms(model, seed):
    starts = [f"return connect(options, {names})" for names in (FIRST, SECOND)]
    members = [Member(PORT, ["a", "b"], start=start) for start in starts]
    changes = {"members": members, "servers": 2, "length_s": 150, "every_s": 5, "arrival_s": 12}

    run = play(model, cores=Servers(ACCESS["public"]), seed=seed, module=RELEASE, **changes)

    assert [{room for _, room, _ in each.joins} for each in run.journals] == [{"a", "b"}] * 2


@combine(
    # Any two values occur together in one of these.
    [
        "port-restricted-0-both-public",
        "port-restricted-1-first-private",
        "symmetric-0-first-private",
        "symmetric-1-both-private",
        "symmetric-1-first-public",
    ],
    nat=[PORT, SYMMETRIC],
    mover=[0, 1],
    names={"both": BOTH, "first": FIRST},
    access=list(ACCESS),
)
def test_a_pair_finds_a_common_relay_after_a_move(model, nat, mover, names, access):
    move = disrupt("changeNetwork", 100, member=mover)

    run = talk(model, (names, SECOND), nat, access, length_s=220, disruptions=[move])

    assert measure_gap_s(run) <= 60  # the next join that a common server takes


def test_a_proof_for_a_server_that_is_no_entry_names_that_server(model):
    run = talk(model, (FIRST, SECOND), SYMMETRIC, "private", habit=NOTE_PROOFS, length_s=70)

    proofs = {tuple(proof) for journal in run.journals for proof in list_notes(journal)}
    assert proofs == {(f"198.51.100.{n}", size) for n in (1, 2) for size in (1, 18)}


@pytest.mark.parametrize("address", ["member.address", "{ toString: 0 }"])
def test_a_member_that_a_join_names_as_its_rendezvous_peer_keeps_its_direct_path(model, address):
    habit = f"""
    const {{ Packet }} = await import('socket:network')
    setTimeout(async () => {{
      const member = core.peers.find(other => !other.indexed)
      const message = {{
        rendezvousAddress: {address},
        rendezvousPort: member.port,
        rendezvousPeerId: member.peerId
      }}
      const join = Packet.decode(await Packet.encode(new Packet({{ type: 4, message }})))
      const entry = core.peers.find(other => other.indexed)
      core.onData(join, entry.port, entry.address)
    }}, 10_000)"""

    run = play(model, habit, members=[Member(PORT)] * 2, length_s=300, every_s=100)

    assert [set(journal.proxies.values()) for journal in run.journals] == [{""}] * 2
    assert not any("primitive" in text for text in run.errors)
