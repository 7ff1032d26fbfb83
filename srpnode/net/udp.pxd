# cext/udp.h: datagrams in batches. `from srpnode.net cimport udp`, then `udp.send(…)`,
# `udp.Socket`.
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from srpnode.core cimport srp

cdef extern from "udp.h" nogil:
    enum:
        SOCKETS "SRP_UDP_SOCKETS"
        IPV6 "SRP_UDP_IPV6"
        RECEIVED "SRP_UDP_RECEIVED"
        SENT "SRP_UDP_SENT"
        STRIDE "SRP_UDP_STRIDE"
        COUNT "SRP_UDP_COUNT"
        TURNS "SRP_UDP_TURNS"
        TICKS "SRP_UDP_TICKS"
        COMMANDS "SRP_UDP_COMMANDS"
        BATCHES "SRP_UDP_BATCHES"
        HANDLING_US "SRP_UDP_HANDLING_US"
        IDLE_BACKOFFS "SRP_UDP_IDLE_BACKOFFS"
        POOL_SOCKETS "SRP_UDP_POOL_SOCKETS"
        IN_DATAGRAMS "SRP_UDP_IN_DATAGRAMS"
        DROP_BUFFER_FULL "SRP_UDP_DROP_BUFFER_FULL"
    ctypedef struct Calls "srp_udp_calls":
        pass
    const Calls kernel "srp_udp_kernel"
    ctypedef struct Socket "srp_udp_socket":
        int fd
        uint32_t bound
        uint32_t local
        bint df
    ctypedef struct Locals "srp_udp_locals":
        pass
    ctypedef struct Receiver "srp_udp_receiver":
        const Calls *calls
        uint64_t *count
        const Socket *sockets
        Locals *locals
        uint8_t *data
        uint32_t most
    ctypedef struct Sender "srp_udp_sender":
        const Calls *calls
        uint64_t *count
        Socket *sockets
        Locals *locals
        bint gso
        bint small_df
    ctypedef struct Buffer "srp_udp_buffer":
        uint32_t drops
        bint half_full
    const char *count_name "srp_udp_count_name"(unsigned int index)
    void receiver_init "srp_udp_receiver_init"(Receiver *receiver)
    int receive "srp_udp_receive"(Receiver *receiver, uint16_t socket)
    uint32_t take "srp_udp_take"(Receiver *receiver, srp.Datagram *out, uint32_t max)
    void sender_init "srp_udp_sender_init"(Sender *sender)
    void send "srp_udp_send"(Sender *sender, const srp.Datagram *items, uint32_t count)
    void send_sorted "srp_udp_send_sorted"(Sender *sender, const srp.Datagram *items,
                                           uint32_t count)
    int open "srp_udp_open"(uint32_t addr, uint16_t port)
    int prepare "srp_udp_prepare"(int fd, int receive_bytes, int send_bytes)
    int set_pktinfo "srp_udp_set_pktinfo"(int fd, bint on)
    bint can_segment "srp_udp_can_segment"(int fd)
    int name "srp_udp_name"(int fd, uint32_t *addr, uint16_t *port)
    Buffer look "srp_udp_look"(int fd)
    bint is_filtered "srp_udp_is_filtered"(int fd)
    bint has_room "srp_udp_has_room"(int fd)
