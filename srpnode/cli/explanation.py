"""The text of `srpnode peers A [B]`."""

from collections.abc import Iterator
from typing import Any

from rich.console import Group, RenderableType
from rich.table import Column, Table
from rich.text import Text

from srpnode.cli.formatting import fields
from srpnode.daemon.commands.info import NAT_NAMES, endpoints
from srpnode.process.units import count, duration

Figures = dict[str, Any]


def text(answer: Figures) -> Group:
    """Each peer with its findings, then the verdict on the pair."""
    parts: list[RenderableType] = []
    for peer in answer["peers"]:
        parts += *_peer(peer), *_findings(peer), ""
    if pair := answer.get("pair"):
        parts.append(Text("the pair", "bold"))
        if pair["sharedRooms"]:
            parts.append(fields({"rooms": " ".join(pair["sharedRooms"])}))
        parts += *_findings(pair), ""
    return Group(*parts, Text(answer["unseen"], "dim"))


def _peer(peer: Figures) -> Iterator[RenderableType]:
    yield Text(f"peer {peer['query']}", "bold")
    if peer["program"]:
        about = {
            "peer ID": peer["peerId"] or "none",
            "program": f"seems to be {peer['program']}",
            "NAT": NAT_NAMES.get(peer["natType"], str(peer["natType"])),
        }
        yield fields(about | {f"at {at['identity']}": _sighting(at) for at in peer["identities"]})


def _sighting(at: Figures) -> str:
    if "address" not in at:
        return str(at["state"])
    lines = [f"{at['state']}, seen at {endpoints(at)} {duration(at['age'])} ago"]
    for kind in ("cluster", "room"):
        lines += [f"{kind} {it['id']}, {count(it['members'], 'member')}" for it in at[kind + "s"]]
    return "\n".join(lines)


def _findings(subject: Figures) -> Iterator[RenderableType]:
    for finding in subject["findings"]:
        yield finding["text"] + (" Likely causes:" if finding["causes"] else "")
        causes = Table.grid("", Column(overflow="fold"), padding=(0, 1))
        for cause in finding["causes"]:
            causes.add_row("  -", cause)
        yield causes
