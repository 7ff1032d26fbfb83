"""The routes of the service, and what they know of the node and the gateway."""

import asyncio
import contextlib
import secrets
import time
from collections.abc import Awaitable, Callable

from aiohttp import web

from srpnode.config.schema import Config
from srpnode.history.serving.service import History
from srpnode.process import gateway, journal, machine, service
from srpnode.process.journal import Journal
from srpnode.process.status_files import GatewayEntry
from srpnode.service import peers
from srpnode.service.admission import NodeAdmission
from srpnode.service.clients import Clients
from srpnode.service.connections import Connections, client_of, connection_of
from srpnode.service.counts import ANY_ORIGIN, RefusedError, new_counts
from srpnode.service.files import Files
from srpnode.service.keeper import ServiceKeeper
from srpnode.service.memory import Memory
from srpnode.service.tunnel import Tunnels
from srpnode.service.websocket import WebSocket

PLAIN_ENTRIES = "/srp/examples/peers.json"  # for the examples that any web server can serve
HISTORY_SHARE = 0.4  # of http.memory_bytes: open rooms, and requests in progress

Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


class Server:
    """Admits each request, and passes it to its route."""

    def __init__(self, config: Config, log: Journal) -> None:
        self.config = config
        self._log = log
        self.counts = new_counts()
        self._admission = NodeAdmission(config, self.counts)
        memory_bytes = machine.budget_bytes(config.http.memory_bytes, machine.HTTP_SHARE, config)
        history_bytes = int(HISTORY_SHARE * memory_bytes)
        keeper = ServiceKeeper(config.http, log)
        self.history = History(config, self._admission, history_bytes, keeper)
        self.files = Files()
        self.listing: service.Listing | None = None
        self._web: GatewayEntry | None = None
        self._instance = secrets.token_hex(8)  # tells this server from one with the same keys
        self._access = config.access
        self._clients = Clients(config.http, config.access, self.counts)
        memory = Memory(memory_bytes - history_bytes)
        self.connections = Connections(self._clients, self.counts, memory)
        self._handlers: set[asyncio.Task[object] | None] = set()
        self._routes: dict[str, Handler] = {
            "/srp/peers": self._serve_peers,
            PLAIN_ENTRIES: self._serve_peers,
            "/srp/log": self._serve_log,
            "/srp/tunnel": Tunnels(gateway.socket_path(config.web), self.counts).serve,
        }

    async def configure(self, config: Config) -> None:
        """Applies a reload."""
        self.config = config
        self._clients.configure(config.http, self._access)
        await self.history.reload(config)

    def tick(self) -> None:
        """Follows node and gateway. While the node is stopped, its last entries and rules stay."""
        self._read_entries()
        with contextlib.suppress(OSError, ValueError):  # the gateway logs it
            if (access := gateway.read_access(self.config)) != self._access:
                self._clients.configure(self.config.http, access)
                self._access = access
                self.connections.end_denied()
        self._admission.follow(self.config)
        self.connections.expire(time.monotonic())

    def _read_entries(self) -> None:
        self.listing = service.read_listing(self.config) or self.listing
        own = self.listing.own if self.listing else []
        addresses = (entry.get(key) for entry in own for key in ("address", "address6"))
        self.history.hosts.advertised = {str(each) for each in addresses if each}
        status = gateway.read_status(self.config.web)
        self._web = status["entry"] if status else None

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Responds to any request."""
        self.counts["requests"] += 1
        # aiohttp forgets this task when the client leaves, and asyncio refers to it only weakly.
        task = asyncio.current_task()
        self._handlers.add(task)
        try:
            connection_of(request).admit(request)
            if self._clients.is_hidden(client_of(request), request):
                self._report_hidden_client(request)
            if request.method in ("GET", "HEAD"):
                response = await self._routes.get(request.path, self._serve_file)(request)
            else:
                response = web.Response(status=405, headers={"Allow": "GET, HEAD"})
        except RefusedError as refusal:
            self.counts[f"drop_{refusal.code}"] += 1
            response = refusal.response()
        finally:
            self._handlers.remove(task)
        response.force_close()
        return response

    def _report_hidden_client(self, request: web.BaseRequest) -> None:
        self.counts["forwarded_proxy"] += 1
        text = (
            f"a client's address is that of the trusted proxy {client_of(request)}, so clients may "
            "share one limit: make every proxy pass on X-Forwarded-For (in Caddy: trusted_proxies)"
        )
        self._log.write(journal.PROXY, text)

    async def _serve_peers(self, request: web.BaseRequest) -> web.Response:
        if not (self.listing and self._web):
            self._read_entries()
        if not self.listing:
            raise RefusedError("node_down")
        body = peers.document(self.listing, self._web, client_of(request), self.config.http.servers)
        if request.path == PLAIN_ENTRIES:
            return web.json_response(body["peers"])
        body["instance"] = self._instance
        if connection_of(request).is_untrusted_proxy:
            body["untrustedProxy"] = True
        if self._clients.is_hidden(client_of(request), request):
            body["clientIsProxy"] = True
        if log := self.history.announce():
            body["log"] = log
        caching = "private, max-age=60" if self._web else "no-store"
        return web.json_response(body, headers={**ANY_ORIGIN, "Cache-Control": caching})

    async def _serve_log(self, request: web.BaseRequest) -> web.StreamResponse:
        client = client_of(request)
        is_receiving = connection_of(request).is_receiving
        socket = WebSocket(request, History.PROTOCOL, History.MESSAGE_MAX)
        await socket.prepare(request)
        await self.history.serve(socket, str(client), is_receiving)
        return socket

    async def _serve_file(self, request: web.BaseRequest) -> web.Response:
        response = self.files.respond(request, pages=self.config.http.pages)
        if request.method == "GET" and response.content_length:
            await self._admission.charge_file(request, response.content_length)
        return response
