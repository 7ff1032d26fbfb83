"""A Choice is a short list of peers, such as the receivers of one packet."""
from libc.stdint cimport uint32_t

from srpnode.core cimport srp
from srpnode.core.contact.validation cimport is_validated
from srpnode.core.state cimport Choice, State

cdef enum:
    CHOICE_MAX = 256

cdef inline void add(Choice *choice, srp.Peer *p) noexcept nogil:
    if choice.count < CHOICE_MAX:
        choice.peer[choice.count] = p
        choice.count += 1

cdef inline void remove(Choice *choice, const srp.Peer *p) noexcept nogil:
    cdef uint32_t i
    for i in range(choice.count):
        if choice.peer[i] == p:
            choice.count -= 1
            choice.peer[i] = choice.peer[choice.count]
            return

cdef inline bint has(const Choice *choice, uint32_t count, const srp.Peer *p) noexcept nogil:
    """Whether a peer is among the first `count` of a choice."""
    cdef uint32_t i
    for i in range(count):
        if choice.peer[i] == p:
            return True
    return False

cdef inline bint is_free(State *s, const Choice *choice, const Choice *exclude,
                         const srp.Peer *p) noexcept nogil:
    return is_validated(s, p) and not has(choice, choice.count, p) \
        and not has(exclude, exclude.count, p)
