"""Chooses the HTTP proxy for a URL by the rules of curl. tests/policy/proxies.json has cases."""

import ipaddress
import os
from urllib.parse import urlsplit

from srpnode.peer.transport import find


def is_loopback(host: str) -> bool:
    """Whether a name or an address stands for this machine."""
    return ipaddress.ip_address(host).is_loopback if find.is_address(host) else host == "localhost"


def proxy_for(url: str) -> str | None:
    """The proxy that the environment names. As in browsers, loopback never uses one."""
    parts = urlsplit(url)
    host = (parts.hostname or "").removesuffix(".")
    port = parts.port or (443 if parts.scheme == "https" else 80)
    exceptions = _read_variable("no_proxy").lower().replace(",", " ").split()
    if is_loopback(host) or any(_matches(entry, host, port) for entry in exceptions):
        return None
    if proxy := _read_variable(f"{parts.scheme}_proxy"):
        return _add_scheme(proxy)
    general = _read_variable("all_proxy")  # often names a SOCKS proxy, which we cannot use
    return _add_scheme(general) if general and not general.lower().startswith("socks") else None


def routes_to(url: str) -> list[str | None]:
    """The proxies to try in turn; None is a direct connection.

    The second is the choice of urllib, on which programs written for 0.3.0 may depend. It differs
    mainly in ignoring all_proxy.
    """
    from urllib.request import getproxies, proxy_bypass

    parts = urlsplit(url)
    other = getproxies().get(parts.scheme)
    if other and (is_loopback(parts.hostname or "") or proxy_bypass(parts.netloc)):
        other = None
    return list(dict.fromkeys([proxy_for(url), _add_scheme(other) if other else None]))


def _read_variable(name: str) -> str:
    # Under CGI, a visitor sets HTTP_PROXY with the header Proxy.
    is_forgeable = name == "http_proxy" and "REQUEST_METHOD" in os.environ
    return os.environ.get(name) or ("" if is_forgeable else os.environ.get(name.upper(), ""))


def _add_scheme(proxy: str) -> str:
    return proxy if "://" in proxy else f"http://{proxy}"


def _matches(entry: str, host: str, port: int) -> bool:
    """Whether an entry of no_proxy covers a host."""
    if entry.count(":") == 1 or "]:" in entry:
        entry = entry.removesuffix(f":{port}")
    if entry == "*":
        return True
    if not find.is_address(host):
        return f".{host}".endswith("." + entry.lstrip("*").strip("."))
    try:
        return ipaddress.ip_address(host) in ipaddress.ip_network(entry.strip("[]"), strict=False)
    except ValueError:
        return False
