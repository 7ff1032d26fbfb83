"""Peers behind every pair of NATs, through one srpnode process; the long run is `make lab`.

The gate tries the pairs of IN_GATE, each with one pair of clients. `make test-long` tries all pairs
with all four.
The other tests have only unmodified reference peers.
"""

import asyncio
import itertools
from collections.abc import Mapping, Sequence

import pytest

from tests.lab.matrix import all_pairs
from tests.support.lab import introducers
from tests.support.lab.attempt import MEET_S, Try, try_all
from tests.support.lab.link import Link
from tests.support.lab.nat import NAT_TYPE, NatKind, NatOptions
from tests.support.lab.pairing import Mode, Pair, PairSetup, Start

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("reference_peers")]

WORLDS = 4
LATER = [Start(0, Mode.LATER, 1.5), Start(1, Mode.LATER, 1.5)]
# A reference peer is hardest to meet later: after its last join before the next keep-alive.
STARTS = [*LATER, Start(0, Mode.TOGETHER, 0.02), Start(1, Mode.SOON, 0.5)]
CLIENTS = list(itertools.product(("reference", "srpnode"), repeat=2))
HARD = {NatKind.SYMMETRIC}
PUNCHED = {
    frozenset(pair) for pair in itertools.product(HARD, (NatKind.PORT_RESTRICTED, NatKind.DOUBLE))
}
# Each kind meets a symmetric NAT, where the outcomes differ, and one other kind.
IN_GATE = [
    *(kinds for kinds in all_pairs() if NatKind.SYMMETRIC in kinds),
    (NatKind.NONE, NatKind.FULL_CONE),
    (NatKind.ADDRESS_RESTRICTED, NatKind.PORT_RESTRICTED),
    (NatKind.PORT_RESTRICTED, NatKind.DOUBLE),
]


@pytest.fixture(scope="module", autouse=True)
def srpnode(reference_peers: None) -> None:
    """There is a node to test."""
    reason = introducers.missing("srpnode")
    if reason is not None:
        pytest.skip(f"NO NAT LABORATORY HERE: {reason}")


def _try_all(plan: Mapping[PairSetup, Sequence[Start]]) -> dict[PairSetup, list[Try]]:
    return dict(zip(plan, asyncio.run(try_all(list(plan.items()), WORLDS)), strict=True))


def _cases():
    """Clients and starts rotate, so that each kind of NAT meets several of them."""
    others = [kinds for kinds in all_pairs() if kinds not in IN_GATE]
    for number, kinds in enumerate(IN_GATE + others):
        turn, chosen = divmod(number, len(CLIENTS))
        for clients in CLIENTS:
            starts = STARTS if "srpnode" in clients else LATER
            is_in_gate = kinds in IN_GATE and clients == CLIENTS[chosen]
            yield pytest.param(
                PairSetup(kinds, clients=clients),
                starts[turn % len(starts)],
                id="-".join((*kinds, *clients)),
                marks=() if is_in_gate else pytest.mark.long,
            )


@pytest.fixture(scope="module")
def matrix(request: pytest.FixtureRequest) -> dict[PairSetup, list[Try]]:
    """The tries of all selected cases, which mostly wait and therefore run side by side."""
    cases = [
        item.callspec.params
        for item in request.session.items
        if item.module is request.module and "matrix" in item.fixturenames
    ]
    return _try_all({case["setup"]: [case["start"]] for case in cases})


@pytest.mark.xdist_group("pairs")  # one run of the matrix serves all
@pytest.mark.parametrize(("setup", "start"), list(_cases()))
def test_pair_discovers_its_types_meets_on_both_sides_and_talks(
    matrix: dict[PairSetup, list[Try]], setup: PairSetup, start: Start
) -> None:
    (result,) = matrix[setup]
    evidence = f"{start.name}\n{result.evidence}"
    assert result.nat_types == tuple(NAT_TYPE[kind] for kind in setup.kinds), evidence
    assert result.both_joined_ms is not None, evidence
    if set(setup.kinds) == HARD:
        assert result.path == ("proxy", "proxy"), evidence
    elif frozenset(setup.kinds) not in PUNCHED:
        assert result.path == ("direct", "direct"), evidence
    elif "reference" in setup.clients:
        # A reference peer that is found after it chose the proxy sends to the proxy from its new
        # socket, an endpoint that nobody knows; a pong that comes late, behind its opening bytes,
        # finds the socket deaf. So one direction may stay silent for a while.
        assert result.path != (None, None), evidence
    else:  # found by chance, else relayed
        assert None not in result.path, evidence
    assert result.errors == (), evidence


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param(NatKind.NONE, marks=pytest.mark.long),
        pytest.param(NatKind.FULL_CONE, marks=pytest.mark.long),
        NatKind.ADDRESS_RESTRICTED,
    ],
)
def test_a_symmetric_peer_learns_of_an_easy_one_where_datagrams_overtake_each_other(
    kind: NatKind,
) -> None:
    """It is connected by a pong, which names no cluster: its #join has to come another way, whatever comes first."""
    setup = PairSetup((kind, NatKind.SYMMETRIC), link=Link(30, 20))
    offsets_s = {Mode.TOGETHER: 0.0, Mode.SOON: 0.5}
    starts = [
        Start(first, mode, offset_s) for first in (0, 1) for mode, offset_s in offsets_s.items()
    ]
    for result in _try_all({setup: starts})[setup]:
        assert result.both_joined_ms is not None, f"{result.start.name}\n{result.evidence}"


def test_one_address_cannot_tell_an_address_restricted_nat_from_an_open_one() -> None:
    kinds = (NatKind.ADDRESS_RESTRICTED, NatKind.PORT_RESTRICTED)
    setup = PairSetup(kinds, introducers="srpnode-one-address")
    (result,) = _try_all({setup: LATER[:1]})[setup]
    assert result.nat_types == (31, 7), result.evidence
    assert result.both_joined_ms is not None, result.evidence


@pytest.mark.parametrize("hairpin", [True, False], ids=["hairpin", "no hairpin"])
def test_two_peers_behind_one_router(hairpin: bool) -> None:
    kinds = (NatKind.PORT_RESTRICTED, NatKind.PORT_RESTRICTED)
    setup = PairSetup(kinds, options=NatOptions(hairpin=hairpin), same_site=True)
    (result,) = _try_all({setup: LATER[:1]})[setup]
    path = "direct" if hairpin else "proxy"
    assert result.both_joined_ms is not None, result.evidence
    assert result.path == (path, path), result.evidence


async def _meet_on_a_bad_line() -> bool:
    kinds = (NatKind.PORT_RESTRICTED, NatKind.PORT_RESTRICTED)
    setup = PairSetup(kinds, loss_per_mille=100)
    async with Pair(setup, node_keep_alive_s=1.0) as pair, pair.session(LATER[0], 1000) as session:
        return await session.ready() and await session.meet()


def test_peers_meet_although_a_tenth_of_all_datagrams_is_lost() -> None:
    """At once or, when all introductions get lost, after some keep-alives."""
    assert asyncio.run(_meet_on_a_bad_line())


async def _texts_after_silence(silence_s: float) -> tuple[str | None, str | None]:
    options = NatOptions(unreplied_timeout_s=2, replied_timeout_s=2)
    kinds = (NatKind.PORT_RESTRICTED, NatKind.PORT_RESTRICTED)
    async with Pair(PairSetup(kinds, options=options)) as pair, pair.session(LATER[0]) as session:
        assert await session.ready()
        assert await session.meet(MEET_S)
        await asyncio.sleep(silence_s)
        a, b = session.clients
        return await session.text(b, a, tries=3), await session.text(a, b)


def test_without_keep_alives_short_mappings_close() -> None:
    """The first text is lost at the other router; it opens the way for the answer."""
    assert asyncio.run(_texts_after_silence(5.0)) == (None, "direct")
