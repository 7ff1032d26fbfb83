"""IPv6 endpoints, in the core's tables and on the wire.

Limits count by `Endpoint.addr` and by its /24. For IPv6, addr is a keyed hash: 20 bits of the /48,
then 8 bits of the /64. So a /64 counts as one address and a /48 as one network.

Reference peers understand only IPv4 in messages. A pong, introduction or join therefore carries an
IPv6 endpoint in usr2, and a placeholder in its message.
"""
from libc.stdint cimport uint8_t, uint16_t, uint32_t

from srpnode.core cimport srp
from srpnode.core.state cimport Packet, State

cdef enum:
    WIRE_BYTES = 18             # address, then port in network byte order
    NETWORK_BYTES = 6           # /48
    SUBNET_BYTES = 8            # /64

cdef inline void adopt(const State *s, srp.Endpoint *at) noexcept nogil:
    """Computes the addr of an IPv6 endpoint that comes from outside the core."""
    if srp.is_ipv6(at.addr):
        at.addr = srp.IPV6 | <uint32_t>(srp.hash(&s.key, at.addr6, NETWORK_BYTES) & 0x0fffff00) \
            | <uint8_t>srp.hash(&s.key, at.addr6, SUBNET_BYTES)

cdef inline bint read(const State *s, const uint8_t *data, srp.Endpoint *at) noexcept nogil:
    """Reads WIRE_BYTES. Returns whether they hold a unicast address."""
    at.addr = srp.IPV6
    srp.memcpy(at.addr6, data, 16)
    at.port = <uint16_t>(data[16] << 8 | data[17])
    at.socket = srp.SOCKET_MAIN
    at.local = 0
    adopt(s, at)
    return srp.scope_at(at[0]) != srp.SCOPE_INVALID

cdef inline void write(srp.Endpoint at, uint8_t *data) noexcept nogil:
    srp.memcpy(data, at.addr6, 16)
    data[16] = <uint8_t>(at.port >> 8)
    data[17] = <uint8_t>at.port

cdef inline srp.Endpoint named_in(const State *s, const Packet *packet) noexcept nogil:
    """The endpoint, of either family, that a pong, introduction or join describes."""
    cdef srp.Span wide = packet.frame.field[srp.USR2]
    cdef srp.Endpoint at
    if wide.len == WIRE_BYTES and read(s, packet.data + wide.at, &at):
        return at
    return srp.ipv4_endpoint(packet.message.address, packet.message.port)

cdef inline srp.Endpoint own(const State *s) noexcept nogil:
    """Our advertised endpoint. It is IPv6 if NAT discovery ran over IPv6."""
    cdef srp.Endpoint at = srp.ipv4_endpoint(0, s.me.port)
    at.addr = s.me.address
    srp.memcpy(at.addr6, s.me.address6, 16)
    return at
