"""Python peers punch, move and stay connected behind kernel NATs. test_pairs.py has the matrix."""

import asyncio

import pytest

from tests.lab.recovery import recover
from tests.support.base.waiting import DEADLINE_S
from tests.support.lab.attempt import attempt
from tests.support.lab.nat import NatKind, NatOptions
from tests.support.lab.pairing import Mode, Pair, PairSetup, Start

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("reference_peers")]

PUNCH_TRIES = 6  # each succeeds with a chance of 98 %
TOGETHER = Start(0, Mode.TOGETHER, 0.02)
CLIENTS = ("srpnode", "srpnode")


async def _is_punched(kind: NatKind, client: str) -> bool:
    setup = PairSetup((kind, NatKind.SYMMETRIC), clients=(client, client))
    async with Pair(setup) as pair:
        for _ in range(PUNCH_TRIES):
            result = await attempt(pair, TOGETHER)
            if result.path == ("direct", "direct"):
                return True
            print(result.evidence)
    return False


@pytest.mark.parametrize(
    ("kind", "client"),
    [
        (NatKind.PORT_RESTRICTED, "portable"),
        (NatKind.DOUBLE, "srpnode"),
        pytest.param(NatKind.PORT_RESTRICTED, "srpnode", marks=pytest.mark.long),
        pytest.param(NatKind.DOUBLE, "portable", marks=pytest.mark.long),
    ],
)
def test_a_port_restricted_and_a_hard_nat_are_punched(kind: NatKind, client: str) -> None:
    """One success shows that it works with the kernel. tests/sim/test_punching.py has the rate."""
    assert asyncio.run(_is_punched(kind, client))


@pytest.mark.parametrize(
    ("mover", "other"),
    [
        pytest.param(NatKind.NONE, NatKind.FULL_CONE, marks=pytest.mark.long),
        (NatKind.ADDRESS_RESTRICTED, NatKind.PORT_RESTRICTED),
        pytest.param(NatKind.PORT_RESTRICTED, NatKind.PORT_RESTRICTED, marks=pytest.mark.long),
        (NatKind.SYMMETRIC, NatKind.SYMMETRIC),
    ],
)
def test_after_a_change_of_address_traffic_flows_again(mover: NatKind, other: NatKind) -> None:
    """The heartbeats notice it, whoever has moved is met anew."""
    result = asyncio.run(recover(PairSetup((mover, other), clients=CLIENTS), 8000))

    assert result is not None, "they did not meet"
    assert result.a_to_b_ms is not None, result.line()
    assert result.b_to_a_ms is not None, result.line()


async def _path_before_and_after_a_wall() -> tuple[
    str | None, str | None, tuple[str | None, str | None]
]:
    """How a text travels while nothing passes between the two, and how texts do when the wall has been gone for a while."""
    setup = PairSetup((NatKind.PORT_RESTRICTED, NatKind.PORT_RESTRICTED), clients=CLIENTS)
    async with Pair(setup, node_keep_alive_s=1.0) as pair:
        await asyncio.to_thread(pair.world.part, *pair.sites)
        async with pair.session(TOGETHER, 1000) as session:
            assert await session.ready()
            met = await session.meet()
            a, b = session.clients
            before = await session.text(a, b)
            await asyncio.to_thread(pair.world.mend)
            async with asyncio.timeout(DEADLINE_S):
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
        (NatKind.PORT_RESTRICTED, NatKind.PORT_RESTRICTED), clients=CLIENTS, options=options
    )
    async with Pair(setup) as pair, pair.session(TOGETHER, 1000) as session:
        assert await session.ready()
        assert await session.meet()
        await asyncio.sleep(5.0)
        a, b = session.clients
        return await session.text(b, a), await session.text(a, b)


def test_heartbeats_hold_short_mappings_open() -> None:
    assert asyncio.run(_texts_after_silence()) == ("direct", "direct")
