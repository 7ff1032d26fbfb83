"""Joins a socket pair to the WebSocket at /srp/tunnel, so that the core sees a TCP tunnel."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import threading
from typing import TYPE_CHECKING

from srpnode.net.system import system
from srpnode.peer.errors import ServiceError
from srpnode.peer.tasks import cancel
from srpnode.peer.transport import web

if TYPE_CHECKING:
    from aiohttp import ClientWebSocketResponse

PATH = "/srp/tunnel"
PROTOCOL = "srp-tunnel-1"
MESSAGE_BYTES = 65_536
STALLED_S = 30.0  # by then the gateway has ended the session
EXIT_S = 0.25  # for the last datagrams to leave when the process exits


class Pump:
    """Copies in a thread of its own, which a busy application does not stall.

    socket    the caller's end; closing it ends the thread
    error     why the WebSocket did not open; set before `socket` reaches its end
    """

    def __init__(self, url: str, local: str) -> None:
        self.error: ServiceError | None = None
        self.socket, self._inner = system.make_socket_pair()
        self._thread = threading.Thread(
            target=self._serve, args=(url, local), name="srp-websocket", daemon=True
        )
        self._thread.start()

    def _serve(self, url: str, local: str) -> None:
        """asyncio.run() would start a thread at its end, which is often the end of the process.

        A thread that starts while Python exits crashes versions before 3.11.6.
        """
        atexit.register(self._thread.join, EXIT_S)
        try:
            with contextlib.closing(asyncio.new_event_loop()) as loop:
                loop.run_until_complete(self._run(url, local))
                loop.run_until_complete(loop.shutdown_asyncgens())
        finally:
            atexit.unregister(self._thread.join)

    async def _run(self, url: str, local: str) -> None:
        try:
            async with web.websocket(url, PATH, PROTOCOL, MESSAGE_BYTES, local) as remote:
                await self._copy(remote)
        except ServiceError as error:
            self.error = error
        finally:
            self._inner.close()
            await cancel(asyncio.all_tasks())  # aiohttp leaves a slow lookup running

    async def _copy(self, remote: ClientWebSocketResponse) -> None:
        if connection := remote.get_extra_info("socket"):
            with contextlib.suppress(OSError):  # it has closed already
                system.limit_unsent(connection)
        tasks = [asyncio.create_task(copy(remote)) for copy in (self._upload, self._download)]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)  # any failure ends the tunnel

    async def _upload(self, remote: ClientWebSocketResponse) -> None:
        while data := await asyncio.get_running_loop().sock_recv(self._inner, MESSAGE_BYTES):
            async with asyncio.timeout(STALLED_S):
                await remote.send_bytes(data)
            await asyncio.sleep(0)  # neither call yields while data flows

    async def _download(self, remote: ClientWebSocketResponse) -> None:
        while isinstance(data := (await remote.receive()).data, bytes):
            with contextlib.suppress(ConnectionError):  # the upload still sends the peer's goodbye
                await asyncio.get_running_loop().sock_sendall(self._inner, data)
