"""Parses quantities, IDs and endpoints for configuration keys, flags and API options.

Every parser raises InputError, prefixed with the `name` of the option if there is one. Quantity
parsers return numbers unchanged; the caller checks the range. web/src/base/parse.js is the
JavaScript counterpart, and tests/config/inputs.json keeps the two in step.
"""

import contextlib
import ipaddress
import json
import re
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, overload

DEFAULT_PORTS = (3511, 3512)  # of a node's two identities
TEXT_MAX = 64  # characters of a quantity

Via = tuple[str, int] | str  # the endpoint of a bootstrap node, or the URL of its HTTP service

_MILLISECONDS = {
    unit: factor
    for units, factor in (
        ("ms msec millisecond milliseconds", 1),
        ("s sec secs second seconds", 1000),
        ("m min mins minute minutes", 60_000),
        ("h hr hrs hour hours", 3_600_000),
        ("d day days", 86_400_000),
        ("w week weeks", 604_800_000),
        ("mo month months", 2_629_800_000),  # a twelfth of a year
        ("y year years", 31_557_600_000),  # 365.25 days
    )
    for unit in units.split()
}
_PREFIXES: dict[str, int] = {"": 1} | {
    letter + suffix: base**power
    for power, letter in enumerate("kmgtp", 1)
    for suffix, base in (("", 1000), ("i", 1024))
}
_NUMBER = r"(?:[0-9]+(?:_[0-9]+)*(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]{1,2})?"
_TERM = rf"\+?({_NUMBER})\s*([A-Za-z]*)\s*"


class InputError(ValueError):
    """A value has the wrong form. `expected` describes the right one."""

    def __init__(self, expected: str, value: object, name: str = "") -> None:
        super().__init__(f"{name}{': ' if name else ''}must be {expected}, not {show(value)}")
        self.expected = expected


def show(value: object) -> str:
    """A value on one short line, for an error message. Hides passwords and the keys of tokens."""
    text = hide_password(repr(value) if isinstance(value, str) else str(value))
    text = re.sub(r"(:\d+:[\w/-]+\.)[0-9a-fA-F]{16,}", r"\1…", text)
    return text if len(text) <= 80 else text[:79] + "…"


def hide_password(text: str) -> str:
    """Replaces the user and password of a URL, or of USER:PASSWORD@HOST."""
    return re.sub(r"""^(['"]?\w+://|['"]?(?=[^@:]*:)).*@""", r"\1…@", text)


def file_text(data: bytes, errors: str = "strict") -> str:
    """Decodes UTF-8, or the UTF-16 that PowerShell writes. Raises UnicodeDecodeError."""
    is_utf16 = data.startswith((b"\xff\xfe", b"\xfe\xff"))
    return data.decode("utf-16" if is_utf16 else "utf-8-sig", errors)


def _terms(value: object) -> list[tuple[float, str]]:
    """Splits "1h 30min" into numbers and units. Empty if the value has another form."""
    if isinstance(value, int | float) and not isinstance(value, bool):
        return [(value, "")]
    if not isinstance(value, str) or len(value) > TEXT_MAX or re.sub(_TERM, "", value.strip()):
        return []
    return [
        (int(digits) if digits.isdigit() else float(digits), unit)
        for digits, unit in re.findall(_TERM, value)
    ]


def _duration(value: object, unit_ms: int, unit_name: str, name: str) -> float:
    terms = _terms(value)
    if len(terms) == 1 and not terms[0][1]:
        return terms[0][0]
    # "M" is a month to systemd and a minute to others.
    if not terms or any(unit == "M" or unit.lower() not in _MILLISECONDS for _, unit in terms):
        raise InputError(f'a number of {unit_name} or a duration like "30s" or "2h"', value, name)
    return round(sum(number * _MILLISECONDS[unit.lower()] for number, unit in terms), 3) / unit_ms


@overload
def seconds(value: float | str, name: str = "") -> float: ...
@overload
def seconds(value: None, name: str = "") -> None: ...
def seconds(value: float | str | None, name: str = "") -> float | None:
    """30, "30s", "500ms" or "1h 30min" in seconds. None, as in "no timeout", stays None."""
    if value is None or type(value) is float:  # each emit() comes this way
        return value
    return _duration(value, 1000, "seconds", name)


def milliseconds(value: float | str, name: str = "") -> float:
    """Like seconds(), in milliseconds."""
    return _duration(value, 1, "milliseconds", name)


def _scaled(value: object, suffix: str = "") -> float | None:
    """A number with an SI or binary prefix and a unit that matches `suffix`, else None."""
    terms = _terms(value)
    unit = len(terms) == 1 and re.fullmatch(f"([kmgtp]i?|)(?:{suffix})", terms[0][1].lower())
    return round(terms[0][0] * _PREFIXES[unit[1]], 3) if unit else None


def count(value: object, name: str = "") -> int:
    """10000, 1e4, "10_000" or "10k" as an integer."""
    number = _scaled(value)
    # "5m" is more likely a misplaced duration than five million.
    if number is None or number % 1 or str(value).rstrip().endswith("m"):
        raise InputError("an integer", value, name)
    return int(number)


def size(value: object, name: str = "") -> int:
    """16e6, "16MB" or "1.5 GiB" in bytes. "16Mb" could mean bits, so it is refused."""
    number = _scaled(value, "b|bytes?|")
    text = str(value).strip()
    if number is None or re.search("[KMGTP]b$", text) or (number % 1 and not number > 1024):
        raise InputError('a number of bytes or a size like "16MB" or "1GiB"', value, name)
    if number == float("inf"):
        raise InputError("a finite size", value, name)
    return round(number)


def bandwidth(value: object, name: str = "") -> int:
    """2e6, "2MB", "2 MB/s", "16Mbit/s" or "16Mbps" in bytes per second."""
    amount = value
    if isinstance(value, str):
        amount = re.sub(r"(?<=[A-Z])b/s$|bps$", "bit", value.strip())
        amount = re.sub(r"/s(ec(ond)?)?$|(?<=B)ps$", "", amount)
    if bits := _scaled(amount, "bits?"):
        return max(1, round(bits / 8))
    try:
        return size(amount)
    except InputError:
        expected = 'a number of bytes per second or a rate like "2MB/s" or "100Mbit/s"'
        raise InputError(expected, value, name) from None


def rate(value: object, period_s: int, name: str = "") -> int:
    """600, "600/min" or "10/s" as a whole number of events per `period_s`."""
    if not isinstance(value, str) or "/" not in value:
        return count(value, name)
    events, _, unit = value.partition("/")
    with contextlib.suppress(InputError, KeyError):
        whole, rest = divmod(count(events) * period_s * 1000, _MILLISECONDS[unit.strip().lower()])
        if not rest:
            return whole
    raise InputError(f'an integer per {period_s} s or a rate like "10/s"', value, name)


def hex_id(value: object, name: str = "") -> str:
    """A peer or cluster ID in lower case."""
    if not isinstance(value, str) or not re.fullmatch("[0-9A-Fa-f]{64}", value.strip()):
        raise InputError("64 hexadecimal digits", value, name)
    return value.strip().lower()


def short_id(value: object) -> str:
    """An ID or its first digits, as `status` and `peers` show them, in lower case."""
    if not isinstance(value, str) or not re.fullmatch("[0-9A-Fa-f]{16,64}", value.strip()):
        raise InputError("64 hexadecimal digits, or at least the first 16", value)
    return value.strip().lower()


def host(value: object, name: str = "") -> str:
    """An IP address in canonical form, or a host name in lower case. Does not query DNS."""
    text = str(value).strip().lower()
    with contextlib.suppress(ValueError):
        return str(ipaddress.ip_address(re.sub(r"^\[(.*)\]$", r"\1", text)))
    is_name = len(text) <= 254 and re.fullmatch(r"([\w-]{1,63}\.)*[\w-]{1,63}\.?", text)
    # The resolver would read the typo 198.51.100 as 198.51.0.100.
    is_typo = re.fullmatch(r"[0-9.]+", text) and text not in ("0", "127.1")
    if not isinstance(value, str) or not is_name or is_typo:
        raise InputError("a host name or an IP address", value, name)
    return text


def ascii_host(text: str) -> str:
    """One spelling of a host, to compare it: lower case, Punycode, and no final dot.

    Python's `idna` codec would turn ß into ss, which browsers and the DNS keep apart.
    """
    with contextlib.suppress(ValueError):
        return str(ipaddress.ip_address(text))
    labels = unicodedata.normalize("NFKC", text).lower().removesuffix(".").split(".")
    return ".".join(
        at if at.isascii() else f"xn--{at.encode('punycode').decode()}" for at in labels
    )


def prefix(value: str, name: str = "") -> str:
    """An IP address or prefix in canonical CIDR form. An IPv4-mapped one becomes IPv4."""
    try:
        network = ipaddress.ip_network(value.strip().strip("[]"))
    except ValueError:
        raise InputError("an IP address or a prefix without host bits", value, name) from None
    if mapped := getattr(network.network_address, "ipv4_mapped", None):
        return f"{mapped}/{network.prefixlen - 96}"
    return str(network)


def port(value: object, name: str = "") -> int:
    """A port number from 1 to 65535."""
    with contextlib.suppress(InputError):
        if not str(value)[-1:].isalpha() and 1 <= count(value) <= 65535:
            return count(value)
    raise InputError("a port from 1 to 65535", value, name)


def endpoint(value: str, name: str = "") -> tuple[str, int | None]:
    """Host and port of HOST, HOST:PORT, IPv6 or [IPv6]:PORT. The port is None if there is none."""
    parts = re.fullmatch(r"(\[.*\]|[^:]*):([^:]*)", value.strip())
    try:
        return (host(parts[1]), port(parts[2])) if parts else (host(value), None)
    except InputError:
        raise InputError("HOST, HOST:PORT or [IPv6]:PORT", value, name) from None


def format_endpoint(address: str, number: int) -> str:
    """HOST:PORT, or [IPv6]:PORT."""
    return f"[{address}]:{number}" if ":" in address else f"{address}:{number}"


def is_url(value: str) -> bool:
    """Whether a text is meant as a URL."""
    return "://" in value


def url(value: str, name: str = "") -> str:
    """The URL of a node's HTTP service, without a default port, /srp/ or a trailing slash."""
    pattern = r"(?i:(https?))://([^/]+)((?:/[\w.~%-]+)*?)(?:/srp(?:/peers)?)?/?"
    with contextlib.suppress(InputError):
        if parts := re.fullmatch(pattern, value.strip(), re.ASCII):
            scheme, (address, number) = parts[1].lower(), endpoint(parts[2])
            default = 443 if scheme == "https" else 80
            authority = format_endpoint(address, number or default).removesuffix(f":{default}")
            return f"{scheme}://{authority}{parts[3]}"
    raise InputError("a URL like https://HOST[:PORT], without user or query", value, name)


def urls(value: object, name: str = "peers") -> list[str]:
    """The URLs in a value that bootstrap() takes."""
    return list(dict.fromkeys(each for each in _entries(value, name) if isinstance(each, str)))


def via(value: str, name: str = "") -> list[Via]:
    """The URLs and endpoints in a text that bootstrap() takes."""
    return [*urls(value, name), *((at["address"], at["port"]) for at in bootstrap(value, name))]


def bootstrap(value: object, name: str = "peers") -> list[dict[str, Any]]:
    """Bootstrap entries with "address" (a name or an IP address), "port" and perhaps "peerId".

    Takes endpoints separated by commas or spaces, the output of `srpnode info`, one of its entries,
    a (host, port) tuple, or a list of these. A host without a port stands for both default ports,
    or for the first if it has a peerId. Other keys of an entry are kept; duplicates are dropped.
    URLs are left to urls().
    """
    entries = [each for each in _entries(value, name) if not isinstance(each, str)]
    return list({(at["address"], at["port"], at.get("peerId")): at for at in entries}.values())


def _entries(value: object, name: str) -> Sequence[dict[str, Any] | str]:
    match value:
        case str() if re.match(r'\s*(\{|\[\s*["{\]])', value):
            try:
                pasted = json.loads(f"[{value.strip().rstrip(',')}]")
            except (ValueError, RecursionError):
                raise InputError("the complete output of `srpnode info`", value, name) from None
            return _entries(pasted, name)
        case str() if "@" in value:  # refused whole, because a password may have commas
            return [url(value, name)]
        case str():
            words = value.replace(",", " ").split()
            hosts = [{"address": word} for word in words if not is_url(word)]
            return [*(url(word, name) for word in words if is_url(word)), *_entries(hosts, name)]
        case (str() as address, int() as number):
            return _entries({"address": address, "port": number}, name)
        case {"address": address, **entry} if address is not None:
            return _expand(str(address), entry, name)
        case Iterable() if not isinstance(value, bytes | Mapping):
            return [entry for item in value for entry in _entries(item, name)]
    raise InputError("HOST[:PORT] or an entry of `srpnode info`", value, name)


def _expand(address: str, entry: dict[Any, Any], name: str) -> list[dict[str, Any]]:
    entry["address"], number = endpoint(address, name)
    if (peer_id := entry.pop("peerId", entry.pop("peer_id", None))) is not None:
        entry["peerId"] = hex_id(peer_id, f"{name}: peerId")
    if entry.get("port") is not None:
        if number not in (None, port(entry["port"], name)):
            raise InputError("an address without a port when `port` is given", address, name)
        number = port(entry["port"], name)
    ports = [number] if number else DEFAULT_PORTS[: 1 if peer_id else 2]
    return [{**entry, "port": each} for each in ports]
