"""Closing ends every background task. No user can time these races, so the tests reach inside."""

import asyncio
import contextlib

from srpnode.peer import tasks
from tests.support.base.coroutines import asynchronous


@asynchronous
async def test_a_task_ends_although_a_failure_hides_its_cancellation(monkeypatch):
    monkeypatch.setattr(tasks, "CANCEL_AGAIN_S", 0.01)
    response, errors = asyncio.Future(), []

    async def keep_trying():
        try:
            await asyncio.gather(response, asyncio.Future())
        except OSError as error:
            errors.append(str(error))
        await asyncio.Future()

    task = tasks.Tasks().start("retries", keep_trying)
    await asyncio.sleep(0)
    response.set_exception(OSError("refused"))
    await tasks.cancel([task])

    assert (errors, task.cancelled()) == (["refused"], True)


@asynchronous
async def test_a_callback_may_finish_its_clean_up(monkeypatch):
    monkeypatch.setattr(tasks, "CANCEL_AGAIN_S", 0.01)

    async def callback():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Future()
        return await asyncio.sleep(0.05, "cleaned up")

    task = asyncio.create_task(callback())
    await asyncio.sleep(0)
    await tasks.cancel([task])

    assert task.result() == "cleaned up"
