"""Puts the new packets of a server's identities into one order.

A sender may use both identities in turn. Each relays its packets to the other at once, so each
cache has them in about the order of their arrival, and we merge the caches by the packets that they
share.
"""

from functools import reduce

from srpnode.archive.cores import Arrival, Exported
from srpnode.archive.packets import FIELDS_AT, INDEX_AT, TTL_AT, UNCLAIMED


def merge(exports: list[list[Exported]], *, has_backlog: bool) -> list[Arrival]:
    """Returns each packet once. A copy stands in for a packet that its sibling exports later."""
    exports = [_pool_copies(each) if has_backlog else each for each in exports if each]
    if len(exports) == 1:
        return [each.arrival for each in exports[0]]
    arrivals: dict[bytes, Arrival] = {}
    orders: list[list[bytes]] = []
    for exported in exports:
        orders.append([])
        for arrival, is_copy in exported:
            content = arrival.data[INDEX_AT:TTL_AT] + arrival.data[FIELDS_AT:]
            orders[-1].append(content)
            if not is_copy or content not in arrivals:  # only the original knows its payer
                arrivals[content] = arrival
    merged: list[bytes] = reduce(_merge_two, orders, [])
    return [arrivals[content] for content in merged]


def _pool_copies(exported: list[Exported]) -> list[Exported]:
    """In a flood, the sibling may drop the originals. Each of their rooms would then pay for
    itself, and one address could push out everybody's week.
    """
    return [
        Exported(
            arrival._replace(payer=arrival.payer or UNCLAIMED) if is_copy else arrival, is_copy
        )
        for arrival, is_copy in exported
    ]


def _merge_two(first: list[bytes], second: list[bytes]) -> list[bytes]:
    """Where the two disagree, the first decides."""
    positions = {content: position for position, content in enumerate(first)}
    merged: list[bytes] = []
    waiting: list[bytes] = []  # only the second has these
    taken = 0
    for content in second:
        position = positions.get(content)
        if position is None:
            waiting.append(content)
        elif position >= taken:
            merged += first[taken:position] + waiting
            merged.append(content)
            waiting = []
            taken = position + 1
    return merged + first[taken:] + waiting
