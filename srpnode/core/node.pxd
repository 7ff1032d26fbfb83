from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t

from srpnode.core cimport srp
from srpnode.core.state cimport State

cdef class Node:
    cdef State *state
    cdef void *memory
    cdef readonly uint64_t table_bytes  # of all tables

    cdef int add_configured(self, srp.Endpoint at, bytes peer_id) except -1
    cdef void receive_batch(self, srp.Datagram *batch, uint32_t count, srp.Now now) noexcept nogil
    cdef void tick_at(self, srp.Now now) noexcept nogil
    cdef void overloaded_at(self, srp.Now now) noexcept nogil
    cdef int64_t due_us(self) noexcept nogil
    cdef uint32_t output(self, srp.Datagram **items) noexcept nogil
    cdef void output_done(self) noexcept nogil
    cdef bint wants_pool(self) noexcept nogil
    cdef void pool_opened(self, uint32_t sockets) noexcept nogil
    cdef bint has_events(self) noexcept nogil
    cdef bint wants_attention(self) noexcept nogil
    cdef int32_t command(self, uint32_t kind, void *data, uint64_t size, srp.Now now) noexcept nogil
    cdef int32_t carry(self, srp.Datagram *items, uint32_t count, srp.Now now) noexcept nogil
