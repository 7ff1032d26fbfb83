"""Writes the manual's tables of metrics and counters from their definitions."""

import re
from collections.abc import Iterable
from pathlib import Path

from srpnode.compat import OLD_COUNTERS, RETIRED_COUNTERS
from srpnode.daemon.compat import OLD_METRICS, OLD_UDP
from srpnode.daemon.metrics import METRICS
from srpnode.service.counts import COUNTERS

ROOT = Path(__file__).parents[1]
ENTRY = re.compile(r'X\((?:\w+, )?"?(\w+)"?\)[ \\\n]+/\* (.*?) \*/')


def table(heads: str, rows: Iterable[tuple[str, ...]]) -> str:
    lines = [heads, re.sub(r"[^|]+", "---", heads)]
    lines += [" | ".join((f"`{name}`", *rest)) for name, *rest in rows]
    return "\n".join(f"| {line} |" for line in lines)


def describe_metrics() -> str:
    rows = [(name, *rest) for name, rest in METRICS.items() if name not in OLD_METRICS]
    return table("metric | labels | meaning", rows)


def describe_core() -> str:
    drops, _, events = (ROOT / "cext/counters.h").read_text().partition("#define SRP_COUNT_LIST")
    verdicts = re.findall(r"SRP_BAD_(\w+), +/\* (.*?) \*/", (ROOT / "cext/wire.h").read_text())
    rows = [(f"drop_{name.lower()}", text) for name, text in verdicts + ENTRY.findall(drops)]
    counted = table("counter | meaning", ENTRY.findall(events))
    return f"{counted}\n\n{table('counter | why the packet was dropped', rows)}"


def describe_header(path: str) -> str:
    return table("counter | meaning", ENTRY.findall((ROOT / path).read_text()))


def describe_deprecated() -> str:
    names = {name: successor for name, (_, _, successor) in OLD_METRICS.items()}
    aliases = {**names, **OLD_COUNTERS, **OLD_UDP, **dict.fromkeys(RETIRED_COUNTERS)}
    rows = [(old, f"`{new}`") for old, new in aliases.items() if new]
    retired = ", ".join(f"`{old}`" for old, new in aliases.items() if not new)
    return f"{table('deprecated | use', rows)}\n\nOn a node, these are always 0: {retired}."


TEXTS = {
    "metrics": describe_metrics,
    "core counters": describe_core,
    "loop counters": lambda: describe_header("cext/udp.h"),
    "gateway counters": lambda: describe_header("srpnode/gateway/counts.h"),
    "http counters": lambda: table("counter | meaning", COUNTERS.items()),
    "deprecated counters": describe_deprecated,
}
