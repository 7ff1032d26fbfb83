"""Chooses the servers that get a packet. selection.pxd chooses members and other peers.

    a new publish, in a server   its siblings and two other servers (take_servers)
    a publish, in a client       two indexed peers if it is the client's own, and one if it is from
                                 a peer that reaches no server (take_for_publish)
    a join, lookup or query      random indexed peers, one for each call of take_indexed
"""
from libc.stdint cimport uint32_t

from srpnode.core cimport srp, state
from srpnode.core.access cimport permissions
from srpnode.core.choices cimport add, is_free
from srpnode.core.client cimport routes
from srpnode.core.contact.validation cimport is_silent, is_validated
from srpnode.core.servers cimport links
from srpnode.core.state cimport Choice, State

cdef enum:
    CANDIDATES_MAX = 8          # indexed peers that one choice looks at

cdef inline void take_indexed(State *s, Choice *choice, const Choice *exclude) noexcept nogil:
    """Adds one indexed peer, if possible one that answers. So packets reach all indexed peers."""
    cdef uint32_t i
    cdef uint32_t n = s.peers.indexed_count
    cdef uint32_t at = state.draw_below(s, n)
    cdef srp.Peer *p
    cdef srp.Peer *chosen = NULL
    for i in range(min(n, <uint32_t>CANDIDATES_MAX)):
        p = &s.peers.peer[s.peers.indexed[(at + i) % n]]
        if is_free(s, choice, exclude, p) and (chosen == NULL or not is_silent(s, p)):
            chosen = p
            if not is_silent(s, p):
                break
    if chosen != NULL:
        add(choice, chosen)

cdef inline bint is_connected(State *s, const srp.Peer *p) noexcept nogil:
    return p.flags & srp.PEER_LIVE and is_validated(s, p)

cdef inline bint are_remote_siblings(const State *s, const srp.Peer *a,
                                     const srp.Peer *b) noexcept nogil:
    """Two identities at one address are siblings if both have the relay mark.

    Reference introducers lack the mark, and may not relay to their siblings.
    Our own address shows nothing, because any number of servers may share it.
    """
    return srp.is_same_address(&a.endpoint, &b.endpoint) and a.relay_mark and b.relay_mark \
        and a.endpoint.addr not in (s.me.address, a.endpoint.local)

cdef inline bint is_served_by(const State *s, const srp.Peer *p,
                              const srp.Peer *holder) noexcept nogil:
    """Whether the identity `p` of a link is the holder of a packet, or gets it as its sibling."""
    return p == holder or (holder != NULL and are_remote_siblings(s, p, holder))

cdef inline bint is_reaching_all_servers(const srp.Peer *sibling) noexcept nogil:
    """Our sibling withholds the mark while a link is out of its reach (verdicts.mark_pong)."""
    return sibling.relay_mark

cdef inline void take_remotes(State *s, Choice *choice, const srp.Peer *origin) noexcept nogil:
    """Adds one identity each of two random servers that answer. If fewer do, it adds a silent one.

    origin: an identity whose whole server is left out, or NULL
    """
    cdef uint32_t i, n = links.count_slots(s)
    cdef uint32_t start = state.draw_below(s, n)
    cdef srp.Peer *p
    cdef srp.Peer *first = NULL
    cdef srp.Peer *silent = NULL
    for i in range(n):
        p = links.peer_in_slot(s, (start + i) % n)
        if p == NULL or is_served_by(s, p, first) or is_served_by(s, p, origin) \
                or not is_connected(s, p):
            continue
        if is_silent(s, p):
            if not permissions.is_source_denied(s, &p.endpoint):
                silent = p
            continue
        add(choice, p)
        if first != NULL:
            return
        first = p
    if silent != NULL:  # it may have just rebooted
        add(choice, silent)

cdef inline void take_servers(State *s, Choice *choice, const srp.Peer *sender) noexcept nogil:
    """Adds the identities to which a server relays a new packet.

    The identity at which a packet enters a server relays it to its siblings, and to two servers
    other than the sender's. That reaches all of up to four servers. Any others read our archive.
    If a remote identity is out of its reach, its siblings relay to other servers too.
    """
    cdef const Choice *siblings = &s.selection.siblings
    cdef uint32_t i
    cdef bint is_from_server = sender != NULL and sender.flags & srp.PEER_INDEXED
    if is_from_server and sender.is_sibling:
        if not is_reaching_all_servers(sender):
            take_remotes(s, choice, NULL)
        return
    if links.count_slots(s) != 0:
        take_remotes(s, choice, sender if is_from_server else NULL)
    for i in range(siblings.count):
        if is_connected(s, siblings.peer[i]):
            add(choice, siblings.peer[i])

cdef inline bint needs_uplink(State *s, const srp.Peer *sender) noexcept nogil:
    """Whether the sender is on our LAN and reaches no bootstrap node itself."""
    return sender != NULL and not sender.flags & srp.PEER_SERVED and routes.is_local(s, sender)

cdef inline void take_for_publish(State *s, Choice *choice, const srp.Peer *sender,
                                  const Choice *exclude) noexcept nogil:
    cdef bint is_own = sender == NULL
    if not s.is_client and s.subscriptions.count == 0:
        take_servers(s, choice, sender)
        return
    if is_own or s.subscriptions.count == 0 or needs_uplink(s, sender):
        take_indexed(s, choice, exclude)
    if is_own:
        take_indexed(s, choice, exclude)
