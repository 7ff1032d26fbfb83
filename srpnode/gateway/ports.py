"""Opens the UDP, TCP and Unix sockets of the gateway.

The service has no capabilities, so it cannot bind port 443. Its unit first runs this module as
root, which binds a privileged TCP port and passes it on through systemd's descriptor store.
"""

import contextlib
import errno
import os
import socket

from srpnode.config.load import load
from srpnode.config.schema import Web
from srpnode.errors import OperatorError
from srpnode.process import gateway, systemd, tcp_ports

PRIVILEGED_PORTS = 1024


def open_udp(web: Web) -> socket.socket:
    """Raises OperatorError."""
    try:
        return _bind(socket.SOCK_DGRAM, web.port)
    except OSError as error:
        raise OperatorError(f"web.port: UDP port {web.port} {_explain(error, 'ulpn')}") from None


def open_tcp(web: Web) -> socket.socket | None:
    """The listening socket, or None if TCP is off. Raises OperatorError."""
    port = web.tcp_port or web.port
    for descriptor in systemd.stored():
        with socket.socket(fileno=descriptor) as inherited:
            systemd.forget(*inherited.getsockname()[:2])
            if web.tcp and inherited.getsockname()[1] == port:
                return inherited.dup()
    try:
        return _bind(socket.SOCK_STREAM, port) if web.tcp else None
    except OSError as error:
        if tcp_ports.has_tcp_listener(port):  # the kernel checks privileges first
            error.errno = errno.EADDRINUSE
        raise OperatorError(f"web.tcp_port: TCP port {port} {_explain(error, 'tlpn')}") from None


def open_unix(web: Web) -> socket.socket:
    """Only the gateway's group may connect, because clients state their own address there.

    Raises OperatorError.
    """
    path = gateway.socket_path(web)
    try:
        os.makedirs(os.path.dirname(path) or ".", mode=0o755, exist_ok=True)
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)
        with socket.socket(socket.AF_UNIX) as sock:
            sock.bind(path)
            os.chmod(path, 0o660)
            sock.listen(socket.SOMAXCONN)
            return sock.dup()
    except OSError as error:
        problem = f"{path} cannot be created ({error.strerror or error})"
        raise OperatorError(f"web.status_file: {problem}") from None


def _bind(kind: socket.SocketKind, port: int) -> socket.socket:
    has_ipv6 = socket.has_dualstack_ipv6()
    with socket.socket(socket.AF_INET6 if has_ipv6 else socket.AF_INET, kind) as sock:
        if has_ipv6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
        sock.bind(("", port))
        if kind == socket.SOCK_STREAM:
            sock.listen(socket.SOMAXCONN)
        return sock.dup()


def _explain(error: OSError, ss_flags: str) -> str:
    if error.errno == errno.EADDRINUSE:
        return f"is taken; `ss -{ss_flags}` names the process"
    if error.errno == errno.EACCES:
        return "needs privileges; choose a port above 1023"
    return f"cannot be opened: {error.strerror}"


def store_privileged_port() -> None:
    """Leaves all errors to the service, which meets and reports them next."""
    with contextlib.suppress(OperatorError, OSError):
        web = load(None).config.web
        port = web.tcp_port or web.port
        if web.tcp and port < PRIVILEGED_PORTS:
            with _bind(socket.SOCK_STREAM, port) as listener:
                systemd.store(listener)


if __name__ == "__main__":
    store_privileged_port()
