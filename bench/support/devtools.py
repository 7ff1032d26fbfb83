"""Controls the tab of a Chromium through the DevTools protocol."""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator
from typing import Any

import aiohttp

from tests.support.base.waiting import DEADLINE_S

PORT = 9222
FLAG = f"--remote-debugging-port={PORT}"
POLL_S = 0.2


class Tab:
    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self._ids = itertools.count()

    async def ask(self, method: str, **parameters: object) -> Any:
        number = next(self._ids)
        await self._socket.send_json({"id": number, "method": method, "params": parameters})
        while (message := await self._socket.receive_json(timeout=DEADLINE_S)).get("id") != number:
            pass
        if "error" in message:
            raise RuntimeError(f"{method}: {message['error']}")
        return message["result"]

    async def evaluate(self, expression: str) -> Any:
        """The value of a JavaScript expression, which may be a promise."""
        options = {"awaitPromise": True, "returnByValue": True}
        answer = await self.ask("Runtime.evaluate", expression=expression, **options)
        if "exceptionDetails" in answer:
            raise RuntimeError(f"{expression}: {answer['result']}")
        return answer["result"].get("value")


@contextlib.asynccontextmanager
async def open_tab() -> AsyncIterator[Tab]:
    """Waits for the first tab of a browser that was started with FLAG in this namespace."""
    async with aiohttp.ClientSession() as session:
        async with asyncio.timeout(DEADLINE_S):
            while not (url := await _find_tab(session)):
                await asyncio.sleep(POLL_S)
        async with session.ws_connect(url, max_msg_size=0) as socket:
            yield Tab(socket)


async def _find_tab(session: aiohttp.ClientSession) -> str | None:
    with contextlib.suppress(aiohttp.ClientConnectionError):
        async with session.get(f"http://127.0.0.1:{PORT}/json") as response:
            for target in await response.json():
                if target["type"] == "page":
                    return target["webSocketDebuggerUrl"]
    return None
