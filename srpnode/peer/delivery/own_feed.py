"""One client as both the owner and a follower of a feed. Both calls get the same room."""

import asyncio

from srpnode.peer.delivery.reading.hints import Hints
from srpnode.peer.delivery.room import Room
from srpnode.peer.message import Message


def is_other_side(joined: Room, wanted: Room) -> bool:
    """Sessions have proved a follower's own key, so with presence it cannot become the owner."""
    if joined.is_inbox or joined.is_owner == wanted.is_owner:
        return False
    is_alike = joined.has_presence == wanted.has_presence
    return is_alike and (joined.is_owner or not joined.has_presence)


def merge(joined: Room, wanted: Room, hints: Hints, latest: int | None) -> None:
    """A follower that comes second gets the posts so far from memory, as they count as read."""
    if wanted.is_owner:
        joined.rule = wanted.rule
        joined.is_owner = True
        joined.signing_keys = wanted.signing_keys
        joined.packer.sign_with(wanted.signing_keys)
    elif not (joined.is_own_feed or joined.is_ordered or joined.listeners.has_message_listener()):
        posts = joined.history.select(None)
        first = 0 if latest is None else max(0, len(posts) - latest)
        hints.uses_history = True
        # The application first adds its listeners.
        asyncio.get_running_loop().call_soon(_hand_out, joined, posts[first:])
    joined.is_own_feed = True


def _hand_out(room: Room, posts: list[Message]) -> None:
    for post in posts:
        if not room.is_closed:
            room.listeners.hand_out_message(post)
            room.listeners.hand_out("#message", post)
