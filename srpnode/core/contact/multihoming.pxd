"""Keeps each peer at the IPv4 address by which it knows us, if the machine has several.

We send to a peer from the address at which its last pong arrived. A node with a floating address
does not know at first which address that should be, so the daemon pings from both. A NAT admits
only the right ping. These rules serve the peers that answer both.
"""
from srpnode.core cimport counters, srp, state
from srpnode.core.access cimport verdicts
from srpnode.core.contact cimport traits, validation
from srpnode.core.state cimport Packet, State


cdef inline bint is_at_other_address(const Packet *packet) noexcept nogil:
    """Whether a validated peer has sent to another address than the one that we send from."""
    return packet.sender != NULL and packet.source.local != packet.sender.endpoint.local \
        and not srp.is_ipv6(packet.source.addr)

cdef inline bint is_working_link(State *s, const srp.Peer *p) noexcept nogil:
    """Whether a server responds, and says that it lists the address that we send from."""
    return p.flags & srp.PEER_INDEXED and p.traits & traits.READS_VERDICTS \
        and p.verdict != verdicts.UNLISTED and not validation.is_silent(s, p)

cdef inline bint is_greeting(const Packet *ping) noexcept nogil:
    """A server sends its connection pings only to the addresses that it lists."""
    return ping.sender.flags & srp.PEER_INDEXED and srp.is_true(&ping.message, srp.IS_CONNECTION)

cdef inline bint is_stray(State *s, const Packet *packet) noexcept nogil:
    """Whether a ping or pong at our other address takes us for a stranger (counted if so).

    Such a pong would break a link, or expel a client, which shows its token only to its nodes.
    A response to such a ping would keep us in a server's table twice.
    """
    cdef const srp.Peer *p = packet.sender
    cdef bint is_so = False
    if packet.frame.type == srp.PING:
        is_so = is_working_link(s, p) and not is_greeting(packet)
    elif packet.frame.type == srp.PONG and is_working_link(s, p):
        is_so = not verdicts.mark_of(packet) & verdicts.MARK_LISTED
    elif packet.frame.type == srp.PONG:
        is_so = p.subject != 0 and packet.frame.field[srp.SIG].len <= 1
    if is_so:
        state.drop(s, counters.DROP_DUPLICATE)
    return is_so

cdef inline void follow_server(State *s, Packet *ping) noexcept nogil:
    """Pings a server from the address that it lists now. Its pong then moves the link."""
    if is_at_other_address(ping) and is_greeting(ping):
        validation.ask_source(s, ping)

cdef inline void follow(State *s, Packet *packet) noexcept nogil:
    """Changes to the address of a join or keep-alive, which a peer sends only to the one it knows.

    A packet without our cookie may be forged, so then only the peer's pong changes the address.
    """
    if not is_at_other_address(packet) or packet.frame.hops > 1:
        return
    if validation.check_cookie(s, packet):
        packet.sender.endpoint.local = packet.source.local
        validation.ask_peer(s, packet.sender, True)  # it has another cookie for this address
    elif validation.check_sender(s, packet):
        validation.ask_source(s, packet)
