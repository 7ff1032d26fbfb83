"""Publishes a packet of the application's outbox, and asks another peer to confirm that it has it.

The request is an ordinary query that nobody relays, so every node can respond. A node that knows
receipts (query.pxd) responds without the payload.
"""
from libc.stdint cimport uint8_t, uint32_t

from srpnode.core cimport output, publish, query, selection, srp, state, validation
from srpnode.core.state cimport Choice, Packet, State

cdef enum:
    NODES_PER_PUBLISH = 2       # see selection.choose_for_publish

cdef inline bint is_better_witness(State *s, const srp.Peer *p,
                                   const srp.Peer *other) noexcept nogil:
    """Prefers nodes that respond, then nodes with cookies.

    Reference peers give no cookie, and stop passing on a packet once they have answered a query for
    it. So the same one is always asked, and the others keep their copies.
    """
    if validation.is_silent(s, p) != validation.is_silent(s, other):
        return validation.is_silent(s, other)
    return other.cookie == srp.NO_COOKIE \
        and (p.cookie != srp.NO_COOKIE or srp.memcmp(p.id, other.id, 32) < 0)

cdef inline srp.Peer *choose_node(State *s) noexcept nogil:
    """A bootstrap node, or NULL. Equally good nodes share the queries, which they rate limit."""
    cdef uint32_t i, count = s.peers.indexed_count, first = state.draw_below(s, count)
    cdef srp.Peer *best = NULL
    cdef srp.Peer *p
    for i in range(count):
        p = &s.peers.peer[s.peers.indexed[(first + i) % count]]
        if best == NULL or is_better_witness(s, p, best):
            best = p
    return best

cdef inline void ask_for_receipt(State *s, srp.Peer *p, Packet *packet,
                                 bint with_packet) noexcept nogil:
    cdef output.Writer w
    cdef uint8_t question = query.QUESTION_DIGIT, receipt = query.RECEIPT
    if with_packet:
        output.add_hop(packet)
        output.send(s, p, packet.data, packet.frame.size, output.COMMON)
    output.start(&w, srp.QUERY)
    output.renew_ids(s)
    output.set_new_id(s, &w)
    output.copy_field(&w, srp.CLUSTER_ID, packet)
    output.set_field(&w, srp.USR2, &receipt, 1)
    output.set_field(&w, srp.USR3, <uint8_t *>w.id, 32)
    output.set_field(&w, srp.USR4, &question, 1)
    w.draft.hops = srp.HOPS_MAX
    w.message.has = srp.WANTED_ID
    srp.copy_id(w.message.wanted_id, packet.data + packet.frame.field[srp.PACKET_ID].at)
    if output.write(s, &w) and output.send_with_cookie(s, p, w.data, w.size, output.URGENT):
        query.expect_answer(s, srp.hash(&s.key, w.id, 32))

cdef inline int hand_over(State *s, Packet *packet) noexcept nogil:
    """Sends a packet, for the first time or again. Returns 0 or a negative errno.

    The confirmation comes as an event. A member may give it while no node responds.
    """
    cdef Choice members, nobody
    cdef int result = publish.publish(s, packet)
    cdef bint is_repeated = result == -srp.EEXIST or result == -srp.EAGAIN
    cdef srp.Peer *node = choose_node(s)
    if result < 0 and not is_repeated:
        return result
    if node != NULL:
        ask_for_receipt(s, node, packet, is_repeated or s.peers.indexed_count > NODES_PER_PUBLISH)
    if node == NULL or (is_repeated and validation.is_silent(s, node)):
        members.count = nobody.count = 0
        selection.take_round_robin(s, &members, packet.subcluster, 1, &nobody)
        if members.count != 0 and members.peer[0].cookie != srp.NO_COOKIE:
            ask_for_receipt(s, members.peer[0], packet, True)
    return 0
