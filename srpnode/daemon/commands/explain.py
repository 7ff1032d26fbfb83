"""Explains how far a peer has got, and whether two peers meet: `srpnode peers A [B]`.

The core gives the verdict on a pair. This file only puts it into words. It states the node's own
refusals first, and lists the likely causes where the node sees no more than a symptom.
"""

from collections.abc import Iterator, Sequence
from typing import Any

from srpnode.daemon.commands import causes
from srpnode.daemon.commands.causes import NOTES, Refusal, Setup
from srpnode.daemon.commands.whereabouts import Sighting, Whereabouts, id_of, locate
from srpnode.daemon.node.info import endpoints, state_of
from srpnode.daemon.node.notes import list_stuck_causes
from srpnode.daemon.node.peer_table import PeerTable, Verdict
from srpnode.process.units import duration

Finding = dict[str, Any]
BothSightings = list[tuple[Sighting, Sighting]]  # of two peers, at each identity that knows both

RELAYED_S = 40.0  # an idle pair of our clients probes its relay every 30 s
OF_MEETING = ("meet", "sampled", "lobby", "other_identity")  # findings that a refusal makes wrong
UNKNOWN_VERSION = "Socket"
UNSEEN = "whether a direct path works, or what an application does with its messages."
PATHS = {
    "direct": "They can expect a direct path.",
    "either": "They try a direct path, but their NATs may leave them on the relay.",
    "relay": "They can expect the relay, unless they find each other on a local network.",
}
LOBBY = (
    "Both have Socket 0.5, and they share several rooms. That version sees a partner only in the "
    "room in which they first meet, so most direct messages in the other rooms are lost. "
    "Use connect() of the current socket-relay.js."
)


def explain(
    tables: Sequence[PeerTable], queries: Sequence[str], setup: Setup | None = None
) -> dict[str, Any]:
    """The answer about one peer or two. Raises OperatorError."""
    setup = setup or Setup()
    peers = [locate(tables, query, setup.own_ids) for query in queries]
    answer: dict[str, Any] = {"peers": [_describe(peer, tables, setup) for peer in peers]}
    if len(peers) == 2:
        answer["pair"] = _describe_pair(peers[0], peers[1], setup)
    linked = "the members of linked servers, " if setup.is_linked else ""
    return answer | {"unseen": f"The node cannot see {linked}{UNSEEN}"}


def _finding(name: str, text: str, *likely: str) -> Finding:
    return {"name": name, "text": text, "causes": list(likely)}


# --- one peer ---


def _describe(peer: Whereabouts, tables: Sequence[PeerTable], setup: Setup) -> dict[str, Any]:
    rows = [at.row for at in peer.sightings.values()]
    refusals = causes.find_refusals(setup, peer)
    symptoms = list(_examine(peer, tables, setup))
    if _is_shut_out(peer, setup):  # that is the cause, so no guesses are needed
        symptoms = [each | {"causes": []} for each in symptoms]
    likely = [each.fact for each in refusals]
    likely += [cause for each in symptoms for cause in each["causes"]]
    return {
        "query": peer.query,
        "peerId": max(map(id_of, rows), default="") or None,
        "program": _program(peer),
        "natType": max((row["natType"] for row in rows), default=0),
        "gateway": any(row["path"] == "gateway" for row in rows),
        "traffic": _add_up_traffic([row["traffic"] for row in rows]),
        "identities": [_describe_at(table, peer.sightings.get(table.identity)) for table in tables],
        "findings": [*map(_state_refusal, refusals), *symptoms],
        "likeliest": likely[0] if likely else None,
    }


def _program(peer: Whereabouts) -> str | None:
    """Only an identity that has seen a join of a reference peer knows its version."""
    programs = [at.row["program"] for at in peer.sightings.values()]
    with_version = [program for program in programs if program != UNKNOWN_VERSION]
    return next(iter(with_version or programs), None)


def _add_up_traffic(figures: list[dict[str, Any]]) -> dict[str, Any]:
    """The bytes at all identities, with the latest partner."""
    streams = [each for each in figures if each["relayedAge"] is not None]
    never = {"partner": None, "relayedAge": None}
    latest = min(streams, key=lambda each: each["relayedAge"]) if streams else never
    return latest | {key: sum(each[key] for each in figures) for key in ("bytes", "cacheBytes")}


def _state_refusal(refusal: Refusal) -> Finding:
    return _finding(refusal.name, f"A rule applies to it: {refusal.fact}. {refusal.remedy}")


def _is_shut_out(peer: Whereabouts, setup: Setup) -> bool:
    return any(each.is_total for each in causes.find_refusals(setup, peer))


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
    state = state_of(at.row)
    return "joined" if at.rooms and state in ("connected", "validated", "unvalidated") else state


def _examine(peer: Whereabouts, tables: Sequence[PeerTable], setup: Setup) -> Iterator[Finding]:
    states = {_state(at) for at in peer.sightings.values()}
    is_silent = bool(states) and all(at.row["silent"] for at in peer.sightings.values())
    has_ended_early = is_silent and bool(states & {"connected", "joined"})  # at only one identity
    if not states:
        likely = causes.list_unknown(setup, peer.address)
        yield _finding("unknown", "No identity knows this peer.", *likely)
    elif "indexed" in states:
        yield _finding("indexed", "This is an identity of a server, which is never introduced.")
    elif "stuck" in states and not has_ended_early:
        unreached = [table for table in tables if table.identity not in peer.sightings]
        likely = list_stuck_causes(tables, unreached, _program(peer) != "srpnode", is_silent)
        yield _finding("stuck", "It never finished NAT discovery.", *likely)
    elif "refused" in states:
        text = (
            f"[access] or a block has refused the cluster of its last join. {NOTES} shows that ID: "
            "compare it with the one that the application itself prints."
        )
        yield _finding("refused", text)
    elif "connected" in states and "joined" not in states:
        likely = causes.list_roomless(setup)
        yield _finding("roomless", "It is connected, but in no room here.", *likely)
    elif states <= {"validated", "unvalidated"}:
        yield _finding("starting", "It has not finished NAT discovery yet; ask again in a minute.")
    if codes := {at.row.get("ignoredToken") for at in peer.sightings.values()} - {None}:
        fault = "has expired" if "token_expired" in codes else "is not valid here"
        yield _finding("token_ignored", f"Its token {fault}, so it is served as if it had none.")
    if is_silent:
        likely = list(causes.SILENT) if has_ended_early or "stuck" not in states else []
        yield _finding("silent", "It has not responded to the node's last ping.", *likely)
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


def _describe_pair(a: Whereabouts, b: Whereabouts, setup: Setup) -> dict[str, Any]:
    both = [(at, b.sightings[name]) for name, at in a.sightings.items() if name in b.sightings]
    relayed_s = _find_relayed_age_s(both)
    pair = _judge_pair(a, b, both, relayed_s, setup)
    pair["relayedAge"] = relayed_s
    if obstacle := _find_obstacle(a, b, pair["sharedRooms"], setup):
        outdated = (*OF_MEETING, obstacle["name"])
        others = [each for each in pair["findings"] if each["name"] not in outdated]
        pair["findings"] = [obstacle, *others]
    return pair


def _find_obstacle(
    a: Whereabouts, b: Whereabouts, shared: list[str], setup: Setup
) -> Finding | None:
    """A rule that keeps the pair apart, although the core still has their memberships."""
    if refused := [peer.query for peer in (a, b) if _is_shut_out(peer, setup)]:
        text = (
            f"The node refuses {' and '.join(refused)}, so it neither introduces them nor relays "
            "their messages."
        )
        return _finding("not_served", text)
    common = causes.list_clusters(a) & causes.list_clusters(b)
    open_clusters = [
        each for each in common if not causes.find_cluster_refusals(setup, {each}, set())
    ]
    open_rooms = [each for each in shared if not causes.find_cluster_refusals(setup, set(), {each})]
    if shared and (not open_rooms or (common and not open_clusters)):
        text = "They share a room, but the node refuses that room or its cluster."
        return _finding("partly_refused", text)
    return None


def _find_relayed_age_s(both: BothSightings) -> float | None:
    """The time since the last stream between them, if one is still the other's last partner."""
    directions = [*both, *((other, one) for one, other in both)]
    ages = []
    for sender, receiver in directions:
        traffic = sender.row["traffic"]
        if traffic["partner"] and endpoints(traffic["partner"]) == endpoints(receiver.row):
            ages.append(traffic["relayedAge"])
    return min(ages, default=None)


def _judge_pair(
    a: Whereabouts, b: Whereabouts, both: BothSightings, relayed_s: float | None, setup: Setup
) -> dict[str, Any]:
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
        return {"sharedRooms": [], "findings": [_examine_strangers(a, b, both, setup)]}
    if _is_refused(a) or _is_refused(b):  # memberships outlast a new rule
        text = (
            "They share a room, but the node has refused the last join of at least one. "
            "If that join was for this room, they are no longer introduced."
        )
        return {"sharedRooms": list(shared), "findings": [_finding("partly_refused", text)]}
    verdict = min(shared.values(), key=lambda each: each.is_sampled)  # one small room is enough
    findings = list(_put_into_words(verdict, relayed_s))
    do_meet = verdict.outcome in ("meet", "bridge")
    if do_meet and len(shared) > 1 and _program(a) == _program(b) == "Socket 0.5":
        findings.append(_finding("lobby", LOBBY))
    return {
        "sharedRooms": list(shared),
        "outcome": verdict.outcome,
        "path": verdict.path if do_meet else None,
        "findings": findings,
    }


def _is_refused(peer: Whereabouts) -> bool:
    return any(at.row["refused"] for at in peer.sightings.values())


def _put_into_words(verdict: Verdict, relayed_s: float | None) -> Iterator[Finding]:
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
    path = PATHS[verdict.path]
    if relayed_s is not None and relayed_s < RELAYED_S:
        path = (
            f"The node relayed a packet between them {duration(relayed_s)} ago. "
            "If that time grows while they talk, they have found a direct path."
        )
    yield _finding("meet", f"They share a room, and no rule keeps them apart. {path}")
    if verdict.is_sampled:
        text = (
            "The room is large, so the node introduces each peer to only some members. "
            "Only members of join() meet all others, up to limits.room_members, and Socket peers "
            "up to limits.reference_members."
        )
        yield _finding("sampled", text)


def _examine_strangers(
    a: Whereabouts, b: Whereabouts, both: BothSightings, setup: Setup
) -> Finding:
    if _is_refused(a) or _is_refused(b):
        return _finding("not_served", "They cannot meet in a cluster that the node refuses.")
    if roomless := [peer for peer in (a, b) if not any(at.rooms for at in peer.sightings.values())]:
        if known := [peer for peer in roomless if peer.sightings]:
            text = f"They cannot meet here, because {known[0].query} is in no room at this node."
        else:  # it may work under another address or ID, as a page does
            text = f"The node cannot tell whether they meet: it knows no peer {roomless[0].query}."
        is_stuck = any(at.row["stuck"] for peer in roomless for at in peer.sightings.values())
        if setup.is_linked and not is_stuck:
            text += " If it uses a linked server, they may still meet: ask there too."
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
