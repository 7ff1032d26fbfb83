"""Readers share the certain read of NATS. Only a stub can end each read at a chosen moment."""

import asyncio
import gc

from srpnode.history.engine import EngineError
from srpnode.history.engines.nats.shared_reads import SharedReads
from tests.support.servers.stage import staged


async def settle():
    for _ in range(10):
        await asyncio.sleep(0)


class Leader:
    def __init__(self):
        self.responses = []
        self._shared = SharedReads(self._read)

    def _read(self, _room):
        self.responses.append(asyncio.Future())
        return self.responses[-1]

    async def arrive(self, *rooms):
        readers = [asyncio.create_task(self._shared.read(room)) for room in rooms]
        await settle()
        return readers


@staged
async def test_readers_share_only_a_read_that_begins_after_they_arrive():
    leader = Leader()
    early = await leader.arrive("a", "a", "b")
    late = await leader.arrive("a") + await leader.arrive("a", "a")
    assert len(leader.responses) == 2
    late.pop(0).cancel()

    leader.responses[0].set_result("old")
    leader.responses[1].set_result("other")
    await settle()
    leader.responses[2].set_result("new")

    assert await asyncio.gather(*early, *late) == ["old", "old", "other", "new", "new"]


@staged
async def test_a_failure_ends_the_waiting_readers_but_no_later_one():
    leader = Leader()
    failing = await leader.arrive("a") + await leader.arrive("a")

    leader.responses[0].set_exception(error := EngineError("no leader"))

    assert await asyncio.gather(*failing, return_exceptions=True) == [error, error]
    (later,) = await leader.arrive("a")
    leader.responses[1].set_result("new")
    assert await later == "new"


@staged
async def test_a_failure_is_not_logged_when_its_readers_have_gone():
    logged = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: logged.append(context))
    leader = Leader()
    (await leader.arrive("a")).pop().cancel()
    await settle()

    leader.responses.pop().set_exception(EngineError("no leader"))
    await settle()
    gc.collect()

    assert not logged
