/* Counters of the gateway. Every datagram that it drops has one with the reason. */
#ifndef WEB_COUNTS_H
#define WEB_COUNTS_H

#include <stdint.h>

/* clang-format off */
#define WEB_COUNTS(X)                                                                           \
    X(IN_STUN, in_stun)                 /* requests for the own address */                      \
    X(IN_CHECKS, in_checks)             /* connectivity checks of ICE */                        \
    X(IN_HELLOS, in_hellos)             /* ClientHellos, most without a cookie */               \
    X(IN_RECORDS, in_records)           /* other datagrams of DTLS */                           \
    X(KNOCKS, knocks) /* packets of SRP: `srpnode doctor` finds out whether we are reachable */ \
    X(CONNECTIONS, connections)         /* browsers that returned the cookie */                 \
    X(OPENED, opened)                   /* sessions with a channel */                           \
    X(ENDED, ended)                                                                             \
    X(RESUMED, resumed)                 /* sessions that got their endpoint back */             \
    X(MOVED, moved)                     /* browsers that changed their network */               \
    X(FROM_PAGES, from_pages)           /* datagrams */                                         \
    X(FROM_PAGES_BYTES, from_pages_bytes)                                                       \
    X(TO_PAGES, to_pages)                                                                       \
    X(TO_PAGES_BYTES, to_pages_bytes)                                                           \
    X(TUNNELS, tunnels) /* TCP sessions opened by Python and Node.js clients */ \
    X(TCP_ACCEPTED, tcp_accepted) /* TCP connections accepted */ \
    X(TCP_CLOSED, tcp_closed) /* TCP connections closed */ \
    X(TCP_ERRORS, tcp_errors) /* failures to accept: out of descriptors or memory */ \
    X(DROP_TCP_LIMIT, drop_tcp_limit) /* TCP connections above a connection limit */ \
    X(DROP_TCP_TIMEOUT, drop_tcp_timeout) /* TCP connections without a session in time */ \
    X(DROP_TCP_FRAME, drop_tcp_frame) /* TCP connections closed for an oversized frame */ \
    X(DROP_MALFORMED, drop_malformed)   /* neither STUN nor DTLS, or broken */                  \
    X(DROP_UNKNOWN, drop_unknown)       /* DTLS of no session: it ended, or we restarted */     \
    X(DROP_DENIED, drop_denied) /* connections that [access] refuses */ \
    X(DROP_SESSIONS, drop_sessions)     /* connections above `sessions` */                      \
    X(DROP_ADDRESS, drop_address)       /* connections above `sessions_per_address` */          \
    X(DROP_PREFIX, drop_prefix)         /* connections above `sessions_per_prefix` */           \
    X(DROP_RATE, drop_rate)             /* connections too fast after one another */            \
    X(DROP_NO_PORT, drop_no_port)       /* connections without a free port */                   \
    X(DROP_MESSAGE, drop_message)       /* messages that are no datagram */                     \
    X(DROP_NOT_INTRODUCED, drop_not_introduced) /* datagrams to an endpoint that is foreign */  \
    X(DROP_UNANSWERED, drop_unanswered) /* datagrams to an endpoint that never answered */      \
    X(DROP_UNWANTED, drop_unwanted)     /* datagrams from an endpoint that is foreign */        \
    X(DROP_BANDWIDTH, drop_bandwidth) /* datagrams above `bytes_per_second` */ \
    X(DROP_SLOW, drop_slow)             /* datagrams for a browser that takes too little */     \
    X(DROP_SEND, drop_send)             /* datagrams that the kernel refused */
/* clang-format on */

enum web_counter {
#define X(name, text) WEB_##name,
    WEB_COUNTS(X)
#undef X
        WEB_COUNTERS
};

extern uint64_t web_count[WEB_COUNTERS];
const char *web_counter_name(unsigned counter); /* "in_stun", … */

#endif
