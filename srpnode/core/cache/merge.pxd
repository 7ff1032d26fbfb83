"""Puts a fetched packet into a cache that is in use, without relaying it.

The cache appends each packet, so its order is right only for those that come in order of age. Three
rules keep the others from doing harm:

* A copy from a client or from a comparison of summaries has lost its age, and perhaps its
  retention. The fetched packet replaces it.
* Such a copy also charges its room to whoever has brought it. The source knows the true payer.
* A fetched packet takes the place of no younger one, except in a much larger room. Packets that
  have arrived during the refill move behind the older ones instead, unless they are a flood. They
  move only when they are in the way, so later traffic can still evict them before older ones.
"""
from libc.stdint cimport int32_t, uint32_t, uint64_t

from srpnode.core cimport counters, membership, srp
from srpnode.core.access cimport permissions
from srpnode.core.cache cimport cache_records, links, publish, retention
from srpnode.core.cache.cache_records cimport Lifetime
from srpnode.core.state cimport Fetch, Packet, Slot, State

cdef enum:
    SAME_AGE_S = 5              # two servers get a live packet within this time
    MOVES_EACH = 256            # for one fetched packet, on average …
    MOVES_MAX = 65536           # … and at once

cdef inline uint32_t expiry_s(const Slot *slot) noexcept nogil:
    return slot.listed_s + srp.get32(slot.item.left_s)

cdef inline bint is_younger(const State *s, uint32_t entry, uint32_t age_s,
                            int32_t by_s) noexcept nogil:
    return <int32_t>(age_s - retention.age_s(s, entry)) > by_s

cdef inline bint came_during_refill(const State *s, uint32_t entry) noexcept nogil:
    return retention.age_s(s, entry) <= links.refill_age_s(s)

cdef inline bint has_lost_its_age(const State *s, uint32_t entry, uint32_t age_s) noexcept nogil:
    """Whether our copy of a packet is much younger than the source's.

    Summaries repair the losses of a link within minutes. Those copies are good enough.
    """
    if came_during_refill(s, entry):
        return is_younger(s, entry, age_s, SAME_AGE_S)
    return is_younger(s, entry, age_s, srp.TTL_SLACK_MS // 1000)

cdef inline void correct_payer(State *s, const Packet *packet, uint32_t payer) noexcept nogil:
    cdef const srp.Share *room = srp.store_room(&s.cache, membership.room_of(packet))
    if room != NULL and came_during_refill(s, room.oldest):
        srp.store_charge(&s.cache, room.oldest, payer)

cdef inline void move_or_evict(State *s, uint32_t live, uint32_t first_moved) noexcept nogil:
    """If the cache chooses a packet that has just moved, nothing older can go in its place."""
    cdef Fetch *f = &s.refill.fetch
    cdef uint64_t room = srp.store_room_of(&s.cache, live)
    if <int32_t>(s.cache.entry[live].serial - first_moved) >= 0:
        f.flooded = room
    if room != f.flooded and f.moves < MOVES_MAX:
        f.moves += 1
        srp.store_append_again(&s.cache, live)
    else:
        s.counter[counters.CACHE_EJECTED] += 1
        srp.store_remove(&s.cache, live)  # without its ID, a repair can bring it back

cdef inline bint make_room(State *s, const Packet *packet, uint32_t payer,
                           uint32_t age_s) noexcept nogil:
    """Returns False (counted) if the packet itself has to give way."""
    cdef Fetch *f = &s.refill.fetch
    cdef srp.Arrival arrival
    cdef uint32_t victim, first_moved = s.cache.serial
    cdef bint is_victim_younger
    publish.describe_arrival(s, packet, payer, &arrival)
    f.moves -= min(f.moves, <uint32_t>MOVES_EACH)
    while True:
        victim = srp.store_victim(&s.cache, &arrival)
        if victim == srp.NONE or victim == srp.REFUSED:
            break
        is_victim_younger = is_younger(s, victim, age_s, SAME_AGE_S)
        if is_victim_younger and came_during_refill(s, victim):
            move_or_evict(s, victim, first_moved)
            continue
        s.counter[counters.CACHE_EJECTED] += 1
        if is_victim_younger and not srp.store_outweighs(&s.cache, victim, arrival.room):
            return False
        srp.store_forget(&s.cache, victim)
    if arrival.room == f.flooded:
        f.flooded = 0
    return True

cdef inline bint take(State *s, srp.Peer *source, Slot *slot) noexcept nogil:
    """Returns whether the cache has taken the packet."""
    cdef Packet packet
    cdef Lifetime life
    cdef uint32_t age_s, payer = srp.get32(slot.item.payer)
    life.arrived_s = slot.listed_s - srp.get32(slot.item.age_s)
    life.expires_s = expiry_s(slot)
    age_s = s.now.s - life.arrived_s
    if not cache_records.read_publish(s, &packet, source, slot.data, slot.size) \
            or not permissions.check_cluster(s, &packet) or cache_records.is_over(s, &packet, life):
        return False
    if packet.entry != srp.NONE:
        if not srp.store_holds(&s.cache, packet.entry) \
                or not has_lost_its_age(s, packet.entry, age_s):
            return False
        if life.expires_s > s.now.s and srp.store_is_current(&s.cache, packet.entry):
            life.expires_s = max(life.expires_s, s.cache.entry[packet.entry].expires_s)
        srp.store_remove(&s.cache, packet.entry)
    elif not make_room(s, &packet, payer, age_s):
        return False
    correct_payer(s, &packet, payer)
    return cache_records.restore(s, &packet, payer, life)
