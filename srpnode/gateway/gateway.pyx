"""What Python asks of the gateway for browsers. A process has one, and one thread uses it."""

import os
import socket

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

cdef extern from "counts.h" nogil:
    enum:
        WEB_COUNTERS
    uint64_t web_count[]
    const char *web_counter_name(unsigned int counter)

cdef extern from "dtls.h" nogil:
    uint32_t web_dtls_make_certificate(char *pem, uint32_t room)

cdef extern from "session.h" nogil:
    ctypedef struct web_limits:
        uint32_t sessions
        uint32_t per_address
        uint32_t per_prefix
        uint32_t connections_per_minute
        uint32_t bytes_per_second
        uint64_t memory_bytes
    void web_sessions_end_denied()
    uint32_t web_sessions_count()

cdef extern from "access.h" nogil:
    ctypedef struct srp_edge:
        pass
    void web_access_set(const srp_edge *edges, uint32_t count)

cdef extern from "admission.h" nogil:
    void web_admission_set(bint requires_token, bint is_exhausted, int64_t mark_ms)
    void web_admission_revoke(const char *hashes, size_t size)

cdef extern from "meter.h" nogil:
    ctypedef struct srp_application:
        uint64_t in_bytes
        uint64_t out_bytes
        uint64_t dropped
    ctypedef struct srp_applications:
        uint32_t count
        srp_application *slot
    srp_applications web_applications
    void web_meter_reset(uint64_t bytes_per_second)
    void web_meter_add_application(const uint8_t *cluster_id, uint64_t bytes_per_second)

cdef extern from "relay.h" nogil:
    enum:
        WEB_NODES_MAX
    ctypedef struct web_node:
        uint32_t address
        uint32_t inside
        uint16_t port
        uint16_t probe_port
        uint16_t advertised_port
        bint is_local
    void web_relay_set_nodes(const web_node *nodes, uint32_t count)

cdef extern from "loop.h" nogil:
    ctypedef struct web_settings:
        int udp_fd
        int tcp_fd
        int unix_fd
        uint16_t first_port
        uint32_t network
        web_limits limits
    int web_start(const web_settings *settings, const char *pem, uint32_t pem_size,
                  uint8_t *fingerprint)
    void web_serve(int wake_fd, uint32_t timeout_ms)
    void web_stop()

cdef bytes denied_edges  # access.c points into them


def make_certificate():
    """A new key with its certificate, as PEM text."""
    cdef char pem[4096]
    cdef uint32_t size = web_dtls_make_certificate(pem, sizeof(pem))
    if size == 0:
        raise RuntimeError("OpenSSL makes no certificate")
    return pem[:size]


def start(bytes pem, *, int udp_fd, int tcp_fd, uint16_t session_port, uint32_t network,
          uint32_t sessions, uint32_t sessions_per_address, uint32_t sessions_per_prefix,
          uint32_t connections_per_minute, uint32_t bytes_per_second, int unix_fd=-1,
          uint64_t memory_bytes=0):
    """Takes the sockets. Returns the fingerprint of the certificate, 32 bytes. Raises OSError."""
    cdef uint8_t fingerprint[32]
    cdef web_settings settings
    settings.udp_fd = udp_fd
    settings.tcp_fd = tcp_fd
    settings.unix_fd = unix_fd
    settings.first_port = session_port
    settings.network = network
    settings.limits.sessions = sessions
    settings.limits.per_address = sessions_per_address
    settings.limits.per_prefix = sessions_per_prefix
    settings.limits.connections_per_minute = connections_per_minute
    settings.limits.bytes_per_second = bytes_per_second
    settings.limits.memory_bytes = memory_bytes
    result = web_start(&settings, pem, <uint32_t>len(pem), fingerprint)
    if result < 0:
        raise OSError(-result, os.strerror(-result))
    return fingerprint[:32]


def set_denied(bytes edges not None):
    """Refuses new and running sessions in these ranges, as ranges.pack() packs them."""
    global denied_edges
    cdef uint32_t count = <uint32_t>(len(edges) // sizeof(srp_edge))
    denied_edges = edges
    web_access_set(<const srp_edge *><const char *>edges, count)
    web_sessions_end_denied()


def set_admission(bint requires_token, bint is_exhausted, int64_t mark_ms):
    """Sets which sessions reach other peers; see admission.h."""
    web_admission_set(requires_token, is_exhausted, mark_ms)


def set_revoked(bytes hashes):
    """Ends the paths of these subjects, as AccessSettings.pack_revoked() packs them."""
    web_admission_revoke(hashes, <size_t>len(hashes))


def set_bandwidth(uint64_t bytes_per_second, applications):
    """Sets the total limit, and (cluster ID, limit) of each application. Resets usage()."""
    cdef bytes cluster_id
    web_meter_reset(bytes_per_second)
    for cluster_id, limit in applications:
        if len(cluster_id) != 32:
            raise ValueError("a cluster ID has 32 bytes")
        web_meter_add_application(cluster_id, limit)


def usage():
    """The counters of all unnamed clusters, then those of each application."""
    cdef uint32_t i
    return [web_applications.slot[i] for i in range(web_applications.count + 1)]


def set_nodes(nodes):
    """Sets the identities of the node, each a nodes.Identity."""
    cdef web_node known[WEB_NODES_MAX]
    cdef uint32_t count = 0
    for node in nodes[:WEB_NODES_MAX]:
        known[count].address = int.from_bytes(socket.inet_aton(node.address), "big")
        known[count].inside = int.from_bytes(socket.inet_aton(node.inside), "big")
        known[count].port = node.port
        known[count].probe_port = node.probe_port
        known[count].advertised_port = node.advertised_port
        known[count].is_local = node.is_local
        count += 1
    web_relay_set_nodes(known, count)


def serve(int wake_fd, uint32_t timeout_ms):
    """Serves browsers until this descriptor can be read, or so long."""
    with nogil:
        web_serve(wake_fd, timeout_ms)


def stop():
    """Ends all sessions, and tells the browsers."""
    web_stop()


def counters():
    """Everything counted since the start, by the names in counters.h."""
    cdef unsigned int i
    return {(<bytes>web_counter_name(i)).decode(): web_count[i] for i in range(WEB_COUNTERS)}


def session_count():
    """Browsers that are connected now."""
    return web_sessions_count()
