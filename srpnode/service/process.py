"""The HTTP service as a process of its own: srpnode http."""

import asyncio
import contextlib
import logging
import os
import resource
import signal
import socket
import time
from itertools import starmap

from aiohttp import web
from aiohttp.http import HttpProcessingError

from srpnode import __version__, parse
from srpnode.config.schema import Config
from srpnode.errors import OperatorError
from srpnode.process import (
    exchange,
    failure,
    follower,
    history_clients,
    journal,
    state_dir,
    systemd,
    tcp_ports,
)
from srpnode.process.journal import Journal
from srpnode.service import client_list
from srpnode.service.admission import describe
from srpnode.service.connections import REQUEST_BYTES
from srpnode.service.files import MISSING
from srpnode.service.server import Server

TURN_S = 0.5  # between two status files
ACCEPTS_MAX = 64  # in one turn of the event loop


def run(config: Config, path: str | None) -> int:
    """Runs the service in the foreground until SIGTERM or SIGINT; the exit status."""
    log = Journal(config.log.level, config.log.addresses)
    if not config.http.listen:
        log.write(journal.STOP, "the HTTP service is disabled, because http.listen is empty")
        systemd.ready("disabled")
        return 0
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    with contextlib.suppress(OSError, ValueError):  # the unit forbids it, and sets its own limit
        resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    try:
        state_dir.prepare(config.http.state_dir)
        with tcp_ports.listen(config.http.listen, "http.listen") as listener:
            asyncio.run(Process(config, path, log).serve(listener))
    except OperatorError as error:
        return failure.fail(error, log)
    return 0


class Process:
    """Starts and stops the server, reloads it, and reports its status."""

    def __init__(self, config: Config, path: str | None, log: Journal) -> None:
        self._follower = follower.Follower("http", config, path, log)
        self._log = log
        self._server = Server(config, log)
        self._signals: asyncio.Queue[signal.Signals] = asyncio.Queue()
        self._started_s = time.time()
        host, port = parse.endpoint(config.http.listen)
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host)
        self._url = f"http://{parse.format_endpoint(host, port or 0)}"

    async def serve(self, listener: socket.socket) -> None:
        """Serves until a signal."""
        loop, server = asyncio.get_running_loop(), self._server
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            loop.add_signal_handler(number, self._signals.put_nowait, number)
        _LibraryLog(self._log, server.counts).install()
        if server.files.are_missing:
            self._log.write(journal.STATE, MISSING)
        await server.history.start()
        await self._turn()
        client_list = await self._offer_client_list()
        handlers = web.Server(
            server.handle,
            access_log=None,
            auto_decompress=False,
            lingering_time=0,
            max_line_size=REQUEST_BYTES,
            max_field_size=REQUEST_BYTES,  # browsers send the whole site's cookies in one header
        )
        factory = server.connections.factory(handlers)
        accepting = await loop.create_server(factory, sock=listener, backlog=ACCEPTS_MAX)
        listener.listen(socket.SOMAXCONN)  # asyncio uses one number for both
        text = f"srpnode {__version__} serves HTTP at {self._url}"
        self._log.write(journal.READY, text)
        systemd.ready(text)
        number = await self._run_until_signal()
        systemd.stopping()
        self._log.write(journal.STOP, f"the HTTP service stops: {number.name}")
        accepting.close()
        if client_list:
            client_list.close()
        for connection in list(server.connections.open):
            connection.abort()
        await server.history.close()
        with contextlib.suppress(OSError):
            os.unlink(server.config.http.status_file)
            os.unlink(history_clients.socket_path(server.config))

    async def _offer_client_list(self) -> asyncio.Server | None:
        config, history = self._server.config, self._server.history
        try:
            return await client_list.serve(config, lambda: [*starmap(describe, history.clients())])
        except OSError as error:
            text = f"`srpnode peers` cannot list the clients of history ({error})"
            self._log.write(journal.STATE, f"{text}: choose another http.status_file")
            return None

    async def _run_until_signal(self) -> signal.Signals:
        while True:
            with contextlib.suppress(TimeoutError):
                number = await asyncio.wait_for(self._signals.get(), TURN_S)
                if number != signal.SIGHUP:
                    return number
                await self._reload()
            await self._turn()

    async def _turn(self) -> None:
        server = self._server
        server.tick()
        if self._follower.is_due(server.listing):
            await self._reload()
        status = {
            "time": time.time(),
            "pid": os.getpid(),
            "url": self._url,
            "connections": len(server.connections.open),
            "counters": server.counts,
            "volume": [self._started_s, server.counts["carried_bytes"]],
            "history": server.history.status(),
            "configuration": self._follower.report(),
        }
        exchange.report(server.config.http.status_file, status, self._log)
        systemd.alive()

    async def _reload(self) -> None:
        server = self._server
        if config := await asyncio.to_thread(self._follower.load, server.config, server.listing):
            await server.configure(config)


class _LibraryLog(logging.Handler):
    """Counts the errors of aiohttp and asyncio, which would log a traceback for each bad client."""

    def __init__(self, log: Journal, counts: dict[str, int]) -> None:
        super().__init__()
        self._log = log
        self._counts = counts

    def install(self) -> None:
        logging.getLogger().addHandler(self)
        logging.getLogger("aiohttp.server").setLevel(logging.DEBUG)  # for some malformed requests

    def emit(self, record: logging.LogRecord) -> None:
        error = record.exc_info[1] if record.exc_info else None
        if isinstance(error, HttpProcessingError):
            self._counts["drop_malformed"] += 1
        elif record.levelno >= logging.ERROR and not isinstance(error, ConnectionError):
            self._counts["errors"] += 1
            self._log.write(journal.TROUBLE, self.format(record), source=type(error).__name__)
