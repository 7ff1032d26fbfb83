"""Runs coroutines as tests, and collects the events that they cause."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from functools import wraps
from typing import Any, ParamSpec, TypeVar

from tests.support.base.waiting import DEADLINE_S

P = ParamSpec("P")
T = TypeVar("T")


def asynchronous(test: Callable[P, Coroutine[Any, Any, None]]) -> Callable[P, None]:
    """Runs a coroutine function as a test; nothing in it may take for ever."""

    @wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        async def bounded() -> None:
            async with asyncio.timeout(2 * DEADLINE_S):
                await test(*args, **kwargs)

        asyncio.run(bounded())

    return run


def aside(call: Callable[..., T], *args: Any, **kwargs: Any) -> Awaitable[T]:
    """A blocking call of the harness, in a thread: the peers here go on meanwhile."""
    return asyncio.to_thread(call, *args, **kwargs)


def collect(emitter, event):
    values = []
    emitter.on(event, values.append)
    return values
