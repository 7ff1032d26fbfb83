"""Explains how far a peer has got, and whether two peers meet: `srpnode peers A [B]`.

The core gives the verdict on a pair. This file only puts it into words, and lists the likely causes
where the node sees no more than a symptom.
"""

from collections.abc import Iterator, Sequence
from typing import Any

from srpnode.daemon.commands.info import endpoints
from srpnode.daemon.commands.whereabouts import Sighting, Whereabouts, id_of, locate
from srpnode.daemon.health.notes import list_stuck_causes
from srpnode.daemon.node.peer_table import PeerTable, Verdict

Finding = dict[str, Any]

NOTES = "`journalctl SRPNODE_EVENT=note`"
UNSEEN = (
    "The node cannot see the members of linked servers, whether a direct path works, "
    "or what an application does with its messages."
)
UNKNOWN_CAUSES = (
    "it has stopped, or this is not its address or peer ID",
    "it uses other servers, or a linked one: compare its entries with `srpnode info`",
    "a firewall closes the node's UDP ports, or [access] refuses its address or token",
    f"it has Socket 0.4 or older, whose wire version {NOTES} shows",
    "it uses only the events and values of join(), which need no peer",
)
SILENT_CAUSES = (
    "it has stopped or sleeps, or a packet was lost",
    "a firewall, [access] or a block now refuses its address",
)
ROOMLESS_CAUSES = (
    "the application has not joined a room yet, or the node has just restarted",
    "it joins at a linked server",
    "its application has reached the limit `peers`",
)
PATHS = {
    "direct": "They can expect a direct path.",
    "either": "They try a direct path, but their NATs may leave them on the relay.",
    "relay": "They can expect the relay, unless they find each other on a local network.",
}


def explain(tables: Sequence[PeerTable], queries: Sequence[str]) -> dict[str, Any]:
    """The answer about one peer or two. Raises OperatorError."""
    peers = [locate(tables, query) for query in queries]
    answer: dict[str, Any] = {"peers": [_describe(peer, tables) for peer in peers]}
    if len(peers) == 2:
        answer["pair"] = _describe_pair(*peers)
    return answer | {"unseen": UNSEEN}


def _finding(name: str, text: str, *causes: str) -> Finding:
    return {"name": name, "text": text, "causes": list(causes)}


# --- one peer ---


def _describe(peer: Whereabouts, tables: Sequence[PeerTable]) -> dict[str, Any]:
    rows = [at.row for at in peer.sightings.values()]
    return {
        "query": peer.query,
        "peerId": max(map(id_of, rows), default="") or None,
        "program": max((row["program"] for row in rows), default=None),  # with a version, if any
        "natType": max((row["natType"] for row in rows), default=0),
        "identities": [_describe_at(table, peer.sightings.get(table.identity)) for table in tables],
        "findings": list(_examine(peer, tables)),
    }


def _describe_at(table: PeerTable, at: Sighting | None) -> dict[str, Any]:
    if at is None:
        return {"identity": table.identity, "state": "unknown", "clusters": [], "rooms": []}
    return {
        "identity": table.identity,
        "state": _state(at),
        "address": at.row["address"],
        "port": at.row["port"],
        "age": at.row["age"],
        "clusters": [{"id": each.prefix, "members": each.members} for each in at.clusters],
        "rooms": [{"id": each.prefix, "members": each.members} for each in at.rooms],
    }


def _state(at: Sighting) -> str:
    reached = {
        "indexed": at.row["indexed"],
        "unnamed": not at.row["peerId"],
        "stuck": at.row["stuck"],
        "refused": at.row["refused"],
        "joined": at.rooms,
        "connected": at.row["connected"],
        "validated": at.row["validated"],
    }
    return next((state for state, is_so in reached.items() if is_so), "unvalidated")


def _examine(peer: Whereabouts, tables: Sequence[PeerTable]) -> Iterator[Finding]:
    states = {_state(at) for at in peer.sightings.values()}
    if not states:
        yield _finding("unknown", "No identity knows this peer.", *UNKNOWN_CAUSES)
    elif "indexed" in states:
        yield _finding("indexed", "This is an identity of a server, which is never introduced.")
    elif "stuck" in states:
        unreached = [table for table in tables if table.identity not in peer.sightings]
        yield _finding(
            "stuck", "It never finished NAT discovery.", *list_stuck_causes(tables, unreached)
        )
    elif "refused" in states:
        text = (
            f"[access] or a block has refused the cluster of its last join. {NOTES} shows that ID: "
            "compare it with the one that the application itself prints."
        )
        yield _finding("refused", text)
    elif "connected" in states and "joined" not in states:
        yield _finding("roomless", "It is connected, but in no room here.", *ROOMLESS_CAUSES)
    elif states <= {"validated", "unvalidated"}:
        yield _finding("starting", "It has not finished NAT discovery yet; ask again in a minute.")
    if states and all(at.row["silent"] for at in peer.sightings.values()):
        yield _finding("silent", "It has not responded to the node's last ping.", *SILENT_CAUSES)
    if peer.rivals or "unnamed" in states:
        yield _examine_name(peer, "unnamed" in states)


def _examine_name(peer: Whereabouts, has_lost: bool) -> Finding:
    others = " and ".join(dict.fromkeys(map(endpoints, peer.rivals))) or "another endpoint"
    text = (
        f"It holds its peer ID, but {others} claims the same one, and is therefore not introduced."
    )
    if has_lost:
        text = f"It has lost its peer ID to {others}, and meets nobody."
    return _finding(
        "name_lost" if has_lost else "name_claimed",
        text,
        "two programs use one peer ID, as after copying a saved state: give each its own",
        "the peer has just moved or restarted, and its old endpoint is still listed",
    )


# --- a pair ---


def _describe_pair(a: Whereabouts, b: Whereabouts) -> dict[str, Any]:
    both = [(at, b.sightings[name]) for name, at in a.sightings.items() if name in b.sightings]
    if both and all(endpoints(one.row) == endpoints(other.row) for one, other in both):
        return {"sharedRooms": [], "findings": [_finding("same_peer", "These are the same peer.")]}
    shared: dict[str, Verdict] = {}  # by room; a refusal at any identity counts
    for one, other in both:
        keys = {room.key for room in other.rooms}
        for room in (room for room in one.rooms if room.key in keys):
            verdict = one.table.judge(one.row, other.row, room)
            if verdict and (room.prefix not in shared or verdict.outcome != "meet"):
                shared[room.prefix] = verdict
    if not shared:
        return {"sharedRooms": [], "findings": [_examine_strangers(a, b, both)]}
    if _is_refused(a) or _is_refused(b):  # memberships outlast a new rule
        text = (
            "They share a room, but the node has refused the last join of at least one. "
            "If that join was for this room, they are no longer introduced."
        )
        return {"sharedRooms": list(shared), "findings": [_finding("partly_refused", text)]}
    verdict = min(shared.values(), key=lambda each: each.is_sampled)  # one small room is enough
    return {
        "sharedRooms": list(shared),
        "outcome": verdict.outcome,
        "path": verdict.path if verdict.outcome in ("meet", "bridge") else None,
        "findings": list(_put_into_words(verdict)),
    }


def _is_refused(peer: Whereabouts) -> bool:
    return any(at.row["refused"] for at in peer.sightings.values())


def _put_into_words(verdict: Verdict) -> Iterator[Finding]:
    if verdict.outcome == "unnamed":
        yield _finding("unnamed", "They share a room, but one has no peer ID, so they do not meet.")
        return
    if verdict.outcome == "scope":
        text = (
            "They share a room, but do not meet: one reaches the node from a loopback or private "
            "address, which the other cannot use. Give both the node's public address, also a "
            "program that runs on the server itself."
        )
        yield _finding("scope", text)
        return
    yield _finding(
        "meet", f"They share a room, and no rule keeps them apart. {PATHS[verdict.path]}"
    )
    if verdict.is_sampled:
        text = (
            "The room is large, so the node introduces each peer to only some members. "
            "Only members of join() meet all others, up to limits.room_members."
        )
        yield _finding("sampled", text)


def _examine_strangers(
    a: Whereabouts, b: Whereabouts, both: list[tuple[Sighting, Sighting]]
) -> Finding:
    if _is_refused(a) or _is_refused(b):
        return _finding("not_served", "They cannot meet in a cluster that the node refuses.")
    if not all(any(at.rooms for at in peer.sightings.values()) for peer in (a, b)):
        text = (
            "One of them is in no room at this node. If it uses a linked server, "
            "they may still meet: ask there too."
        )
        return _finding("not_joined", text)
    # Only the keys of one identity tell whether two IDs are equal beyond their first digits.
    comparable = [(one, other) for one, other in both if one.rooms and other.rooms]
    if not comparable:
        text = (
            "They have joined at different identities, so the node cannot compare their rooms. "
            "If the IDs above are equal, they meet through a rendezvous."
        )
        return _finding("other_identity", text)
    for one, other in comparable:
        if {each.key for each in one.clusters} & {each.key for each in other.clusters}:
            return _finding(
                "other_room",
                "They are in the same cluster, but share no room.",
                "they have different secrets (Socket's `sharedKey`) or room names",
            )
    return _finding(
        "other_cluster",
        "They are in different clusters, so they share no room.",
        "they have different cluster IDs or application names",
    )
