"""Steps a core from Python, for portable/driver.py. It makes no system calls."""

import errno
import socket

from libc.errno cimport EAGAIN, EEXIST, EHOSTUNREACH, EINVAL, EMSGSIZE, ENOBUFS, ENOENT, ENOSPC
from libc.stdint cimport int32_t, int64_t, uint8_t, uint16_t, uint32_t
from libc.string cimport memcpy

from srpnode.core cimport srp
from srpnode.core.control cimport commands
from srpnode.core.node cimport Node

cdef enum:
    DATAGRAM_BYTES = 65536
    BUFFER_BYTES = 67136  # as SRP_UDP_STRIDE, so that the core has the same room in both drivers

MAIN = srp.SOCKET_MAIN
POOL = srp.SOCKET_POOL
TUNNEL = -1  # in place of a socket's number

# On Windows, Python has the numbers of Winsock, which differ from those of C.
PYTHON_ERRNO = {
    EAGAIN: errno.EAGAIN, EEXIST: errno.EEXIST, EHOSTUNREACH: errno.EHOSTUNREACH,
    EINVAL: errno.EINVAL, EMSGSIZE: errno.EMSGSIZE, ENOBUFS: errno.ENOBUFS, ENOENT: errno.ENOENT,
    ENOSPC: errno.ENOSPC,
}


cdef class Stepper:
    """One thread at a time may call it. Each step adds to the datagrams of take_output()."""

    cdef Node node
    cdef srp.Now now
    cdef list output
    cdef bint has_tunnel
    cdef int tunnel_scope  # of the gateway's address
    cdef uint8_t buffer[BUFFER_BYTES]

    def __cinit__(self, Node node not None):
        self.node = node
        self.output = []

    def set_time(self, int64_t mono_us, int64_t wall_ms):
        """Sets the time of the following steps."""
        self.now.mono_us = mono_us
        self.now.wall_ms = wall_ms

    def receive(self, bytes data not None, str address, uint16_t port, uint16_t number, str local):
        """Handles a datagram from address and port.

        number   of the socket: MAIN, the probe socket, or from POOL on
        local    our address to which it was sent, or ""
        """
        cdef srp.Datagram item
        item.endpoint = endpoint_of(address, port)
        if port == 0 or len(data) > DATAGRAM_BYTES or address in ("0.0.0.0", "::"):
            return  # it cannot be answered
        item.endpoint.socket = number
        item.endpoint.local = number_local(local)
        item.data = self.buffer  # the core may patch it
        item.len = <uint32_t>len(data)
        memcpy(self.buffer, <const char *>data, item.len)
        self.node.receive_batch(&item, 1, self.now)
        self.collect()

    def tick(self):
        """Runs the tasks that are due."""
        self.node.tick_at(self.now)
        self.collect()

    def command(self, uint32_t kind, bytearray data not None):
        """Runs a command in place. Returns its result; a negative one is an errno of Python."""
        cdef int32_t result = self.node.command(kind, <char *>data, len(data), self.now)
        self.collect()
        return -PYTHON_ERRNO.get(-result, -result) if result < 0 else result

    def assign(self, str address, uint16_t port, bint has_tunnel):
        """Tells the core our endpoint at a gateway, or that it uses UDP again. Returns a result."""
        cdef srp.Endpoint assigned = endpoint_of(address, port)
        self.has_tunnel = has_tunnel
        self.tunnel_scope = srp.scope_of(assigned.addr)
        return self.command(commands.ASSIGN, bytearray((<char *>&assigned)[:sizeof(assigned)]))

    def take_output(self):
        """The datagrams to send: [(number of the socket or TUNNEL, address, port, data), …]"""
        taken = self.output
        self.output = []
        return taken

    def due_us(self):
        return self.node.due_us()

    def has_events(self):
        return self.node.has_events()

    def wants_pool(self):
        return self.node.wants_pool()

    def pool_opened(self, uint32_t sockets):
        self.node.pool_opened(sockets)

    cdef int collect(self) except -1:
        cdef srp.Datagram *items = NULL
        cdef uint32_t i, count = self.node.output(&items)
        cdef srp.Endpoint to
        try:
            for i in range(count):
                to = items[i].endpoint
                number = TUNNEL if self.is_for_tunnel(to) else to.socket
                data = (<const char *>items[i].data)[:items[i].len]
                self.output.append((number, address_of(to), to.port, data))
        finally:
            self.node.output_done()
        return 0

    cdef bint is_for_tunnel(self, srp.Endpoint to) noexcept:
        """The gateway reaches neither IPv6 nor our LAN."""
        cdef int scope = srp.scope_of(to.addr)
        return self.has_tunnel and (scope == srp.SCOPE_PUBLIC or scope == self.tunnel_scope)


def unpack_endpoints(bytes packed not None):
    """Reads results of node.pack_endpoint(), end to end: [(address, port), …]"""
    cdef srp.Endpoint at
    cdef size_t i
    endpoints = []
    for i in range(<size_t>len(packed) // sizeof(at)):
        memcpy(&at, <const char *>packed + i * sizeof(at), sizeof(at))
        endpoints.append((address_of(at), at.port))
    return endpoints


cdef srp.Endpoint endpoint_of(str address, uint16_t port) except *:
    cdef bytes packed
    cdef srp.Endpoint at = srp.ipv4_endpoint(0, port)
    if ":" not in address:
        packed = socket.inet_aton(address)
        return srp.ipv4_endpoint(srp.get32(<const uint8_t *>packed), port)
    packed = socket.inet_pton(socket.AF_INET6, address.partition("%")[0])
    at.addr = srp.IPV6
    memcpy(at.addr6, <const char *>packed, 16)
    return at


cdef str address_of(srp.Endpoint at):
    cdef uint8_t packed[4]
    if srp.is_ipv6(at.addr):
        return socket.inet_ntop(socket.AF_INET6, (<const char *>at.addr6)[:16])
    srp.put32(packed, at.addr)
    return socket.inet_ntoa((<const char *>packed)[:4])


cdef uint32_t number_local(str address) except? 0:
    """The value of Endpoint.local. Of an IPv6 address, the core needs only the scope."""
    cdef srp.Endpoint at
    if not address:
        return 0
    at = endpoint_of(address, 0)
    if not srp.is_ipv6(at.addr):
        return at.addr
    if srp.scope_at(at) == srp.SCOPE_PRIVATE:
        return 1 | srp.LOCAL_PRIVATE
    return 1
