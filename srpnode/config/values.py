"""Converts the value of one key to its canonical form: units, IDs, addresses and paths."""

import contextlib
import re
import socket
from collections.abc import Callable
from ipaddress import IPv4Address, IPv4Network, IPv6Address
from typing import Any

from srpnode import parse
from srpnode.config.keys import Entry, Key
from srpnode.parse import InputError

SOCKET_PATH_MAX = 107  # bytes, sockaddr_un
HTTP_PORT = 3516
METRICS_PORT = 9511
NATS_PORT = 4222
RETENTION_S_MAX = 100 * 366 * 86_400
CACHE_RETENTION_S_MAX = 31 * 86_400
ID_PATTERN = "[0-9a-f]{64}|[0-9a-f]{16}"  # `top` and `peers` print 16 digits
KINDS = {
    int: "an integer",
    float: "a number",
    str: "a string",
    bool: "true or false",
    list: "a list of strings",
}
BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}

# The unit of a key, or else its name, selects the parser. The first match wins.
QUANTITIES: tuple[tuple[str, Callable[[Any], float]], ...] = (
    ("bytes.per.s(econd)?$", parse.bandwidth),
    ("bytes", parse.size),
    ("_per_second$", lambda value: parse.rate(value, 1)),
    ("_per_minute$", lambda value: parse.rate(value, 60)),
    ("^seconds$|(?<!_per)_s$", parse.seconds),
    ("_ms$", parse.milliseconds),
    ("_percent$", lambda value: parse.count(str(value).removesuffix("%"))),
)


def convert(entry: Entry, known: Key, value: Any) -> Any:
    """The canonical value of a key. Raises ValueError with the reason."""
    if entry.kind in (int, float):
        return _quantity(entry, known, value)
    if entry.kind is bool and str(value).lower() in BOOLEANS:
        return BOOLEANS[str(value).lower()]
    if entry.kind is list:
        items = value if isinstance(value, list) else [value]
        for item in items:
            if not isinstance(item, str):
                raise InputError(KINDS[list], item)
        return [_string(known, item) for item in items]
    if isinstance(value, bool) and "off" in known.choices:
        value = "on" if value else "off"
    if known.form.endswith("retention") and not isinstance(value, str):
        raise InputError('a duration in quotes such as "7d", or "off"', value)
    if entry.kind is not str or not isinstance(value, str):
        raise InputError(KINDS[entry.kind], value)
    return _string(known, value)


def number(value: float) -> str:
    """A number for people, with _ between the thousands of a large one."""
    return f"{value:_}" if value >= 100_000 else str(value)


def _quantity(entry: Entry, known: Key, value: Any) -> float:
    if known.zero == "off" and value in ("off", False):
        return 0
    if isinstance(value, bool) or not isinstance(value, int | float | str):
        raise InputError(KINDS[entry.kind], value)
    parsers = (read for unit, read in QUANTITIES if re.search(unit, known.unit or entry.name))
    result = next(parsers, parse.count if entry.kind is int else _fraction)(value)
    if result == entry.default == 0 and not known.derived:  # it may stand for an automatic value
        return 0
    if known.low is not None and known.high is not None and not known.low <= result <= known.high:
        span = f"from {number(known.low)} to {number(known.high)} {known.unit}"
        raise InputError(span.strip(), value)
    if entry.kind is int and result % 1:
        raise InputError(f"a whole number of {known.unit or 'its unit'}", value)
    return int(result) if entry.kind is int else result


def _fraction(value: float | str) -> float:
    if not isinstance(value, str):
        return value
    with contextlib.suppress(ValueError):
        return float(value[:-1]) / 100 if value.endswith("%") else float(value)
    raise InputError(KINDS[float], value)


def _string(known: Key, text: str) -> str:
    if known.choices:
        if text.strip().lower() not in known.choices:
            raise InputError(f"one of {', '.join(known.choices)}", text)
        return text.strip().lower()
    if not known.form:
        return text
    read, expected = FORMS[known.form]
    try:
        result = read(text)
    except LookupError as error:
        raise ValueError(str(error)) from None
    except ValueError:
        result = None
    if result is None or {"\n", "\0"} & {*result}:
        raise InputError(expected, text)
    return result


def _matching(pattern: str, text: str) -> str | None:
    return text if re.fullmatch(pattern, text) else None


def own_address(text: str, family: int = socket.AF_INET) -> str:
    """One address of this machine. Raises LookupError if a name does not stand for one."""
    host = parse.host(text)
    if re.fullmatch(r"[0-9.]+|.*:.*", host):
        return str(IPv4Address(host) if family == socket.AF_INET else IPv6Address(host))
    try:
        found = sorted({str(row[4][0]) for row in socket.getaddrinfo(host, 0, family)})
    except OSError as error:
        raise LookupError(f"cannot resolve {host} ({error.strerror}); check the name") from None
    # Debian's /etc/hosts maps the machine's own name to 127.0.1.1.
    if len(found) > 1 or (found[0].startswith("127.") and "localhost" not in host):
        raise LookupError(f"{host} resolves to {', '.join(found)}; write the address instead")
    return found[0]


def _advertised(text: str, family: int = socket.AF_INET) -> str | None:
    """Keeps a host name, because the running node follows its address."""
    host = parse.host(text)
    is_fixed = re.fullmatch(r"[0-9.]+|.*:.*|auto|localhost", host.lower())
    return _specific(text, family) if is_fixed else host


def _specific(text: str, family: int) -> str | None:
    if text.strip().lower() == "auto":
        return "auto"
    address = own_address(text, family)
    return None if address in ("0.0.0.0", "::") else address


def _advertised_endpoint(text: str) -> str | None:
    host, port = parse.endpoint(text)
    address = _advertised(host)
    return f"{address}:{port}" if address and port else address


def _bound6(text: str) -> str:
    return (_specific(text, socket.AF_INET6) or "::") if text else ""


def _listener(text: str, usual_port: int = METRICS_PORT) -> str:
    if not text:
        return ""
    host, port = parse.endpoint(re.sub(r"^\*?(?=:\d+$)", "0.0.0.0", text))
    return parse.format_endpoint(host if ":" in host else own_address(host), port or usual_port)


def _remote(text: str) -> str:
    host, port = parse.endpoint(text)
    return parse.format_endpoint(host, port) if port else host


def _retention(text: str) -> str | None:
    if text.strip().lower() in ("off", "forever"):
        return text.strip().lower()
    text = re.sub(r"(?<=[\d ])M(?![A-Za-z])", "mo", text)  # months, as in systemd: the safe reading
    return text.strip() if 1 <= parse.seconds(text) <= RETENTION_S_MAX else None


def _cache_retention(text: str) -> str | None:
    found = _retention(text)
    if found is None or found == "off":
        return found
    if found == "forever" or parse.seconds(found) > CACHE_RETENTION_S_MAX:
        raise LookupError("the cache retains packets for a month at most; use history for longer")
    return found


def _cluster_id(text: str) -> str:
    try:
        return text and parse.hex_id(text)
    except InputError as error:
        remedy = (
            "`srpnode peers` shows only 16 digits, so print the whole ID in the application, with "
            "Buffer.from(peer.clusterId).toString('hex').padEnd(64, '0'); "
            "if the ID is the hash of a text, give that text as cluster"
        )
        raise LookupError(f"{error}; {remedy}") from None


def _engine(text: str) -> str | None:
    if text.strip().lower() == "sqlite":
        return "sqlite"
    if "@" in text:  # the usual error would quote the password
        raise LookupError("put the user and password into history.credentials_file")
    servers = []
    for url in text.replace(",", " ").split():
        scheme, _, rest = url.lower().partition("://")
        if scheme not in ("nats", "tls"):
            return None
        host, port = parse.endpoint(rest.removesuffix("/"))
        servers.append(f"{scheme}://{parse.format_endpoint(host, port or NATS_PORT)}")
    return ",".join(servers) or None


# For each form: its parser, and what the string must be. A parser returns the canonical string; for
# an invalid one it returns None or raises ValueError.
FORMS: dict[str, tuple[Callable[[str], str | None], str]] = {
    "name": (
        lambda text: _matching("[A-Za-z0-9_-]{1,64}", text),
        "1 to 64 letters, digits, - or _",
    ),
    "retention": (_retention, "a duration such as 7d or 6mo, or forever, or off"),
    "cache_retention": (_cache_retention, "a duration such as 7d, or off"),
    "engine": (_engine, "sqlite, or a list of nats://HOST[:PORT] or tls://HOST[:PORT]"),
    "id": (parse.hex_id, "64 hexadecimal digits"),
    "short_id": (
        lambda text: _matching(ID_PATTERN, text.strip().lower()),
        "64 hexadecimal digits, or the first 16",
    ),
    "cluster_id": (_cluster_id, "64 hexadecimal digits"),
    "ipv4": (own_address, "an IPv4 address or a host name"),
    "advertise": (
        _advertised_endpoint,
        "auto or an IPv4 address or a host name, perhaps with :PORT",
    ),
    "address6": (_bound6, "auto, empty or an IPv6 address"),
    "advertise6": (lambda text: _advertised(text, socket.AF_INET6), "auto or an IPv6 address"),
    "remote": (_remote, "HOST, HOST:PORT or [IPv6]:PORT"),
    "prefix": (
        parse.prefix,
        "an IP address, or a prefix without host bits such as 198.51.100.0/24 or 2001:db8::/48",
    ),
    "loopback": (
        lambda text: _matching(r"127\..*/10", str(IPv4Network(text.strip()))),
        "a /10 prefix in 127.0.0.0/8, such as 127.64.0.0/10",
    ),
    "endpoint": (_listener, "ADDRESS:PORT or empty"),
    "http_endpoint": (lambda text: _listener(text, HTTP_PORT), "ADDRESS:PORT or empty"),
    "socket": (
        lambda text: text if 0 < len(text.encode()) <= SOCKET_PATH_MAX else None,
        f"a path of 1 to {SOCKET_PATH_MAX} bytes",
    ),
    "path": (lambda text: text or None, "a path"),
}
