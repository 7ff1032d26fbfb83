"""The text of `srpnode peers A [B]`."""

from collections.abc import Iterator
from typing import Any

from rich.console import Group, RenderableType
from rich.table import Column, Table
from rich.text import Text

from srpnode.cli.formatting import fields
from srpnode.daemon.node.info import NAT_NAMES, endpoints
from srpnode.process.units import amount, count, duration

Figures = dict[str, Any]

STATE_WORDS = {"indexed": "server"}  # the JSON keeps the protocol's term


def text(answer: Figures) -> Group:
    """Each peer with its findings, then the verdict on the pair, and last the likeliest causes."""
    parts: list[RenderableType] = []
    for peer in answer["peers"]:
        parts += *_peer(peer), *_findings(peer), ""
    if pair := answer.get("pair"):
        parts.append(Text("the pair", "bold"))
        about = {"rooms": " ".join(pair["sharedRooms"])} if pair["sharedRooms"] else {}
        if pair["relayedAge"] is not None:
            about["last relayed"] = f"{duration(pair['relayedAge'])} ago"
        parts.append(fields(about))
        parts += *_findings(pair), ""
    conclusions: list[RenderableType] = [
        f"Likeliest cause for {peer['query']}: {peer['likeliest']}."
        for peer in answer["peers"]
        if peer["likeliest"]
    ]
    if not conclusions and not (pair and any(each["causes"] for each in pair["findings"])):
        conclusions.append(Text(answer["unseen"], "dim"))
    return Group(*parts, *conclusions)


def _peer(peer: Figures) -> Iterator[RenderableType]:
    yield Text(f"peer {peer['query']}", "bold")
    if peer["program"]:
        about = {
            "peer ID": peer["peerId"] or "none",
            "program": f"seems to be {peer['program']}",
            "NAT": NAT_NAMES.get(peer["natType"], str(peer["natType"])),
        }
        if peer["gateway"]:
            about["via"] = "the gateway, as a page or a TCP client; its address is the gateway's"
        about |= _traffic(peer["traffic"])
        yield fields(about | {f"at {at['identity']}": _sighting(at) for at in peer["identities"]})


def _traffic(traffic: Figures) -> dict[str, str]:
    about = {"relayed": f"{amount(traffic['bytes'], 'B')} of messages that it sent or passed on"}
    about["from cache"] = amount(traffic["cacheBytes"], "B")
    if traffic["relayedAge"] is not None:
        partner = traffic["partner"]
        who = f"{partner['peerId'][:16]} at {endpoints(partner)}" if partner else "a former peer"
        about["last partner"] = f"{who}, {duration(traffic['relayedAge'])} ago"
    return about


def _sighting(at: Figures) -> str:
    if "address" not in at:
        return str(at["state"])
    state = STATE_WORDS.get(at["state"], at["state"])
    lines = [f"{state}, seen at {endpoints(at)} {duration(at['age'])} ago"]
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
