"""Checks that a direct path in use carries streams, by sending it the probe of relay_probe.pxd.

A pong does not show that: a peer answers the pings of any source, but takes streams only from
endpoints that it has validated, and ours may not be the one that it expects.

Route.unanswered counts the probes since the last answer. Above UNANSWERED_MAX the path is mute.
paths.pxd leaves a mute path once a relay answers, and returns only after the answer to a probe.
"""
from libc.stdint cimport int64_t

from srpnode.core cimport srp
from srpnode.core.client cimport confirmation, relay_probe
from srpnode.core.contact cimport validation
from srpnode.core.state cimport Route, State

cdef enum:
    INTERVAL_US = 3000000
    UNANSWERED_MAX = 6

cdef inline bint is_mute(const Route *r) noexcept nogil:
    return r.unanswered > UNANSWERED_MAX

cdef inline int64_t due_us(const Route *r, const srp.Peer *p) noexcept nogil:
    if r.unanswered == 0:
        return confirmation.latest_us(r, r.checked_us) + INTERVAL_US
    if is_mute(r):
        return r.checked_us + INTERVAL_US
    return r.checked_us + validation.timeout_us(p)

cdef inline void send(State *s, Route *r, srp.Peer *p) noexcept nogil:
    relay_probe.send(s, r, p)
    r.checked_us = s.now.us
    r.unanswered += 1

cdef inline void reset(Route *r) noexcept nogil:
    r.unanswered = 0
