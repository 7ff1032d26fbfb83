"""Responds to questions by packet ID, which the cache could not settle."""

from srpnode.archive import cores, packets
from srpnode.archive.cores import Question
from srpnode.archive.packets import SECOND
from srpnode.archive.reading import Stored, View
from srpnode.core import codec

LACKING, WITHHELD, CONFIRMED = 1, 2, 3
STATE_AT = 6  # in an item of an outbox's list, after the start of the packet's ID
ITEM_BYTES = 7
ID_BYTES = 32
TWINS_MAX = 4  # in one response; anybody can send a packet with the ID of another


def hastens_commit(question: Question) -> bool:
    return bool(question.detail) and WITHHELD in question.data[STATE_AT::ITEM_BYTES]


def answer_states(view: View | None, question: Question) -> cores.Answers:
    """Confirms the saved packets that the cache has forgotten, or evicted before their commit."""
    items = bytearray(question.data)
    # A killed process may have written packets without a sync. Our first commit syncs them.
    if view and view.progress.commits:
        for at in range(STATE_AT, len(items), ITEM_BYTES):
            if items[at] != CONFIRMED and view.has_seen(question.data[at - STATE_AT : at]):
                items[at] = CONFIRMED
    return [(cores.OUTBOX_STATES, bytes(items))]


def answer_query(view: View, question: Question) -> cores.Answers:
    """The oldest twins come first, so that no later one can hide a packet."""
    wanted = bytes.fromhex(codec.read_message(question.data)["packetId"])
    query_id = codec.decode(question.data)["usr3"]
    if len(query_id) != ID_BYTES:
        return []
    twins = [
        stored
        for stored in sorted(view.find_by_id(wanted))
        if packets.read_packet_id(stored.data) == wanted
        and _may_query(view, stored, is_own_client=bool(question.detail))
    ]
    return [(cores.QUERIED, query_id + stored.data) for stored in twins[:TWINS_MAX]]


def _may_query(view: View, stored: Stored, *, is_own_client: bool) -> bool:
    """Our clients also get expired fragments, because an upload may resume days later."""
    if 0 < stored.deadline_s <= view.now_s:
        return False
    settings = view.store.settings
    age_s = view.now_s - stored.place // SECOND
    name, _, index, _ = codec.describe(stored.data)
    if is_own_client and index >= 0:
        return age_s <= settings.keep_s(packets.split_name(name)[0])
    return age_s <= settings.current_s
