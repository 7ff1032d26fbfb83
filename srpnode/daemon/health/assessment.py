"""Sums up a status for people: `srpnode status`, `doctor`, `systemctl status` and the journal."""

import ipaddress
from typing import Literal, NamedTuple

from srpnode import parse
from srpnode.daemon.health.conditions import CRITICAL
from srpnode.daemon.status import Status
from srpnode.process.follower import TITLES
from srpnode.process.service import history_of
from srpnode.process.units import count

DEFAULT_HOSTS = (
    "history accepts only this machine's own names and addresses; if clients use another, as "
    'behind a proxy, add under [history]: hosts = ["node.example.org"]'
)


class Assessment(NamedTuple):
    """Whether the server is well."""

    state: Literal["fine", "warning", "bad"]
    text: str


def judge(status: Status) -> Assessment:
    """The assessment that follows from the conditions."""
    found = status["conditions"]
    processes = status["processes"]
    if critical := sum(item["severity"] == CRITICAL for item in found):
        return Assessment("bad", f"failing: {count(critical, 'critical condition')}")
    if starting := [TITLES[at] for at, part in processes.items() if part["state"] == "starting"]:
        return Assessment("warning", f"starting {' and '.join(starting)}")
    if found:
        return Assessment("warning", f"serving, with {count(len(found), 'warning')}")
    return Assessment("fine", "healthy")


def clients(status: Status) -> str:
    """A client knows every identity, so their numbers are not added."""
    gauges = [identity["gauges"] for identity in status["identities"]]
    text = count(max(at.get("peers", 0) - at.get("indexed", 0) for at in gauges), "peer")
    if web := status["web"]:
        text += f", {count(web['sessions'], 'gateway session')}"
    return text + history_clients(status)


def history_clients(status: Status) -> str:
    """The end of a line about clients. One that uses only events counts nowhere else."""
    history = history_of(status["http"])
    connections = history["connections"] if history else 0
    return f", {count(connections, 'history client')}" if connections else ""


def summary(status: Status) -> str:
    """The assessment, the names of its conditions, and the clients, on one line."""
    names = ", ".join(dict.fromkeys(item["name"] for item in status["conditions"]))
    causes = f" ({names})" if names else ""
    return f"{judge(status).text}{causes}; {clients(status)}"


def client_url(listen: str, hosts: list[str], advertised: str) -> str:
    """client_urls() for people."""
    urls = client_urls(listen, hosts, advertised)
    if not hosts and _is_loopback(parse.endpoint(listen)[0]):
        return f"{urls[0]}, or that of your reverse proxy"
    if urls[-1].startswith("https:"):
        urls.append(f"through a reverse proxy to {listen}")
    return ", ".join(urls)


def client_urls(listen: str, hosts: list[str], advertised: str) -> list[str]:
    """The URLs that clients can use, given http.listen and history.hosts.

    History refuses every name that is not in a list of hosts.
    """
    address, port = parse.endpoint(listen)
    is_wildcard = address in ("0.0.0.0", "::")
    own = f"http://{parse.format_endpoint(advertised if is_wildcard else address, port or 0)}"
    if not hosts:
        return [own]
    local = {address, advertised, "127.0.0.1"} if is_wildcard else {address}
    if any(map(_is_loopback, local)):
        local.add("localhost")
    direct = []
    proxied = []
    for host in hosts:
        if (name := parse.endpoint(host)[0]) in local:
            direct.append(f"http://{parse.format_endpoint(name, port or 0)}")
        else:
            proxied.append(f"https://{_bracket(host)}")
    return direct + proxied


def _bracket(host: str) -> str:
    return f"[{host}]" if host.count(":") > 1 and "[" not in host else host


def _is_loopback(address: str) -> bool:
    return ipaddress.ip_address(address).is_loopback
