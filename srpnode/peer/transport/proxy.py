"""Chooses the HTTP proxy for a URL by the rules of curl. tests/policy/proxies.json has cases."""

import ipaddress
import os
from urllib.parse import SplitResult, urlsplit

from srpnode.peer.transport import find


def is_loopback(host: str) -> bool:
    """Whether a name or an address stands for this machine."""
    return ipaddress.ip_address(host).is_loopback if find.is_address(host) else host == "localhost"


def proxy_for(url: str) -> str | None:
    """The proxy of the environment or the system. As in browsers, loopback never uses one."""
    parts = urlsplit(url)
    host = (parts.hostname or "").removesuffix(".")
    port = parts.port or (443 if parts.scheme == "https" else 80)
    exceptions = _read_variable("no_proxy").lower().replace(",", " ").split()
    if is_loopback(host) or any(_matches(entry, host, port) for entry in exceptions):
        return None
    if proxy := _read_variable(f"{parts.scheme}_proxy"):
        return _add_scheme(proxy)
    if general := _read_variable("all_proxy"):  # often names a SOCKS proxy, which we cannot use
        return None if general.lower().startswith("socks") else _add_scheme(general)
    return _ask_system(parts)


def _ask_system(parts: SplitResult) -> str | None:
    """Windows and macOS have a setting, which urllib reads if no variable is set."""
    from urllib.request import getproxies, getproxies_environment, proxy_bypass

    proxy = None if getproxies_environment() else getproxies().get(parts.scheme)
    return _add_scheme(proxy) if proxy and not proxy_bypass(parts.netloc) else None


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
