"""How a transport protocol runs in the loop of a peer, beside the core. A node has none."""
from libc.stdint cimport int32_t, int64_t, uint32_t

from srpnode.core cimport srp

# Sends stream packets for one peer on the path that the core chooses. Returns 0 or -errno.
ctypedef int32_t (*Carry)(void *loop, srp.Datagram *items, uint32_t count) noexcept nogil

ctypedef struct Transport:
    void *context
    # Takes its own datagrams out of a batch. Returns the number that remain for the core.
    uint32_t (*receive)(void *context, srp.Datagram *batch, uint32_t count,
                        int64_t now_us) noexcept nogil
    # Runs in each turn of the loop. Returns the time at which it needs the next turn.
    int64_t (*serve)(void *context, Carry carry, void *loop, int64_t now_us) noexcept nogil
    int wake_fd                 # an eventfd that causes a turn; the driver sets it
