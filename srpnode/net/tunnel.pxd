"""Carries the datagrams of a client over a TCP connection to a gateway (transport/fallback.py).

A frame is a length of two bytes, an IPv4 address, a port and the datagram.
"""
from libc.errno cimport EAGAIN, errno
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memmove

from srpnode.core cimport srp

cdef extern from "<sys/socket.h>" nogil:
    enum:
        MSG_NOSIGNAL
    ssize_t recv(int fd, void *data, size_t size, int flags)
    ssize_t send(int fd, const void *data, size_t size, int flags)

cdef enum:
    LENGTH_BYTES = 2
    PORT_AT = 6
    HEADER_BYTES = 8
    INPUT_BYTES = 131072        # holds a frame of any length
    OUTPUT_BYTES = 262144
    KEEP_ALIVE_US = 10000000    # the gateway ends a session after 30 s of silence
    RETRY_US = 2000             # while the kernel's send buffer is full

ctypedef struct Settings:
    int fd                      # non-blocking, and owned by the loop; -1: use UDP
    srp.Endpoint assigned       # our endpoint at the gateway

ctypedef struct Tunnel:
    int fd
    int scope                   # of the gateway's address
    int64_t sent_us
    uint32_t received, taken, queued
    uint8_t input[INPUT_BYTES]
    uint8_t output[OUTPUT_BYTES]

cdef inline uint16_t get16(const uint8_t *at) noexcept nogil:
    return <uint16_t>(at[0] << 8 | at[1])

cdef inline void put16(uint8_t *at, uint32_t value) noexcept nogil:
    at[0] = <uint8_t>(value >> 8)
    at[1] = <uint8_t>value

cdef inline bint receive(Tunnel *t) noexcept nogil:
    """Reads from the connection, overwriting the datagrams taken so far. False: it has closed."""
    cdef ssize_t got
    t.received -= t.taken
    memmove(t.input, t.input + t.taken, t.received)
    t.taken = 0
    got = recv(t.fd, t.input + t.received, INPUT_BYTES - t.received, 0)
    if got > 0:
        t.received += <uint32_t>got
    return got > 0 or (got < 0 and errno == EAGAIN)

cdef inline uint32_t take(Tunnel *t, srp.Datagram *items, uint32_t most) noexcept nogil:
    """Takes complete datagrams. Skips keep-alives and the messages of the gateway itself."""
    cdef uint32_t size, count = 0
    cdef uint8_t *frame
    while count < most and t.received - t.taken >= LENGTH_BYTES:
        frame = t.input + t.taken
        size = LENGTH_BYTES + <uint32_t>get16(frame)
        if size > t.received - t.taken:
            break
        t.taken += size
        if size > HEADER_BYTES and get16(frame + PORT_AT) != 0:
            items[count].data = frame + HEADER_BYTES
            items[count].len = size - HEADER_BYTES
            items[count].endpoint = srp.ipv4_endpoint(srp.get32(frame + LENGTH_BYTES),
                                                      get16(frame + PORT_AT))
            count += 1
    return count

cdef inline bint has_room(const Tunnel *t) noexcept nogil:
    return t.queued < OUTPUT_BYTES // 2

cdef inline uint32_t divert(Tunnel *t, srp.Datagram *items, uint32_t count,
                            uint64_t *dropped) noexcept nogil:
    """Queues the datagrams whose destination the gateway can reach.

    The others (IPv6 and our LAN) move to the front of `items`. Returns their number.
    """
    cdef uint32_t i, kept = 0
    cdef uint8_t *frame
    cdef int scope
    for i in range(count):
        scope = srp.scope_of(items[i].endpoint.addr)
        if scope != srp.SCOPE_PUBLIC and scope != t.scope:
            items[kept] = items[i]
            kept += 1
        elif t.queued + HEADER_BYTES + items[i].len > OUTPUT_BYTES:
            dropped[0] += 1
        else:
            frame = t.output + t.queued
            put16(frame, HEADER_BYTES - LENGTH_BYTES + items[i].len)
            srp.put32(frame + LENGTH_BYTES, items[i].endpoint.addr)
            put16(frame + PORT_AT, items[i].endpoint.port)
            memcpy(frame + HEADER_BYTES, items[i].data, items[i].len)
            t.queued += HEADER_BYTES + items[i].len
    return kept

cdef inline void flush(Tunnel *t, int64_t now_us) noexcept nogil:
    """Sends the queue or a keep-alive. receive() notices a broken connection."""
    cdef ssize_t sent
    if t.queued == 0 and now_us - t.sent_us >= KEEP_ALIVE_US:
        put16(t.output, 0)
        t.queued = LENGTH_BYTES
    sent = send(t.fd, t.output, t.queued, MSG_NOSIGNAL) if t.queued != 0 else 0
    if sent > 0:
        t.sent_us = now_us
        t.queued -= <uint32_t>sent
        memmove(t.output, t.output + sent, t.queued)

cdef inline int64_t timeout_us(const Tunnel *t) noexcept nogil:
    """The longest time until the next flush."""
    return RETRY_US if t.queued != 0 else KEEP_ALIVE_US
