"""Why a peer may have a problem: this node's own refusals, and the causes that its setup allows.

Each list of causes begins with the likeliest one.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from srpnode.config.schema import Config
from srpnode.daemon.commands.whereabouts import Whereabouts
from srpnode.daemon.node.refusals import Refused
from srpnode.daemon.node.rules import is_within, list_covering
from srpnode.process.units import duration

NOTES = "`journalctl SRPNODE_EVENT=note`"
TOKEN = (
    "its access token is missing, invalid, expired or blocked: see `journalctl SRPNODE_EVENT=token`"
)
TOKEN_LOG = "`journalctl SRPNODE_EVENT=token` lists such refusals."
BLOCKED_USER = "its user is revoked or blocked: see `journalctl SRPNODE_EVENT=token`"
GATEWAY = (
    "it is a page or a TCP client, which the node sees at an address of the gateway: "
    "name it by its peer ID"
)
OTHER_ID = "this is not its peer ID; `room.client.id` of join() is another ID"
FORGOTTEN = (
    f"The node also forgets a peer that is stuck in NAT discovery: see {NOTES}, "
    "restart the application, and ask again a minute later"
)
SILENT = ("it has stopped or sleeps, or a packet was lost", "a firewall now drops its packets")
QUOTA = "the monthly quota is used up, so the node"
RAISE_QUOTA = "Raise limits.volume_bytes_per_month and reload, or wait for the next month."
EDIT_ACCESS = "Change [access] and reload to serve it."


class Refusal(NamedTuple):
    """A rule of this node that applies to a peer now."""

    name: str
    fact: str
    remedy: str
    is_total: bool = True  # the node drops all packets of the peer


@dataclass(frozen=True)
class Setup:
    """The configuration and the present rules of this node."""

    config: Config = field(default_factory=Config)
    blocks: Sequence[dict[str, Any]] = ()  # as Blocks.rows() lists them
    is_over_quota: bool = False
    has_gateway_clients: bool = False
    own_ids: Collection[str] = ()  # no rule refuses our own identities
    find_refused: Callable[[str], Refused | None] = lambda _address: None  # see Refusals.find()

    @property
    def is_linked(self) -> bool:
        return bool(self.config.peer)


def find_refusals(setup: Setup, peer: Whereabouts) -> list[Refusal]:
    """The rules that apply to a peer, whether or not the node has a record of it."""
    if any(at.row["peerId"] in setup.own_ids for at in peer.sightings.values()):
        return []
    found = [each for address in peer.addresses for each in check_address(setup, address)]
    if not peer.sightings and (refused := setup.find_refused(peer.address)):
        who = refused.subject or "a client"
        fact = f"the server has lately refused {who} at this address, because {refused.explain()}"
        found.append(Refusal("token", fact, TOKEN_LOG))
    rooms = {each.prefix for at in peer.sightings.values() for each in at.rooms}
    found += find_cluster_refusals(setup, list_clusters(peer), rooms)
    action = setup.config.limits.volume_action if setup.is_over_quota else ""
    if action == "refuse":
        found.insert(0, Refusal("quota", f"{QUOTA} refuses all peers", RAISE_QUOTA))
    elif action == "throttle":
        found.append(Refusal("throttled", f"{QUOTA} throttles all traffic", RAISE_QUOTA, False))
    return found


def list_clusters(peer: Whereabouts) -> set[str]:
    return {each.prefix for at in peer.sightings.values() for each in at.clusters}


def check_address(setup: Setup, address: str) -> Iterator[Refusal]:
    """The blocks and prefix rules that refuse an address."""
    access = setup.config.access
    sessions = setup.config.web.network
    covering = list_covering(address, sessions)
    for block in setup.blocks:
        if block["what"] in covering:
            yield _describe_block(block, is_total=True)
    for prefix in access.deny_prefixes:
        if prefix in covering:
            yield Refusal("denied", f"access.deny_prefixes refuses {prefix}", EDIT_ACCESS)
    is_unlisted = access.allow_prefixes and covering.isdisjoint(access.allow_prefixes)
    if is_unlisted and not is_within(address, sessions):
        yield Refusal("denied", f"access.allow_prefixes does not include {address}", EDIT_ACCESS)


def find_cluster_refusals(setup: Setup, clusters: set[str], rooms: set[str]) -> list[Refusal]:
    """Rules against these clusters or rooms. A membership outlasts such a rule for a while."""
    blocks = [block for block in setup.blocks if _matches(block["what"], clusters, rooms)]
    denied = [rule for rule in setup.config.access.deny_clusters if _matches(rule, clusters, rooms)]
    return [_describe_block(block, is_total=False) for block in blocks] + [
        Refusal("denied", f"access.deny_clusters refuses {rule}", EDIT_ACCESS, False)
        for rule in denied
    ]


def _matches(rule: str, clusters: set[str], rooms: set[str]) -> bool:
    """Only a rule of 16 digits also applies to rooms, as in core/access/permissions.pxd.

    The node keeps 16 digits of an ID. They identify a hash, but not a text like com.example.
    """
    if rule in clusters or rule in rooms:
        return True
    return rule[:16] in clusters and not bytes.fromhex(rule[:16]).isascii()


def _describe_block(block: dict[str, Any], is_total: bool) -> Refusal:
    fact = f"the node blocks {block['what']} for another {duration(block['seconds'])}"
    return Refusal("blocked", fact, f"`srpnode unblock {block['what']}` ends that.", is_total)


def list_unknown(setup: Setup, address: str) -> list[str]:
    """Why no identity knows a peer. `address` is empty if the operator has named an ID."""
    access = setup.config.access
    covering = list_covering(address, setup.config.web.network) if address else frozenset()
    is_open = not covering.isdisjoint(access.open_prefixes)
    needs_token = access.require_token and not is_open
    has_address_rules = bool(setup.blocks or access.deny_prefixes or access.allow_prefixes)
    has_history = any(each.history != "off" for each in setup.config.application)
    return _keep_possible(
        (TOKEN, needs_token),
        (GATEWAY, bool(address) and setup.has_gateway_clients),
        (f"it has stopped, or this is not its address. {FORGOTTEN}", bool(address)),
        (f"it has stopped, or {OTHER_ID}. {FORGOTTEN}", not address),
        ("it uses a linked server: ask there too", setup.is_linked),
        ("it uses only the events and values of join(), which need no peer", has_history),
        ("it lacks this node's entries, or one of them: compare with `srpnode info`", True),
        ("a firewall closes the node's UDP ports", True),
        ("[access] or a block refuses it: ask by its address", not address and has_address_rules),
        (BLOCKED_USER, bool(setup.config.issuer) and not needs_token),
        (f"it has Socket 0.4 or older, whose wire version {NOTES} shows", True),
    )


def list_roomless(setup: Setup) -> list[str]:
    """Why a connected peer is in no room."""
    has_peer_limit = any(each.peers for each in setup.config.application)
    return _keep_possible(
        ("the application has not joined a room yet, or the node has just restarted", True),
        ("it joins at a linked server", setup.is_linked),
        ("its application has reached the limit `peers`", has_peer_limit),
    )


def _keep_possible(*causes: tuple[str, bool]) -> list[str]:
    return [cause for cause, is_possible in causes if is_possible]
