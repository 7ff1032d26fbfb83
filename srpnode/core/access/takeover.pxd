"""Lets a device replace its own old endpoint, if its user has reached peers_per_subject.

1. A pong with a valid token names the peerId of another endpoint of the same subject, the holder.
   The newcomer gets no verdict yet, because a refusal would fail its program.
2. The node pings the holder, and removes it if all pings stay unanswered.
3. The node pings the newcomer again. That pong is admitted, or refused if the holder has answered.
"""
from libc.stdint cimport uint32_t, uint64_t

from srpnode.core cimport counters, dedup, output, peers, srp, state
from srpnode.core.contact cimport validation
from srpnode.core.meeting cimport deferred
from srpnode.core.state cimport Deferred, Packet, State

cdef enum:
    PINGS = 8                   # with 30 % loss each way, one live holder in 200 misses all
    PING_US = 250000
    CHECK_AGAIN_MS = 5000       # for one newcomer and holder; longer than a check

# The data of a deferred entry. Its peer is the holder.
ctypedef struct Check:
    srp.Endpoint newcomer
    uint32_t pings

cdef inline bint start_check(State *s, srp.Peer *holder, srp.Endpoint newcomer) noexcept nogil:
    cdef Check check = Check(newcomer, 1)
    cdef Deferred *entry = deferred.add(s, deferred.TAKEOVER, holder, holder, PING_US)
    if entry == NULL:
        return False
    srp.memcpy(entry.data, &check, sizeof(check))
    validation.ask_again(s, holder)
    return True

cdef inline bint postpone_refusal(State *s, const Packet *pong, uint64_t subject) noexcept nogil:
    """Checks the holder of a pong's peerId. Returns whether the verdict waits for that check.

    The pong is then dropped, and counts as drop_name_taken.
    """
    cdef srp.Peer *holder = srp.peer_named(&s.peers, pong.message.responder_peer_id)
    cdef uint64_t key
    cdef bint is_checking
    if holder == NULL or holder.issuer == 0 or holder.subject != subject:
        return False
    key = srp.endpoint_hash(&s.peers, pong.source) \
        ^ srp.hash_word(&s.key, srp.handle_of(&s.peers, holder))
    if dedup.remember(s, &s.dedup.others, key, CHECK_AGAIN_MS):
        is_checking = start_check(s, holder, pong.source)
    else:
        is_checking = holder.deferred != 0 and validation.has_unanswered_ping(holder)
    if is_checking:
        state.drop(s, counters.DROP_NAME_TAKEN)
    return is_checking

cdef inline void ask_newcomer(State *s, srp.Endpoint at) noexcept nogil:
    cdef output.Writer w
    cdef uint32_t allowance = 1  # its pong has proved the endpoint
    if validation.write_question(s, &w, at, True):
        output.probe(s, at, w.data, w.size, &allowance)

cdef inline bint continue_check(State *s, Deferred *entry) noexcept nogil:
    """Returns whether the entry stays for another ping."""
    cdef srp.Peer *holder = srp.peer_of(&s.peers, entry.peer)
    cdef bint is_silent = holder != NULL and validation.has_unanswered_ping(holder)
    cdef Check check
    srp.memcpy(&check, entry.data, sizeof(check))
    if is_silent and check.pings < PINGS:
        validation.ask_again(s, holder)
        check.pings += 1
        srp.memcpy(entry.data, &check, sizeof(check))
        entry.due_us = s.now.us + PING_US
        return True
    if is_silent:
        peers.depart(s, holder)
    ask_newcomer(s, check.newcomer)
    return False
