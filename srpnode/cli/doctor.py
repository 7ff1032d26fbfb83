"""`srpnode doctor`: is the node reachable, how do others see it, is the system in its way?"""

import argparse
import asyncio
import contextlib
import itertools
import os
import secrets
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from rich.console import Group, RenderableType
from rich.segment import Segment, Segments
from rich.table import Column, Table
from rich.text import Text

from srpnode import parse
from srpnode.cli import key_check, remedies, trials
from srpnode.cli.formatting import show
from srpnode.config import installation, issuers
from srpnode.config import load as configuration
from srpnode.config.schema import Application, Config, Listen
from srpnode.daemon.commands import control
from srpnode.daemon.health import assessment, backup, conditions, conntrack, preflight
from srpnode.daemon.health.conditions import CRITICAL
from srpnode.daemon.status import IdentityStatus, Status
from srpnode.errors import OperatorError
from srpnode.parse import format_endpoint
from srpnode.peer.errors import NetworkError, UnreachableError
from srpnode.peer.transport import netcheck, probe
from srpnode.peer.transport.service import Service
from srpnode.process import interfaces, machine
from srpnode.process.units import amount, duration

FINE, WARNING, BAD = "fine", "warning", "bad"
SKIPPED = "skipped"  # only for people: scripts know three states, so JSON has it as FINE
KNOCKS = 3  # unasked datagrams that another peer sends to test a port
FIREWALLS = "the provider's firewall, port forwarding"
PING_TIMEOUT_S = 2.0
KNOCK_TIMEOUT_S = 0.5
URL_TIMEOUT_S = 4.0
CHECK_COLUMNS = 24
SKEW_MS = 2000  # the Socket runtime drops queries that seem older
FREE_DISK_BYTES = 16 << 20
CONNTRACK_SHARE = 0.8
CONNTRACK_ENTRIES = 65_536  # the kernel's default above 1 GB of memory; about 20 MB when full
FLOWS_PER_CLIENT = 4.5  # its main and probe sockets talk to two identities
LOSS_SHARE = 0.001  # counters run from the start, so a single burst must not warn for ever
REFUSAL_KEEP_ALIVES = 2  # a refusal that goes on hits the response to each client's next ping
SYSCTLS = {"net.core.rmem_max": 16_777_216, "net.core.wmem_max": 4_194_304}  # 60-srpnode.conf

SYSCTL_REMEDY = "sysctl --system, then restart; if the count still grows, the machine is too slow"
OUTPUT_REMEDY = "allow outgoing UDP in the firewall of this machine: nft list ruleset"
URL_WORKS = "lists its nodes, and its WebSocket works"
NO_HISTORY = ("history_down", "history_missing")
PROXY_REMEDY = "compare the reverse proxy with the snippets in /usr/share/doc/srpnode-web/examples"

Endpoint = tuple[str, int]


class Finding(NamedTuple):
    """What one check found. `remedy` is a command or an edit. With FINE, it makes a note.

    Any further lines of a remedy are commands to paste.
    """

    check: str
    state: str
    text: str
    remedy: str = ""


class Port(NamedTuple):
    """A port that must be open to everybody."""

    check: str
    number: int
    count_knocks: Callable[[], int]
    remedy: str


def doctor(options: argparse.Namespace) -> int:
    """Shows all findings. Status 1: something is bad."""
    findings = [finding._asdict() for finding in _examine(options.config, options.via or [])]
    show(options, [_for_scripts(finding) for finding in findings], text(findings))
    return int(any(finding["state"] == BAD for finding in findings))


def _for_scripts(finding: dict[str, str]) -> dict[str, str]:
    return finding | {"state": FINE, "remedy": ""} if finding["state"] == SKIPPED else finding


def _examine(path: str | None, via: list[parse.Via]) -> Iterator[Finding]:
    """`via`: peers that test us from outside, by default the configured ones, and URLs."""
    missing = installation.explain_missing_file(path)
    try:
        loaded = configuration.load(path)
    except OperatorError as error:
        for problem in str(error).split("\n"):
            yield Finding("configuration", BAD, problem, "" if missing else "edit that line")
        return
    if missing and not os.path.exists(loaded.config.state_dir):  # no node uses the defaults
        yield Finding("configuration", BAD, missing)
        return
    config, problems = loaded.config, [*loaded.doubts, *preflight.find_problems(loaded)]
    if not problems and not missing:
        yield Finding("configuration", FINE, "valid")
    yield from (Finding("configuration", BAD, problem) for problem in problems)
    moved = key_check.find_warnings(loaded)
    warnings = (*loaded.warnings, *moved, *preflight.find_warnings(loaded))
    yield from (Finding("configuration", WARNING, warning) for warning in warnings)
    yield from _system(config)
    try:
        status = control.await_start(config)
    except OperatorError as error:
        yield Finding("node", BAD, str(error), "journalctl -u srpnode shows why it does not run")
        yield from _memory(config)
        return
    yield from _report(status, config)
    if not any(item["name"] == "memory_short" for item in status["conditions"]):
        yield from _memory(config)
    try:
        yield from _test_as_client(config, status, via)
    except OperatorError as error:
        yield Finding("tests", BAD, str(error))


def _memory(config: Config) -> Iterator[Finding]:
    """The node may not see its container's limit, or may have been killed at that limit."""
    for name, text, *_ in conditions.memory(config, machine.container_memory_bytes()):
        yield Finding(name, WARNING, text, conditions.MEMORY_REMEDY)


def _report(status: Status, config: Config) -> Iterator[Finding]:
    """What the node says of itself."""
    yield Finding("node", FINE, f"runs as process {status['pid']}")
    yield Finding("health", assessment.judge(status).state, assessment.summary(status))
    for item in status["conditions"]:
        state = BAD if item["severity"] == CRITICAL else WARNING
        yield Finding(item["name"], state, item["text"], item["remedy"])
    for note in status["notes"]:  # they are past, or anybody can cause them: no warnings
        yield Finding(note["name"], FINE, note["text"], note["remedy"])
    if status["blocks"]:
        yield Finding("blocks", FINE, f"{status['blocks']} active: see `srpnode blocks`")
    yield from _backups(status)
    for identity in status["identities"]:
        yield _receiving(identity)
        yield from _sending(identity, config.keep_alive)
        yield from _counters(identity)


def _backups(status: Status) -> Iterator[Finding]:
    """An operator may have other means, so a server without the timer is fine."""
    parts = [backup.summarize(status)]
    if status["backup"] and status["backup"]["timer"] == "off":
        parts.append(backup.TURN_ON)
    if any(parts) and not any(backup.conditions(status)):
        yield Finding("backup", FINE, "; ".join(filter(None, parts)))


def _test_as_client(config: Config, status: Status, via: list[parse.Via]) -> Iterator[Finding]:
    """Raises OperatorError."""
    services = [Service(url) for url in via if isinstance(url, str)]
    for service in services:
        finding = asyncio.run(_test_url(service))
        clone = asyncio.run(_find_clone(service, status)) if finding.state != BAD else None
        yield clone or finding
    if status["http"] and not services:
        yield from asyncio.run(_test_shown_urls(parse.url(status["http"]["url"]), status))
    yield from _test_tokens(config)
    # Reading an empty room may succeed although the stored history is gone.
    is_history_down = any(at["name"] in NO_HISTORY for at in status["conditions"])
    for finding in _test_history(config, status, services):
        if finding.state != FINE or not is_history_down:
            yield finding
    others = _choose_observers(status, via, services)
    if others:
        yield from asyncio.run(_outside(config, status, others))
    else:
        text = "not tested; name a node on another machine with --via"
        pings = " && ".join(_format_ping(config, identity) for identity in status["identities"])
        yield Finding("reachable", SKIPPED, text, f"or run this on another machine:\n{pings}")


def _format_ping(config: Config, identity: IdentityStatus) -> str:
    """Behind a NAT, the node may not know the address under which others reach it."""
    is_unknown = interfaces.is_private(identity["address"]) and not config.private_network
    host = "PUBLIC_ADDRESS" if is_unknown else identity["address"]
    return f"srpnode ping {format_endpoint(host, identity['port'])}"


def _choose_observers(
    status: Status, via: list[parse.Via], services: list[Service]
) -> list[Endpoint]:
    own_ids = {identity["peerId"] for identity in status["identities"]}
    listed = [at for service in services for at in service.entries if at.pinned not in own_ids]
    given = [at for at in via if not isinstance(at, str)] + [
        (at.hosts[0], at.port) for at in listed
    ]
    remotes = [at for at in status["federation"] if at["state"] != "self"]
    return given or [(at["address"], at["port"]) for at in remotes if "." in at["address"]]


async def _test_url(service: Service) -> Finding:
    await service.fetch()
    try:
        await netcheck.ping_through_websocket(service)
    except UnreachableError as error:
        return Finding("URL", BAD, str(error), PROXY_REMEDY)
    if warning := netcheck.explain_hidden_clients(service):
        return Finding("URL", WARNING, warning)
    return Finding("URL", FINE, f"{service.url} {URL_WORKS}")


async def _find_clone(service: Service, status: Status) -> Finding | None:
    """After a move, the name may still lead to the old server, which has the same keys.

    A listing starts with the entries of the server that sent it.
    """
    own_ids = {identity["peerId"] for identity in status["identities"]}
    if not (service.listing and status["http"] and service.entries[0].pinned in own_ids):
        return None
    own = Service(parse.url(status["http"]["url"]))
    await own.fetch()
    if not own.listing or own.listing.get("instance") == service.listing.get("instance"):
        return None
    text = f"{service.url} leads to another process that has this server's peer IDs"
    remedy = "after a move, disable the old server, and point the name to this one"
    return Finding("URL", WARNING, text, remedy)


async def _test_shown_urls(own: str, status: Status) -> list[Finding]:
    """Tests the HTTP service at `own`, then each other URL that `srpnode status` shows.

    A failure is only a warning: access rules may exclude this machine, and some servers cannot
    reach their own public address.
    """
    service = Service(own)
    finding = await _test_url(service)
    if finding.state == BAD:
        remedy = "journalctl -u srpnode"
        error = service.error or service.tunnel_error
        if error and error.code == "denied":
            remedy = "if [access] is meant to refuse this machine, test from another with --via URL"
        return [Finding("HTTP service", WARNING, finding.text, remedy)]
    public = [url for url in _shown_urls(status) if url != own]
    hint = "" if public else "; test the public URL with --via URL"
    findings = await asyncio.gather(*(_test_public_url(url, own, status) for url in public))
    return [Finding("HTTP service", FINE, f"{own} works{hint}"), *findings]


def _shown_urls(status: Status) -> list[str]:
    if not status["access"]:
        return []
    try:
        listen = str(status["processes"]["http"]["settings"]["http.listen"])
        advertised = status["identities"][0]["address"]
        urls = assessment.client_urls(listen, status["access"]["hosts"], advertised)
        return list(dict.fromkeys(map(parse.url, urls)))
    except (KeyError, ValueError):  # a node without http.listen
        return []


async def _test_public_url(url: str, own: str, status: Status) -> Finding:
    service = Service(url)
    try:
        async with asyncio.timeout(URL_TIMEOUT_S):
            finding = await _test_url(service)
    except TimeoutError:
        text = f"no response from {url} within {URL_TIMEOUT_S:g} s"
        return Finding("URL", WARNING, text, remedies.for_unreachable(url, own))
    if finding.state != BAD:  # a request from this machine may well seem to come from the proxy
        return await _find_clone(service, status) or Finding("URL", FINE, f"{url} {URL_WORKS}")
    if service.error and service.error.code in ("connection", "proxy", "certificate"):
        return Finding("URL", WARNING, finding.text, remedies.for_unreachable(url, own))
    return finding._replace(state=WARNING)


def _test_tokens(config: Config) -> Iterator[Finding]:
    for issuer in issuers.effective(config):
        check = f"tokens of {issuer.name}"
        try:
            result = trials.judge_token(config, issuer)
        except OperatorError as error:
            yield Finding(check, WARNING, f"not tested: {error}")
            continue
        if result == "token_invalid":
            text = "the node refuses a new token, because it runs with another secret"
            remedy = "restore the secret file; or reload, which invalidates the tokens in use"
            yield Finding(check, BAD, text, remedy)
        elif result == "admitted":
            yield Finding(check, FINE, "the node accepts a new token")
        else:
            yield Finding(check, WARNING, f"the node refuses a new token: {result}")


def _test_history(config: Config, status: Status, services: list[Service]) -> Iterator[Finding]:
    """Through each given URL, or else at the service itself under a name that it accepts."""
    applications = [each for each in config.application if each.history != "off"]
    hosts = {service.url: urlsplit(service.url).hostname or "" for service in services}
    if not services and status["http"]:
        host = parse.endpoint([*config.history.hosts, "localhost"][0])[0]
        hosts[parse.url(status["http"]["url"])] = host.lower()
    if applications and not hosts:
        remedy = "see `srpnode status` and journalctl -u srpnode"
        yield Finding("history", BAD, "nothing is stored without the HTTP service", remedy)
    for (url, host), application in itertools.product(hosts.items(), applications):
        yield _test_application(config, application, url, host, is_own=not services)


def _test_application(
    config: Config, application: Application, url: str, host: str, is_own: bool
) -> Finding:
    check = f"history of {application.name}"
    try:
        token = trials.token_for(config, application)
    except OperatorError as error:
        return Finding(check, WARNING, f"not tested: {error}")
    try:
        asyncio.run(trials.read_history(url, host, application, token))
    except UnreachableError as error:
        if is_own:  # access rules may exclude this machine
            return Finding(check, WARNING, f"not tested: {error}")
        return Finding(check, BAD, str(error), PROXY_REMEDY)
    except (NetworkError, OSError) as error:
        remedy = "see `srpnode status`"
        if "history.hosts" in str(error):
            remedy = (
                f"test the URL that clients use; if it is this one, add {host} to history.hosts"
            )
        return Finding(check, BAD, f"{url}: {error}", remedy)
    if is_own:
        return Finding(check, FINE, "the HTTP service can read it")
    return Finding(check, FINE, f"can be read at {url}")


def _judge(check: str, text: str, harm: str, remedy: str, state: str = WARNING) -> Finding:
    """A finding in `state` if there is harm, else a fine one."""
    return Finding(check, state, f"{text}: {harm}", remedy) if harm else Finding(check, FINE, text)


def _system(config: Config) -> Iterator[Finding]:
    for name, wanted in SYSCTLS.items():  # actual losses are the finding of _receiving()
        value = _read_sysctl(name)
        text = f"{name} is {value or 'not visible here'}"
        if value is not None and value < wanted:
            text += f"; {wanted} would absorb larger bursts"
        yield Finding("kernel settings", FINE, text)
    count = _read_sysctl("net.netfilter.nf_conntrack_count")
    most = _read_sysctl(conntrack.SETTING)
    if count is not None and most:
        yield judge_conntrack(count, most, config.limits.peers)
    try:
        free = shutil.disk_usage(config.state_dir).free
    except OSError as error:
        text = f"{config.state_dir}: {error.strerror}"
        yield Finding("state directory", BAD, text, "start the node once, as its user")
    else:
        harm = "" if free >= FREE_DISK_BYTES else "too little for its files"
        text = f"{amount(free, 'B')} free in {config.state_dir}"
        yield _judge("state directory", text, harm, "make room on the disk")


def judge_conntrack(count: int, most: int, peers: int) -> Finding:
    """Judges a table with `count` of `most` entries in use. It stays empty without a firewall."""
    check = "connection tracking"
    text = f"{count} of {most} entries are in use"
    effect = "the kernel then drops new flows, also those of SSH"
    remedy = remedies.for_conntrack(max(CONNTRACK_ENTRIES, 2 * most))
    if count > CONNTRACK_SHARE * most:
        return Finding(check, BAD, f"{text}: the table is about to fill, and {effect}", remedy)
    if count and most < min(CONNTRACK_ENTRIES, FLOWS_PER_CLIENT * peers):
        harm = f"about {round(most / FLOWS_PER_CLIENT, -2):.0f} clients fill the table"
        return Finding(check, WARNING, f"{text}: {harm}, and {effect}", remedy)
    return Finding(check, FINE, text)


def _read_sysctl(name: str) -> int | None:
    try:
        return int(Path("/proc/sys", name.replace(".", "/")).read_text())
    except (OSError, ValueError):
        return None


def _receiving(identity: IdentityStatus) -> Finding:
    dropped = identity["udp"]["in_kernel_drops"]
    lost = dropped if identity["overruns"] is None else identity["overruns"]
    # With the filter on, the losses are garbage. The journal still reports a full buffer.
    is_lossy = lost > LOSS_SHARE * identity["udp"]["in_datagrams"] and identity["filter"] != "on"
    harm = "they were lost before the node could read them" if is_lossy else ""
    text = f"{dropped} datagrams"
    if lost < dropped:
        text += f", {lost} of them at a full receive buffer"
    return _judge(f"{identity['name']}: kernel drops", text, harm, SYSCTL_REMEDY)


def _sending(identity: IdentityStatus, keep_alive_s: float) -> Iterator[Finding]:
    """A firewall may refuse datagrams while it reloads, so only a recent refusal is bad."""
    check = f"{identity['name']}: sending"
    udp = identity["udp"]
    forbidden = udp["out_drop_forbidden"]
    failed = sum(count for key, count in udp.items() if key.startswith("out_drop_"))
    text = f"{failed} datagrams could not be sent, {forbidden} of them were forbidden"
    if (age_s := identity["forbidden_age_s"]) is not None:
        text += f", the last one {duration(age_s)} ago"
    has_ended = age_s is not None and age_s > REFUSAL_KEEP_ALIVES * keep_alive_s
    if forbidden and not has_ended:
        yield Finding(check, BAD, text, OUTPUT_REMEDY)
    elif failed - forbidden > LOSS_SHARE * udp["out_datagrams"]:
        yield Finding(check, WARNING, text, "srpnode status --json: udp")
    elif forbidden:
        yield Finding(check, FINE, text, f"if clients cannot connect, {OUTPUT_REMEDY}")


def _counters(identity: IdentityStatus) -> Iterator[Finding]:
    """The limits that an identity has reached, and the kernel features that it lacks."""
    name, counters = identity["name"], identity["counters"]
    limits = [key for key in counters if key.startswith("drop_rate_") or key == "drop_bandwidth"]
    if limited := sum(counters[key] for key in limits):  # a recent one is a condition
        yield Finding(f"{name}: limits", FINE, f"{limited} packets were above a limit")
    refused = [key for key, on in identity["features"].items() if not on]
    if refused:
        yield Finding(f"{name}: kernel", FINE, f"works without {', '.join(refused)}")


async def _outside(config: Config, status: Status, others: list[Endpoint]) -> list[Finding]:
    """How other peers see and reach the node."""
    findings: list[Finding] = []
    own_ids = {identity["peerId"] for identity in status["identities"]}
    skews_ms: dict[str, int] = {}
    observer = None
    for identity, listen in zip(status["identities"], config.listen, strict=False):
        name = identity["name"]
        results = await asyncio.gather(*(_ping(name, at, listen.address) for at in others))
        silent = [result for result in results if isinstance(result, Finding)]
        pongs = [r for r in results if isinstance(r, probe.Pong) and r.peer_id not in own_ids]
        skews_ms |= {pong.address: pong.skew_ms for pong in pongs if pong.skew_ms is not None}
        findings += silent
        if pongs:
            observer = pongs[0].address, pongs[0].port, listen.address
            seen = (pong.seen_as for pong in pongs if pong.seen_as and ":" not in pong.address)
            if views := sorted({endpoint.rpartition(":")[0] for endpoint in seen}):  # NAT is IPv4
                findings.append(await _compare_address(identity, listen, views))
            ports = f"{identity['port']} and {identity['probePort']}"
            remedy = f"open UDP ports {ports}: `ufw allow srpnode`, {FIREWALLS}"
            count = partial(_unasked_pongs, config, name)
            main = Port(f"{name}: reachable", identity["port"], count, remedy)
            findings.append(await _knock(main, observer))
        elif silent:
            remedy = "allow outgoing UDP and its responses: nft list ruleset"
            findings.append(Finding(f"{name}: reachable", BAD, "no other node responded", remedy))
    if status["web"] and observer:
        number = status["web"]["entry"]["port"]
        remedy = f"open UDP port {number}: `ufw allow srpnode-web`, {FIREWALLS}"
        gateway = Port("browsers: reachable", number, partial(_knocks_at_gateway, config), remedy)
        findings.append(await _knock(gateway, observer))
    findings += [_compare_clock(*each) for each in skews_ms.items()]
    remedy = "name a node on another machine with --via HOST, or add a [[peer]]"
    return findings or [Finding("reachable", WARNING, "unknown: a node cannot test itself", remedy)]


async def _ping(name: str, other: Endpoint, local: str) -> probe.Pong | Finding:
    try:
        async with probe.opened(*other, local) as peer:
            return await peer.ping(PING_TIMEOUT_S)
    except UnreachableError as error:
        remedy = "check its address and our firewall"
        return Finding(f"{name}: {format_endpoint(*other)}", WARNING, str(error), remedy)


def _compare_clock(host: str, skew_ms: int) -> Finding:
    text = f"{abs(skew_ms) / 1000:.1f} s {'behind' if skew_ms > 0 else 'ahead of'} {host}"
    harm = "Socket peers drop queries, and at 30 s may fail to meet"
    remedy = "timedatectl set-ntp true, on the machine whose clock is wrong"
    return _judge("clock", text, harm if abs(skew_ms) >= SKEW_MS else "", remedy)


async def _compare_address(identity: IdentityStatus, listen: Listen, views: list[str]) -> Finding:
    check, advertised, seen = f"{identity['name']}: address", identity["address"], views[0]
    if len(views) > 1:
        text = f"peers see different addresses of this machine: {', '.join(views)}"
        remedy = "there are several uplinks or NAT addresses: set listen.address to one"
        return Finding(check, BAD, text, remedy)
    if seen == advertised:
        return Finding(check, FINE, f"{advertised}, as others see it")
    is_public = not interfaces.is_private(advertised)
    if seen.startswith("127.") or (is_public and interfaces.is_private(seen)):
        return Finding(check, FINE, f"{advertised}; the other nodes are on our own network")
    if is_public and await _responds_at_advertised(identity, listen):  # such as a floating address
        return Finding(check, FINE, f"{advertised} leads here; the machine sends from {seen}")
    text = f"advertised as {advertised}, but others see {seen}"
    host, colon, port = listen.advertise.partition(":")
    remedy = f'set advertise = "{seen}{colon}{port}", then systemctl reload srpnode'
    if host not in ("auto", advertised):
        remedy = f"point {host} to {seen} in DNS"
    return Finding(check, BAD, text, f"if clients cannot connect, {remedy}")


async def _responds_at_advertised(identity: IdentityStatus, listen: Listen) -> bool:
    pong = await _ping(identity["name"], (identity["address"], identity["port"]), listen.address)
    return isinstance(pong, probe.Pong) and pong.peer_id == identity["peerId"]


async def _knock(port: Port, way: tuple[str, int, str]) -> Finding:
    """Asks another peer to send pongs to our port, from a socket that we have never sent to.

    The node drops these pongs, and counts them.

    way    host and port of that peer, and our address to ask from
    """
    before = port.count_knocks()
    async with probe.opened(*way) as peer:
        for _ in range(KNOCKS):
            keys: dict[str, Any] = {
                "probeExternalPort": port.number,
                "reflectionId": secrets.token_hex(6),
            }
            with contextlib.suppress(UnreachableError):
                await peer.ping(PING_TIMEOUT_S, isReflection=True, **keys)
            await asyncio.sleep(KNOCK_TIMEOUT_S)
    is_open = port.count_knocks() > before
    verb = "received" if is_open else "did not receive"
    text = f"UDP port {port.number} {verb} unsolicited datagrams from {way[0]}"
    return (
        Finding(port.check, FINE, text) if is_open else Finding(port.check, BAD, text, port.remedy)
    )


def _unasked_pongs(config: Config, name: str) -> int:
    identities = control.ask_status(config)["identities"]
    return sum(
        identity["counters"]["drop_pong_unasked"]
        for identity in identities
        if identity["name"] == name
    )


def _knocks_at_gateway(config: Config) -> int:
    """The counter of the gateway, which the node reads from a file."""
    web = control.ask_status(config)["web"]
    return web["counters"].get("knocks", 0) if web else 0


def text(findings: list[dict[str, str]]) -> Group:
    """The findings for people. Commands stand outside the table, which would break their lines."""
    width = min(max(len(finding["check"]) for finding in findings), CHECK_COLUMNS)
    state_width = max(len(finding["state"]) for finding in findings)
    parts: list[RenderableType] = []
    for finding in findings:
        advice, *commands = finding["remedy"].split("\n")
        remedy = f"\n→ {advice}" if advice else ""
        label = "note" if finding["state"] == FINE and advice else finding["state"]
        state = Text(label.ljust(state_width), label)
        check = Text(finding["check"].ljust(width), "bold")
        columns = Column(overflow="fold", max_width=CHECK_COLUMNS), Column(overflow="fold")
        row = Table.grid("", *columns, padding=(0, 2))
        row.add_row(state, check, Text(finding["text"] + remedy))
        parts += [row, Segments(Segment(f"    {command}\n") for command in commands)]
    return Group(*parts)
