/* Receives and sends batches of UDP datagrams, with recvmmsg and sendmmsg.
 *
 * These functions do not wait, do not allocate memory, and keep their state in the caller's
 * structs. Each dropped datagram has a counter with its reason. Tests replace srp_udp_calls to let
 * system calls fail.
 *
 * With UDP_GRO and UDP_SEGMENT, datagrams of one peer and one size pass the kernel as one message,
 * a run.
 *
 * With IP_PKTINFO, the kernel tells to which of our addresses a datagram was sent. This takes 5 %
 * of the time of an echo, so a machine with one address does without it.
 *
 * Datagrams that fit every link are sent with DF (IP_MTU_DISCOVER). The kernel then needs no IP
 * identification, which takes 7 % of the time of an echo. Larger datagrams are sent without DF, so
 * that links with a small MTU can fragment them.
 *
 * The main and probe sockets may each have an IPv6 twin. Datagrams name only main or probe: the
 * family of the endpoint selects the twin. */
#ifndef SRP_UDP_H
#define SRP_UDP_H

#ifndef _GNU_SOURCE
#define _GNU_SOURCE /* struct mmsghdr */
#endif

#include <netinet/in.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include "datagram.h"

enum {
    SRP_UDP_IPV6 = 258, /* index of the twins, after main, probe and the hard-NAT pool */
    SRP_UDP_SOCKETS = SRP_UDP_IPV6 + 2,
    SRP_UDP_LOCALS = 64,   /* own IPv6 addresses that peers use at one time */
    SRP_UDP_RECEIVED = 64, /* most messages of one recvmmsg */
    SRP_UDP_SENT = 256,    /* most messages of one sendmmsg */
    SRP_UDP_SORTED = 1024, /* most datagrams that are sorted together by receiver */
    SRP_UDP_RUN = 64,      /* most datagrams of a GSO run (UDP_MAX_SEGMENTS before Linux 6.9) */
    SRP_UDP_RUN_BYTES = 65000,
    SRP_UDP_SMALL = 548, /* payload of 576 bytes, which every host accepts (RFC 791) */
    /* Distance of received messages in memory: more than the 65535 bytes of a GRO run. The number
     * of cache lines is odd, so that the messages of a batch use different sets of the cache. */
    SRP_UDP_STRIDE = 67136
};

typedef struct srp_udp_calls {
    int (*recvmmsg)(int fd, struct mmsghdr *messages, unsigned count, int flags,
                    struct timespec *timeout);
    int (*sendmmsg)(int fd, struct mmsghdr *messages, unsigned count, int flags);
    int (*setsockopt)(int fd, int level, int option, const void *value, socklen_t size);
} srp_udp_calls;

extern const srp_udp_calls srp_udp_kernel; /* those of libc */

/* Counters of a loop, in an array of uint64_t. Only the loop's thread writes them. */
/* clang-format off */
#define SRP_UDP_COUNTS(X)                                                                         \
    X(TURNS, "turns")                         /* iterations of the I/O loop */                     \
    X(TICKS, "ticks")                         /* timer runs of the core */                         \
    X(COMMANDS, "commands")                   /* control commands executed */                      \
    X(BATCHES, "batches")                     /* batches passed to the core */                     \
    X(HANDLING_US, "handling_us")             /* microseconds spent handling batches */            \
    X(IDLE_BACKOFFS, "idle_backoffs")         /* sleeps while few datagrams need a response */     \
    X(POOL_SOCKETS, "pool_sockets")           /* open sockets for hole punching */                 \
    X(IN_CALLS, "in_calls")                   /* recvmmsg calls that returned data */              \
    X(IN_DATAGRAMS, "in_datagrams")           /* datagrams received */                             \
    X(IN_BYTES, "in_bytes")                   /* UDP payload bytes received */                     \
    X(IN_GRO_RUNS, "in_gro_runs")             /* coalesced (GRO) messages received */              \
    X(IN_NO_SOURCE, "in_no_source")           /* datagrams without source address or port */       \
    X(IN_ERRORS, "in_errors")                 /* recvmmsg calls that failed */                     \
    X(IN_IPV6, "in_ipv6")                     /* datagrams received over IPv6 */                   \
    X(IPV6_ADDRESSES, "ipv6_addresses")       /* own IPv6 addresses learnt from datagrams */       \
    X(OUT_CALLS, "out_calls")                 /* sendmmsg calls that sent data */                  \
    X(OUT_DATAGRAMS, "out_datagrams")         /* datagrams sent */                                 \
    X(OUT_BYTES, "out_bytes")                 /* UDP payload bytes sent */                         \
    X(OUT_GSO_RUNS, "out_gso_runs")           /* segmented (GSO) messages sent */                  \
    X(OUT_GSO_DATAGRAMS, "out_gso_datagrams") /* datagrams sent in GSO messages */                 \
    X(OUT_GSO_REFUSED, "out_gso_refused")     /* GSO messages resent as single datagrams */        \
    X(OUT_LATE_ERRORS, "out_late_errors")     /* sends retried after an earlier ICMP error */      \
    X(DROP_BUFFER_FULL, "out_drop_buffer_full") /* the send buffer is full (EAGAIN) */             \
    X(DROP_FORBIDDEN, "out_drop_forbidden")   /* refused by a firewall (EPERM, EACCES) */          \
    X(DROP_UNREACHABLE, "out_drop_unreachable") /* no route to the destination */                  \
    X(DROP_ADDRESS, "out_drop_address")       /* port 0, or the local address is gone */           \
    X(DROP_TOO_BIG, "out_drop_too_big")       /* larger than the path MTU (EMSGSIZE) */            \
    X(DROP_NO_MEMORY, "out_drop_no_memory")   /* out of kernel memory (ENOBUFS, ENOMEM) */         \
    X(DROP_NO_SOCKET, "out_drop_no_socket")   /* the sending socket is not open */                 \
    X(DROP_OTHER, "out_drop_other")           /* any other send error */
/* clang-format on */

enum srp_udp_count {
#define X(name, text) SRP_UDP_##name,
    SRP_UDP_COUNTS(X)
#undef X
        SRP_UDP_COUNT
};

const char *srp_udp_count_name(unsigned index); /* "turns", …; NULL after the last */

/* A socket of an identity. Its index is the `socket` of datagrams. */
typedef struct srp_udp_socket {
    int fd;         /* -1: not open */
    uint32_t bound; /* the address that it is bound to, 0: any */
    uint32_t local; /* our address in all its datagrams, 0: IP_PKTINFO tells */
    bool df;        /* it sends with DF now; false after srp_udp_prepare() */
} srp_udp_socket;

/* Our IPv6 addresses, numbered for srp_endpoint.local, so that a response leaves from the address
 * that the request was sent to. In a full table, a new address replaces the oldest. */
typedef struct srp_udp_locals {
    uint32_t added;
    struct in6_addr address[SRP_UDP_LOCALS];
} srp_udp_locals;

typedef union srp_udp_address {
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
} srp_udp_address;

/* Receiving. The caller sets the first group once and calls srp_udp_receiver_init(). */
typedef struct srp_udp_receiver {
    const srp_udp_calls *calls;
    uint64_t *count;               /* SRP_UDP_COUNT counters */
    const srp_udp_socket *sockets; /* SRP_UDP_SOCKETS sockets */
    srp_udp_locals *locals;        /* shared by receiver and sender; only IPv6 needs it */
    uint8_t *data;                 /* SRP_UDP_RECEIVED * SRP_UDP_STRIDE bytes */

    uint32_t most; /* most messages of the next call: few GRO runs, to fit the processor's cache */
    uint32_t got;  /* messages of the last call */
    uint32_t next; /* the next message for srp_udp_take() */
    uint32_t offset; /* and the next byte in it */
    uint16_t socket; /* of the last call */
    struct mmsghdr messages[SRP_UDP_RECEIVED];
    struct iovec vectors[SRP_UDP_RECEIVED];
    srp_udp_address sources[SRP_UDP_RECEIVED];
    _Alignas(8) uint8_t controls[SRP_UDP_RECEIVED][96];
} srp_udp_receiver;

void srp_udp_receiver_init(srp_udp_receiver *in);

/* Calls recvmmsg. Returns the number of messages, or -errno (counted). Messages of the last call
 * that were not taken are lost. */
int srp_udp_receive(srp_udp_receiver *in, uint16_t socket);

/* Takes at most max received datagrams, whose data stays in in->data. Splits GRO runs. Returns the
 * number of datagrams, 0 after the last one. */
uint32_t srp_udp_take(srp_udp_receiver *in, srp_datagram *out, uint32_t max);

/* Sending. The caller sets the first group once and calls srp_udp_sender_init(). */
typedef struct srp_udp_sender {
    const srp_udp_calls *calls;
    uint64_t *count;         /* SRP_UDP_COUNT counters */
    srp_udp_socket *sockets; /* SRP_UDP_SOCKETS sockets */
    srp_udp_locals *locals;  /* shared by receiver and sender; only IPv6 needs it */
    bool gso;                /* uses UDP_SEGMENT; false after the kernel has refused it */
    bool small_df;           /* sends small datagrams with DF; false after the kernel refused it */

    uint32_t pass;    /* the group of items that is sent now, see pass_of() */
    bool one_pass;    /* all items are of this group */
    uint32_t next;    /* the first item that has not been sent */
    uint32_t single;  /* items before this one are sent singly, because their GSO run was refused */
    int suspect;      /* errno of this refusal: GSO or a datagram may be the reason */
    uint32_t too_big; /* GSO runs refused with EMSGSIZE */
    bool repeated;    /* the item at `next` was tried twice */
    uint32_t gso_max; /* largest datagram of a GSO run; lowered when a run exceeds an MTU */
    srp_datagram sorted[SRP_UDP_SORTED];
    struct mmsghdr messages[SRP_UDP_SENT];
    struct iovec vectors[SRP_UDP_SENT];
    struct sockaddr_in destinations[SRP_UDP_SENT];
    struct sockaddr_in6 destinations6[SRP_UDP_SENT];
    _Alignas(8) uint8_t controls[SRP_UDP_SENT][64];
    struct srp_udp_span {
        uint32_t first, end; /* items of a message; items of other passes may stand between them */
        uint32_t datagrams;
    } spans[SRP_UDP_SENT];
} srp_udp_sender;

void srp_udp_sender_init(srp_udp_sender *out);

/* Sends all items. Counts those that the kernel refuses. Datagrams of the main socket come first,
 * then those of the probe socket, then those of the pool. For each of these, small datagrams come
 * first. */
void srp_udp_send(srp_udp_sender *out, const srp_datagram *items, uint32_t count);

/* The same, but groups the items by receiver first, so that they form longer runs. */
void srp_udp_send_sorted(srp_udp_sender *out, const srp_datagram *items, uint32_t count);

/* The receive buffer of a socket. */
typedef struct srp_udp_buffer {
    uint32_t drops; /* datagrams that the kernel dropped so far, also by a filter */
    bool half_full;
} srp_udp_buffer;

/* Sockets. Functions that return int return 0 or a descriptor, else -errno. */
int srp_udp_open(uint32_t addr, uint16_t port); /* opens a bound socket */
/* Sets all options. Buffers become at most as large as the system allows. */
int srp_udp_prepare(int fd, int receive_bytes, int send_bytes);
int srp_udp_set_pktinfo(int fd, bool on);
bool srp_udp_can_segment(int fd);
int srp_udp_name(int fd, uint32_t *addr, uint16_t *port); /* the bound address and port */
srp_udp_buffer srp_udp_look(int fd);
bool srp_udp_is_filtered(int fd); /* whether a filter is attached, which also causes drops */
bool srp_udp_has_room(int fd);    /* whether half of the send buffer is free */

#endif
