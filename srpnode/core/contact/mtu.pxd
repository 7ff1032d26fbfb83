"""Measures the largest datagram that reaches a peer and comes back (after RFC 8899).

A probe is a ping with trailing padding. A 13th digit of its pingId names its size, so the pong of
any implementation tells which probe arrived. We pad our pongs alike, to test the return path.

The first rounds send only a full-size probe, which nearly always arrives. Later rounds send every
size above the best one so far. A path that answers no probe has no known limit.
"""
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t

from srpnode.core cimport counters, output, srp, state
from srpnode.core.contact cimport validation
from srpnode.core.state cimport Packet, State

cdef enum:
    SIZES = 12
    FULL_ROUNDS = 2
    ROUNDS = 5
    DONE = ROUNDS + 1
    DIGIT_AT = 12               # in the pingId
    LIMIT_US = 30000000         # a limit is measured again after this time

cdef inline uint16_t size_of(uint32_t step) noexcept nogil:
    """A full packet, the payloads for IPv4 MTUs of 1420 down to 1260, and two last resorts."""
    if step == 0:
        return srp.DATAGRAM_MAX
    if step < 10:
        return <uint16_t>(1412 - 20 * step)
    return 1000 if step == 10 else 548

cdef inline uint16_t probed_size(const srp.Message *m) noexcept nogil:
    """The size that the pingId of a ping or pong names, or 0."""
    cdef uint32_t digit, step
    if not srp.has(m, srp.PING_ID) or m.ping_id[DIGIT_AT] == 0:
        return 0
    digit = <uint8_t>m.ping_id[DIGIT_AT]
    step = digit - c'0' if digit <= c'9' else digit - c'a' + 10
    return size_of(step) if step < SIZES else 0

cdef inline uint32_t pad(uint8_t *data, uint32_t size, uint32_t wanted) noexcept nogil:
    if size < wanted:
        srp.memset(data + size, 0, wanted - size)
    return max(size, wanted)

cdef inline uint32_t pad_pong(const Packet *ping, uint8_t *pong, uint32_t size) noexcept nogil:
    """Makes the answer to a probe as large as the probe. Returns the size of the pong."""
    return pad(pong, size, ping.size) if probed_size(&ping.message) == ping.size else size

cdef inline void send_probe(State *s, srp.Peer *p, uint32_t step) noexcept nogil:
    cdef output.Writer w
    validation.start_question(s, &w, p.endpoint, True)
    w.message.ping_id[DIGIT_AT] = <char>(c'0' + step if step < 10 else c'a' + step - 10)
    w.message.ping_id[DIGIT_AT + 1] = 0
    if output.write(s, &w):
        output.send_with_cookie(s, p, w.data, pad(w.data, w.size, size_of(step)), output.URGENT)

cdef inline void forget(srp.Peer *p) noexcept nogil:
    p.mtu_round = 0
    p.mtu_best = 0
    p.max_datagram = 0
    p.mtu_due_us = 0

cdef inline bint fits(uint32_t size, uint16_t max_datagram) noexcept nogil:
    return max_datagram == 0 or size <= max_datagram

cdef inline void note_pong(const Packet *pong) noexcept nogil:
    cdef srp.Peer *p = pong.sender
    p.mtu_best = max(p.mtu_best, probed_size(&pong.message))
    if p.mtu_best == srp.DATAGRAM_MAX:
        p.max_datagram = srp.DATAGRAM_MAX

cdef inline int64_t measure(State *s, srp.Peer *p) noexcept nogil:
    """Sends the probes that are due. Returns the time of the next round."""
    cdef uint32_t step, steps
    if p.max_datagram == srp.DATAGRAM_MAX:
        return s.now.us + state.MINUTE_US
    if s.now.us < p.mtu_due_us:
        return p.mtu_due_us
    if p.mtu_round < ROUNDS:
        steps = 1 if p.mtu_round < FULL_ROUNDS else SIZES
        for step in range(steps):
            if size_of(step) > p.mtu_best:
                send_probe(s, p, step)
        p.mtu_round += 1
        p.mtu_due_us = s.now.us + validation.timeout_us(p)
        return p.mtu_due_us
    if p.mtu_round == DONE:  # one probe tells whether the limit has gone
        send_probe(s, p, 0)
    else:
        s.counter[counters.PATHS_NARROW] += p.mtu_best != 0
    p.mtu_round = DONE
    p.max_datagram = p.mtu_best
    p.mtu_due_us = s.now.us + LIMIT_US
    return p.mtu_due_us
