"""Python peers behind every pair of NATs, among themselves and with unmodified reference peers; the long run is
`python -m tests.lab --clients srpnode,srpnode` (srpnode,reference; reference,srpnode)."""

import asyncio
import functools
import itertools

import pytest

from .attempt import Try, try_all
from .matrix import all_pairs
from .nat import NAT_TYPE, NatKind, NatOptions
from .pairing import Mode, Pair, PairSetup, Start
from .recovery import Recovery, run

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("reference_peers")]

WORLDS = 4
HARD = {NatKind.SYMMETRIC}
PUNCHED = [
    frozenset(pair) for pair in itertools.product(HARD, (NatKind.PORT_RESTRICTED, NatKind.DOUBLE))
]
PUNCH_TRIES = 20
STARTS = [
    Start(0, Mode.TOGETHER, 0.02),
    Start(1, Mode.SOON, 0.5),
    Start(0, Mode.LATER, 1.5),
    Start(1, Mode.LATER, 1.5),
]
CLIENTS = [("srpnode", "srpnode"), ("srpnode", "reference"), ("reference", "srpnode")]


@functools.cache
def matrix() -> dict[PairSetup, Try]:
    """All pairs of kinds, once with each pair of clients in turn, each in another order of starts."""
    setups = [
        PairSetup(pair, clients=CLIENTS[n % len(CLIENTS)]) for n, pair in enumerate(all_pairs())
    ]
    jobs = [(setup, [STARTS[n % len(STARTS)]]) for n, setup in enumerate(setups)]
    tries = asyncio.run(try_all(jobs, WORLDS))
    return {setup: result[0] for setup, result in zip(setups, tries, strict=True)}


@pytest.mark.xdist_group("srpnode pairs")  # one run of the matrix serves all
@pytest.mark.parametrize(
    "number", range(len(all_pairs())), ids=["-".join(pair) for pair in all_pairs()]
)
def test_pair_discovers_its_types_meets_on_both_sides_and_talks(number: int) -> None:
    pair = all_pairs()[number]
    result = matrix()[PairSetup(pair, clients=CLIENTS[number % len(CLIENTS)])]
    evidence = f"{result.start.name}\n{result.evidence}"
    assert result.nat_types == tuple(NAT_TYPE[kind] for kind in pair), evidence
    assert result.both_joined_ms is not None, evidence
    if set(pair) == HARD:
        assert result.path == ("proxy", "proxy"), evidence
    elif frozenset(pair) in PUNCHED:  # found by chance in 98.35 of 100 tries, else by proxy
        assert None not in result.path, evidence
    else:
        assert result.path == ("direct", "direct"), evidence
    assert result.errors == (), evidence


def test_a_port_restricted_and_a_hard_nat_are_punched() -> None:
    """98.35 % of tries succeed when 256 sockets meet 1024 open ports; fewer than 17 of 20 do once in 500 000 runs."""
    kinds = (NatKind.PORT_RESTRICTED, NatKind.SYMMETRIC)
    setup = PairSetup(kinds, clients=CLIENTS[0])
    parts = [STARTS * (PUNCH_TRIES // len(STARTS) // 5)] * 5
    results = [
        each
        for part in asyncio.run(try_all([(setup, part) for part in parts], WORLDS))
        for each in part
    ]
    assert len(results) == PUNCH_TRIES
    assert sum(result.path == ("direct", "direct") for result in results) >= 17, "\n".join(
        r.evidence for r in results
    )


def test_after_a_change_of_address_traffic_flows_again() -> None:
    """The heartbeats notice it, whoever has moved is met anew."""
    kinds = [
        (NatKind.NONE, NatKind.FULL_CONE),
        (NatKind.ADDRESS_RESTRICTED, NatKind.PORT_RESTRICTED),
        (NatKind.PORT_RESTRICTED, NatKind.PORT_RESTRICTED),
        (NatKind.SYMMETRIC, NatKind.SYMMETRIC),
    ]
    setups = [PairSetup(pair, clients=CLIENTS[0]) for pair in kinds]
    for setup, result in zip(setups, asyncio.run(run(setups, 8000, WORLDS)), strict=True):
        assert isinstance(result, Recovery), setup.name
        assert result.a_to_b_ms is not None, result.line()
        assert result.b_to_a_ms is not None, result.line()


async def _path_before_and_after_a_wall() -> tuple[
    str | None, str | None, tuple[str | None, str | None]
]:
    """How a text travels while nothing passes between the two, and how texts do when the wall has been gone for a while."""
    setup = PairSetup((NatKind.PORT_RESTRICTED, NatKind.PORT_RESTRICTED), clients=CLIENTS[0])
    async with Pair(setup, node_keep_alive_s=1.0) as pair:
        await asyncio.to_thread(pair.world.part, *pair.sites)
        async with pair.session(STARTS[0], 1000) as session:
            assert await session.ready()
            met = await session.meet()
            a, b = session.clients
            before = await session.text(a, b)
            await asyncio.to_thread(pair.world.mend)
            async with asyncio.timeout(60):
                while (paths := (await session.text(a, b), await session.text(b, a))) != (
                    "direct",
                    "direct",
                ):
                    await asyncio.sleep(0.2)
            return "met" if met else None, before, paths


def test_a_proxy_is_left_when_a_later_attempt_succeeds() -> None:
    assert asyncio.run(_path_before_and_after_a_wall()) == ("met", "proxy", ("direct", "direct"))


async def _texts_after_silence() -> tuple[str | None, str | None]:
    options = NatOptions(unreplied_timeout_s=2, replied_timeout_s=2)
    setup = PairSetup(
        (NatKind.PORT_RESTRICTED, NatKind.PORT_RESTRICTED), clients=CLIENTS[0], options=options
    )
    async with Pair(setup) as pair, pair.session(STARTS[0], 1000) as session:
        assert await session.ready()
        assert await session.meet()
        await asyncio.sleep(5.0)
        a, b = session.clients
        return await session.text(b, a), await session.text(a, b)


def test_heartbeats_hold_short_mappings_open() -> None:
    assert asyncio.run(_texts_after_silence()) == ("direct", "direct")
