"""Decides which packets and losses of a linked server belong into our store.

We want each packet that we lack, with these exceptions:

* It is older than our retention.
* We have had it and evicted it. A source lists everything again if it does not know our cursor, and
  two full servers would otherwise pass their oldest packets back and forth. We only know that for
  packets from before the last reading, so after a cut each link may bring such a packet once.
* Our archive is in memory, and newer packets of the source will push it out. Such an archive is
  empty at each start, and must not fetch a large one whole every time.

We also want a packet whose copy here is much younger. That copy came from a client or a summary, so
it has lost its age, and perhaps its retention.
"""

from srpnode.archive import link_format, packets, supply
from srpnode.archive.link_format import NEVER_S, Item, Loss, Name
from srpnode.archive.reading import COLUMNS, Stored
from srpnode.archive.store import SIMILAR_MAX, Store

SAME_AGE_S = 5  # two servers get a new packet within this time
FULL_PART = 8  # a full archive has less than this part of its space left


class Merger:
    """Its methods raise sqlite3.Error."""

    def __init__(self, store: Store) -> None:
        self._store = store
        (_, _, path) = store.db.execute("PRAGMA database_list").fetchone()
        self._is_in_memory = not path

    def now_s(self) -> int:
        return self._store.clock.now_s()

    # --- packets ---

    def find_capacity(self) -> int | None:
        """How many packets an archive in memory holds. None unless it is one, and full."""
        max_bytes = self._store.settings.max_bytes
        if not self._is_in_memory or self._store.measure()[1] < max_bytes - max_bytes // FULL_PART:
            return None
        return supply.count_packets(self._store.db)

    def admit(
        self, item: Item, nonce: bytes, arrived_s: int, *, read_s: int, is_outnumbered: bool
    ) -> bool:
        """Whether to fetch a packet. Notes the loss of one that we do without.

        read_s: when the last complete reading of its source began
        is_outnumbered: the source has more newer packets than `find_capacity`
        """
        if ours := self._find(item.name, nonce):
            return _has_lost_its_age(ours, arrived_s)
        is_evicted = arrived_s < read_s and self._has_evicted(item.slot, arrived_s)
        retained_s = self.now_s() - self._find_longest_retention_s()
        is_crowded_out = is_outnumbered and self._find_lost_s(item.slot) >= retained_s
        if is_evicted or arrived_s < retained_s or is_crowded_out:
            self._note_loss(item.slot, max(arrived_s, 0), 0)
            return False
        return True

    def _find(self, name: Name, nonce: bytes) -> Stored | None:
        sql = f"SELECT {COLUMNS} FROM packets WHERE id BETWEEN ? AND ? LIMIT {SIMILAR_MAX}"
        rows = self._store.db.execute(sql, packets.find_range(name.id_start)).fetchall()
        for serial, place, deadline_s, payer, checksum, data in rows:
            if packets.is_sound(data, place, checksum) and link_format.has_name(data, name, nonce):
                return Stored(serial, place, deadline_s, payer, data)
        return None

    def _find_longest_retention_s(self) -> int:
        """A listing does not name the cluster."""
        settings = self._store.settings
        return max(map(settings.keep_s, [b"", *settings.own_retention_s]))

    def _has_evicted(self, slot: int, arrived_s: int) -> bool:
        """Whether its slot has lost a packet that is no older. That may be another room's."""
        arrived_s -= SAME_AGE_S
        return arrived_s <= self._store.meta.evicted_s and arrived_s <= self._find_lost_s(slot)

    def _find_lost_s(self, slot: int) -> int:
        sql = "SELECT coalesce(max(max(lasting, brief)), 0) FROM losses WHERE slot = ?"
        return int(self._store.db.execute(sql, (slot,)).fetchone()[0])

    def remove_younger_copy(self, name: Name, nonce: bytes, arrived_s: int) -> None:
        """Makes way for a fetched packet. The copy may have come since the listing."""
        ours = self._find(name, nonce)
        if ours and _has_lost_its_age(ours, arrived_s):
            self._store.remove("serial = ?", ours.serial, is_loss=False)

    # --- losses ---

    def adopt_loss(self, loss: Loss, read_s: int) -> None:
        """The source has evicted packets while we could not read it, so our readers lack them too.

        An earlier loss is of a packet that we have had.
        """
        now_s = self.now_s()
        parted_s = max(read_s or self._store.stopped_s, now_s - NEVER_S // 2)
        lasting_s = now_s - max(loss.lasting_age_s, 0)
        brief_s = now_s - max(loss.brief_age_s, 0)
        if lasting_s > parted_s:
            self._note_loss(loss.slot, lasting_s, 0)
        if brief_s > parted_s and loss.deadline_age_s < 0:
            self._note_loss(loss.slot, brief_s, now_s - loss.deadline_age_s)

    def _note_loss(self, slot: int, arrived_s: int, deadline_s: int) -> None:
        """A link names no room. Its news ends the cursors, so that idle readers list again."""
        if self._store.note_loss(slot, arrived_s, deadline_s, is_fetched=True):
            self._store.late_kinds.add(True)


def _has_lost_its_age(ours: Stored, arrived_s: int) -> bool:
    """A few minutes do not matter to a retention, but they do to a ttl."""
    slack_s = SAME_AGE_S if ours.deadline_s else packets.TTL_SLACK_MS // 1000
    return supply.find_arrival_s(ours) - arrived_s > slack_s
