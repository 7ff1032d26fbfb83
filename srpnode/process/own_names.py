"""Follows the host names in `advertise`. DNS may block, so a thread repeats each lookup."""

import functools
import ipaddress
import socket
import threading
import time
from collections.abc import Iterable

from srpnode.config.schema import LISTEN_MAX, Listen
from srpnode.config.values import own_address

FIRST_WAIT_S = 0.5  # a slower first lookup delays neither the start nor a reload
REFRESH_S = 10.0
RETRY_S = 2.0


class OwnName:
    """The address of one name. The last address stays in use while lookups fail."""

    def __init__(self, host: str, family: int) -> None:
        self._host = host
        self._family = family
        self.address = ""
        self.problem = f"no name server has responded for {host} yet"
        self._due_s = 0.0
        self._thread = threading.Thread()
        self.refresh()
        self._thread.join(FIRST_WAIT_S)

    def refresh(self) -> None:
        """Starts a lookup if one is due."""
        if time.monotonic() >= self._due_s and not self._thread.is_alive():
            self._thread = threading.Thread(target=self._look_up, name="dns", daemon=True)
            self._thread.start()

    def wait(self) -> None:
        """Waits for the running lookup."""
        self._thread.join()

    def _look_up(self) -> None:
        try:
            self.address = own_address(self._host, self._family)
            self.problem = ""
        except (LookupError, ValueError) as error:
            self.problem = str(error)
        self._due_s = time.monotonic() + (RETRY_S if self.problem else REFRESH_S)


_follow = functools.lru_cache(2 * LISTEN_MAX)(OwnName)


def is_name(host: str) -> bool:
    """Whether the host of an `advertise` key needs a lookup."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return host != "auto"
    return False


def resolve(host: str, family: int = socket.AF_INET) -> str:
    """The address for the host of an `advertise` key; "" for auto or an unresolved name."""
    if not is_name(host):
        return "" if host == "auto" else host
    name = _follow(host, family)
    name.refresh()
    return name.address


def find_problems(listens: Iterable[Listen], *, wait: bool = False) -> list[str]:
    """Why the last lookups failed. With `wait`, it first lets running lookups finish."""
    names = {
        _follow(host, family)
        for listen in listens
        for host, family in (
            (listen.advertise.partition(":")[0], socket.AF_INET),
            (listen.advertise6, socket.AF_INET6),
        )
        if is_name(host)
    }
    if wait:
        for name in names:
            name.wait()
    return sorted(name.problem for name in names if name.problem)
