"""A server process's messages to systemd: its state, the watchdog, and descriptors to keep.

Without systemd these functions do nothing.
"""

import importlib
import os
import socket
import time
from typing import Any


def _daemon() -> Any:
    return importlib.import_module("systemd.daemon")  # loaded only where it is needed: 2 MB


def is_managed() -> bool:
    """Whether systemd runs this process."""
    return bool(os.environ.get("NOTIFY_SOCKET"))


def _notify(state: str, *descriptors: int) -> None:
    if is_managed():
        _daemon().notify(state, **({"fds": list(descriptors)} if descriptors else {}))


def ready(status: str) -> None:
    """The node serves."""
    _notify(f"READY=1\nSTATUS={status}")


def status(text: str) -> None:
    """One line for `systemctl status`."""
    _notify(f"STATUS={text}")


def alive() -> None:
    """Resets the watchdog of systemd."""
    _notify("WATCHDOG=1")


def reloading() -> None:
    """A reload begins. reloaded() ends it. systemd 253 and later need the time."""
    _notify(f"RELOADING=1\nMONOTONIC_USEC={time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000}")


def reloaded() -> None:
    """A reload has ended."""
    _notify("READY=1")


def stopping() -> None:
    """The node ends."""
    _notify("STOPPING=1")


def watchdog_s() -> float:
    """The longest time between two calls of alive(), in seconds. 0 without a watchdog."""
    if os.environ.get("WATCHDOG_PID", str(os.getpid())) != str(os.getpid()):
        return 0.0
    try:
        return int(os.environ.get("WATCHDOG_USEC", "0")) / 1e6
    except ValueError:
        return 0.0


def _store_name(address: str, port: int) -> str:
    return f"udp-{address}-{port}".replace(":", "_")  # systemd refuses colons


def store(sock: socket.socket) -> None:
    """Has systemd keep a bound socket, so that its port stays open during a restart or a crash."""
    _notify(f"FDSTORE=1\nFDNAME={_store_name(*sock.getsockname()[:2])}", sock.fileno())


def forget(address: str, port: int) -> None:
    """Has systemd close the socket that was bound there."""
    _notify(f"FDSTOREREMOVE=1\nFDNAME={_store_name(address, port)}")


def stored() -> list[int]:
    """Descriptors that an earlier run of this service left with systemd."""
    if os.environ.get("LISTEN_PID") != str(os.getpid()):
        return []
    return list(_daemon().listen_fds(unset_environment=True))
