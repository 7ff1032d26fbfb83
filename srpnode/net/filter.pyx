"""A filter in the kernel (classic BPF) that drops garbage before it takes room in a receive buffer.

For the filter a datagram begins with its UDP header: eight bytes, then the magic. The filter is for
main and probe sockets. The pool sockets do without it: one-byte datagrams that open a NAT arrive
there, and the core counts them.

For each socket, the kernel counts the filter's drops together with those of a full receive buffer
and those for a bad checksum (SO_MEMINFO). overruns() returns the drops of full buffers alone, for
the whole machine.
"""

import contextlib
import os

from libc.errno cimport ENOENT
from libc.errno cimport errno as c_errno
from libc.string cimport memset

cdef extern from "<linux/filter.h>" nogil:
    struct sock_filter:
        unsigned short code
        unsigned char jt
        unsigned char jf
        unsigned int k
    struct sock_fprog:
        unsigned short len
        sock_filter *filter
    enum:
        BPF_LD
        BPF_W
        BPF_LEN
        BPF_ABS
        BPF_JMP
        BPF_JGE
        BPF_JEQ
        BPF_K
        BPF_RET

cdef extern from "<sys/socket.h>" nogil:
    enum:
        SOL_SOCKET
        SO_ATTACH_FILTER
        SO_DETACH_FILTER
    int setsockopt(int fd, int level, int name, const void *value, unsigned int size)

cdef extern from "wire.h" nogil:
    enum:
        SRP_MAGIC

cdef enum:
    UDP_HEADER = 8
    SHORTEST = 45       # the shortest packet: 23 bytes of numbers and eleven lengths of two bytes
    WHOLE = 0x40000     # bytes to accept: more than any datagram has
    STEPS = 6

SHORTEST_PACKET = SHORTEST
SNMP = "/proc/self/net/snmp"
SNMP6 = "/proc/self/net/snmp6"
FULL = ("RcvbufErrors", "MemErrors")  # the socket's own limit, and net.ipv4.udp_mem


def attach(int fd):
    """From now on this UDP socket receives only datagrams that can be packets. Raises OSError."""
    cdef sock_filter program[STEPS]
    cdef sock_fprog whole
    memset(program, 0, sizeof(program))
    program[0].code = BPF_LD | BPF_W | BPF_LEN
    program[1].code = BPF_JMP | BPF_JGE | BPF_K
    program[1].k = UDP_HEADER + SHORTEST
    program[1].jf = 3
    program[2].code = BPF_LD | BPF_W | BPF_ABS
    program[2].k = UDP_HEADER
    program[3].code = BPF_JMP | BPF_JEQ | BPF_K
    program[3].k = <unsigned int>SRP_MAGIC
    program[3].jf = 1
    program[4].code = BPF_RET | BPF_K
    program[4].k = WHOLE
    program[5].code = BPF_RET | BPF_K  # 0 bytes: drops it
    whole.len = STEPS
    whole.filter = program
    if setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &whole, sizeof(whole)) < 0:
        raise OSError(c_errno, os.strerror(c_errno))


def detach(int fd):
    """Removes the filter, if there is one. Raises OSError."""
    cdef int nothing = 0
    cdef int result = setsockopt(fd, SOL_SOCKET, SO_DETACH_FILTER, &nothing, sizeof(nothing))
    if result < 0 and c_errno != ENOENT:
        raise OSError(c_errno, os.strerror(c_errno))


def overruns():
    """UDP datagrams that found a receive buffer full, on the whole machine since its start.

    None: the kernel does not tell.
    """
    with contextlib.suppress(OSError, ValueError), open(SNMP, encoding="ascii") as file:
        names, values = [line.split() for line in file if line.startswith("Udp:")]
        ipv4 = [int(value) for name, value in zip(names, values) if name in FULL]
        return sum(ipv4) + _ipv6_overruns() if ipv4 else None
    return None


def _ipv6_overruns():
    """A kernel without IPv6 lacks the file."""
    with contextlib.suppress(FileNotFoundError), open(SNMP6, encoding="ascii") as file:
        rows = [line.split() for line in file]
        return sum([int(value) for name, value in rows if name.removeprefix("Udp6") in FULL])
    return 0
