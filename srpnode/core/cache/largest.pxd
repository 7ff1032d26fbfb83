"""Names the room that takes most of the cache, for the operator."""
from libc.stdint cimport int32_t, uint8_t, uint32_t, uint64_t

from srpnode.core cimport srp
from srpnode.core.state cimport State

# The answer to the command LARGEST_ROOM. daemon/node/largest_room.py unpacks it.
ctypedef struct Room:
    uint64_t bytes              # of the cache's memory
    uint8_t cluster_id[32]
    uint8_t room_id[32]
    uint32_t has_ttl            # its newest packet has one of its own
    uint32_t has_large_events   # that packet is a part of one

cdef inline int32_t describe(const State *s, Room *out) noexcept nogil:
    """Returns 0 if the cache is empty, else 1."""
    cdef uint8_t data[srp.DATAGRAM_MAX]
    cdef srp.Frame frame
    cdef srp.Span cluster, room
    cdef uint32_t entry = srp.store_in_largest_room(&s.cache)
    if entry == srp.NONE \
            or srp.decode(data, srp.store_copy(&s.cache, entry, data), &frame) != srp.OK:
        return 0
    cluster = frame.field[srp.CLUSTER_ID]
    room = frame.field[srp.SUBCLUSTER_ID]
    out.bytes = <uint64_t>srp.BLOCK * srp.store_room_weight(&s.cache,
                                                            srp.store_room_of(&s.cache, entry))
    srp.pad_id(out.cluster_id, data + cluster.at, cluster.len)
    srp.pad_id(out.room_id, data + room.at, room.len)
    out.has_ttl = srp.is_own_ttl(frame.ttl)
    out.has_large_events = <int32_t>frame.index >= 0
    return 1
