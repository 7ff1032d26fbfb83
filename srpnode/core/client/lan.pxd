"""Connects to members that the application has discovered on its LAN, without any introducer."""
from libc.stdint cimport uint8_t, uint32_t

from srpnode.core cimport membership, output, srp, state
from srpnode.core.client cimport routes
from srpnode.core.contact cimport reflection, validation
from srpnode.core.state cimport Route, State, Subscription

ctypedef struct Neighbour:
    srp.Endpoint endpoint
    uint8_t peer_id[32]
    uint8_t cluster_id[32]
    uint8_t subcluster_id[32]

cdef inline int meet(State *s, const Neighbour *n) noexcept nogil:
    """Makes the endpoint a local candidate and pings it once. Returns 0 or a negative errno."""
    cdef Subscription *own = membership.find_subscription(s, n.cluster_id, n.subcluster_id)
    cdef output.Writer w
    cdef uint32_t allowance
    cdef Route *r
    if own == NULL or not validation.is_port_allowed(s, n.endpoint.port):
        return -srp.EINVAL
    r = routes.get(s, n.peer_id, False)
    if r == NULL:
        return -srp.ENOBUFS
    r.candidate[state.LOCAL] = n.endpoint
    reflection.assume_nat_type(s)
    allowance = output.allow_probes(s, n.endpoint.addr, 1, False)
    if validation.write_greeting(s, &w, n.endpoint, n.cluster_id, n.subcluster_id):
        output.probe(s, n.endpoint, w.data, w.size, &allowance)
    routes.add(s, &r.shared, own)
    return 0
