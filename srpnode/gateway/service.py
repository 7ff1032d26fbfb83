"""The gateway for browsers as a process of its own: srpnode web."""

import contextlib
import errno
import ipaddress
import os
import selectors
import signal
import socket
import time
from collections.abc import Callable

from srpnode import __version__
from srpnode.config.load import Loaded
from srpnode.config.schema import Config, Web
from srpnode.errors import OperatorError
from srpnode.gateway import gateway, ports
from srpnode.gateway.nodes import Nodes
from srpnode.gateway.rules import Rules
from srpnode.process import (
    certificate,
    failure,
    follower,
    interfaces,
    journal,
    machine,
    signals,
    state_dir,
    systemd,
)
from srpnode.process.exchange import report
from srpnode.process.journal import Journal
from srpnode.process.service import read_listing

TURN_MS = 500  # between two status files
ASK_S = 10.0  # between two questions to the nodes
FIRST_ANSWERS_S = 2.0  # longest time to wait for them at the start


def run(loaded: Loaded) -> int:
    """Runs the gateway in the foreground until SIGTERM or SIGINT; the exit status."""
    log = Journal(loaded.config.log.level, loaded.config.log.addresses)
    for warning in certificate.find_warnings(loaded):
        log.write(journal.CONFIGURATION, warning)
    try:
        with contextlib.ExitStack() as stack:
            Service(loaded.config, next(iter(loaded.files), None), log, stack).serve()
    except OperatorError as error:
        return failure.fail(error, log)
    return 0


class Service:
    """One process with one thread."""

    def __init__(
        self, config: Config, path: str | None, log: Journal, stack: contextlib.ExitStack
    ) -> None:
        """Opens everything. Raises OperatorError."""
        self._config = config
        self._log = log
        self._follower = follower.Follower("web", config, path, log)
        self._stopping = ""
        self._ask_s = 0.0
        self._started_s = time.time()
        self._selector = stack.enter_context(selectors.EpollSelector())
        signals.register(self._selector, stack, self._on_signal)
        state_dir.prepare(config.web.state_dir)
        udp = stack.enter_context(ports.open_udp(config.web))
        self._problems: list[str] = []
        tcp = self._listen("TCP", ports.open_tcp, stack)
        unix = self._listen("WebSocket", ports.open_unix, stack)
        self._entry = {
            "port": config.web.port,
            "tcpPort": tcp.getsockname()[1] if tcp else 0,
            "fingerprint": _start(config, udp, tcp, unix),
        }
        self._advertise_ipv6()
        self._rules = Rules(config, log)
        self._nodes = Nodes(config, self._selector, stack)
        stack.callback(gateway.stop)
        stack.callback(self._remove_status)

    def _advertise_ipv6(self) -> None:
        self._entry.pop("address6", None)
        first = self._config.listen[0]
        if address6 := interfaces.advertised_ipv6(first) or interfaces.public_ipv6():
            self._entry["address6"] = address6

    def _listen(
        self,
        transport: str,
        opener: Callable[[Web], socket.socket | None],
        stack: contextlib.ExitStack,
    ) -> socket.socket | None:
        """Tries only once: a later attempt could take the port from a restarting web server."""
        try:
            listener = opener(self._config.web)
        except OperatorError as error:
            self._problems.append(f"no {transport} fallback: {error}")
            self._log.write(journal.STUCK, self._problems[-1])
            return None
        return stack.enter_context(listener) if listener else None

    def _on_signal(self, number: signal.Signals) -> None:
        if number != signal.SIGHUP:
            self._stopping = number.name

    def serve(self) -> None:
        """Serves until a signal."""
        self._nodes.ask()
        self._await_nodes()
        self._write_status()
        text = f"srpnode {__version__} serves browsers at UDP port {self._config.web.port}"
        if self._entry["tcpPort"]:
            text += f" and TCP port {self._entry['tcpPort']}"
        self._log.write(journal.READY, text)
        systemd.ready(text)
        while not self._stopping:
            self._follow_reload()
            self._rules.follow()
            gateway.serve(self._selector.fileno(), TURN_MS)
            self._take_events()
            self._follow_nodes()
            self._write_status()
            systemd.alive()
        systemd.stopping()
        self._log.write(journal.STOP, f"the gateway stops: {self._stopping}")

    def _await_nodes(self) -> None:
        """Waits a moment until all nodes have answered, as the first pages know no others."""
        end_s = time.monotonic() + FIRST_ANSWERS_S
        while not self._nodes.are_known() and (left_s := end_s - time.monotonic()) > 0:
            self._take_events(left_s)

    def _take_events(self, timeout_s: float = 0) -> None:
        """Takes signals and answers of nodes."""
        for key, mask in self._selector.select(timeout_s):
            key.data(mask)

    def _follow_reload(self) -> None:
        listing = read_listing(self._config)
        if self._follower.is_due(listing):
            if config := self._follower.load(self._config, listing):
                self._config = config
                self._advertise_ipv6()
                self._nodes.configure(config)
            self._nodes.ask()  # the advertised address may have changed

    def _follow_nodes(self) -> None:
        if time.monotonic() >= self._ask_s or not self._nodes.are_known():
            self._ask_s = time.monotonic() + ASK_S
            self._nodes.ask()

    def _write_status(self) -> None:
        """Tells the node how the gateway does. Everybody may read it."""
        counters = gateway.counters()
        status = {
            "time": time.time(),
            "pid": os.getpid(),
            "entry": self._entry,
            "problems": self._problems,
            "sessions": gateway.session_count(),
            "counters": counters,
            "volume": [self._started_s, counters["carried_bytes"] - counters["node_bytes"]],
            "applications": self._rules.usage(),
            "configuration": self._follower.report(),
        }
        report(self._config.web.status_file, status, self._log)

    def _remove_status(self) -> None:
        with contextlib.suppress(OSError):
            os.unlink(self._config.web.status_file)


def _start(
    config: Config, udp: socket.socket, tcp: socket.socket | None, unix: socket.socket | None
) -> str:
    """Starts the gateway; the fingerprint as hexadecimal digits. Raises OperatorError."""
    web = config.web
    # Pages know the gateway by the certificate's fingerprint: a damaged file stays as it is.
    pem = state_dir.load_or_make(certificate.path_in(web.state_dir), gateway.make_certificate)
    try:
        fingerprint = gateway.start(
            pem,
            udp_fd=udp.fileno(),
            tcp_fd=tcp.fileno() if tcp else -1,
            unix_fd=unix.fileno() if unix else -1,
            session_port=web.session_port,
            network=int(ipaddress.IPv4Network(web.network).network_address),
            sessions=web.sessions,
            sessions_per_address=web.sessions_per_address,
            sessions_per_prefix=web.sessions_per_prefix,
            connections_per_minute=web.connections_per_minute,
            bytes_per_second=web.bytes_per_second,
            memory_bytes=machine.budget_bytes(web.memory_bytes, machine.GATEWAY_SHARE, config),
        )
    except OSError as error:
        raise OperatorError(_explain(error, config)) from None
    return fingerprint.hex()


def _explain(error: OSError, config: Config) -> str:
    if error.errno == errno.EINVAL:
        path = certificate.path_in(config.web.state_dir)
        remedy = "restore it from a backup, or move it away for a new fingerprint"
        return f"{path}: key and certificate cannot be used; {remedy}"
    return f"the gateway cannot start: {error.strerror}"
