/* Counters of the gateway. Every datagram that it drops has one with the reason. */
#ifndef WEB_COUNTS_H
#define WEB_COUNTS_H

#include <stdint.h>

/* clang-format off */
#define WEB_COUNTS(X)                                                                           \
    X(IN_STUN, in_stun)                 /* STUN binding requests */                                \
    X(IN_CHECKS, in_checks)             /* ICE connectivity checks */                              \
    X(IN_HELLOS, in_hellos)             /* DTLS ClientHellos */                                    \
    X(IN_RECORDS, in_records)           /* other DTLS datagrams */                                 \
    X(KNOCKS, knocks)                   /* reachability probes of `srpnode doctor` */              \
    X(CONNECTIONS, connections)         /* clients that returned the DTLS cookie */                \
    X(OPENED, opened)                   /* sessions opened */                                      \
    X(ENDED, ended)                     /* sessions closed */                                      \
    X(RESUMED, resumed)                 /* sessions that regained their previous endpoint */       \
    X(MOVED, moved)                     /* sessions whose client changed its address */            \
    X(FROM_PAGES, from_pages)           /* datagrams received from clients */                      \
    X(FROM_PAGES_BYTES, from_pages_bytes) /* payload bytes received from clients */                \
    X(TO_PAGES, to_pages)               /* datagrams sent to clients */                            \
    X(TO_PAGES_BYTES, to_pages_bytes)   /* payload bytes sent to clients */                        \
    X(CARRIED_BYTES, carried_bytes)     /* bytes with headers, of sessions that reach peers */     \
    X(NODE_BYTES, node_bytes)           /* the part of `carried_bytes` that the node counts */     \
    X(BYPASS_IN_BYTES, bypass_in_bytes) /* payload received that does not go to the node */        \
    X(BYPASS_OUT_BYTES, bypass_out_bytes) /* payload sent that does not come from the node */      \
    X(TUNNELS, tunnels)                 /* TCP sessions opened by Python and Node.js clients */    \
    X(TCP_ACCEPTED, tcp_accepted)       /* TCP connections accepted */                             \
    X(TCP_CLOSED, tcp_closed)           /* TCP connections closed */                               \
    X(TCP_ERRORS, tcp_errors)           /* failures to accept: out of descriptors or memory */     \
    X(DROP_TCP_LIMIT, drop_tcp_limit)   /* TCP connections above a connection limit */             \
    X(DROP_TCP_TIMEOUT, drop_tcp_timeout) /* TCP connections without a session in time */          \
    X(DROP_TCP_FRAME, drop_tcp_frame)   /* TCP connections closed for an oversized frame */        \
    X(DROP_MALFORMED, drop_malformed)   /* not valid STUN, DTLS or SCTP */                         \
    X(DROP_UNKNOWN, drop_unknown)       /* DTLS for a closed or unknown session */                 \
    X(DROP_DENIED, drop_denied)         /* connections that [access] refuses */                    \
    X(DROP_SESSIONS, drop_sessions)     /* connections above `sessions` */                         \
    X(DROP_MEMORY, drop_memory)         /* sessions refused or ended at `memory_bytes` */          \
    X(DROP_ADDRESS, drop_address)       /* connections above `sessions_per_address` */             \
    X(DROP_PREFIX, drop_prefix)         /* connections above `sessions_per_prefix` */              \
    X(DROP_RATE, drop_rate)             /* connections above `connections_per_minute` */           \
    X(DROP_NO_PORT, drop_no_port)       /* connections without a free port */                      \
    X(DROP_MESSAGE, drop_message)       /* channel messages without a valid datagram */            \
    X(DROP_NOT_INTRODUCED, drop_not_introduced) /* the destination was not introduced */           \
    X(DROP_UNANSWERED, drop_unanswered) /* the destination has never responded */                  \
    X(DROP_UNWANTED, drop_unwanted)     /* the source is unknown to the session */                 \
    X(DROP_BANDWIDTH, drop_bandwidth)   /* datagrams above `bytes_per_second` */                   \
    X(DROP_BANDWIDTH_OUT, drop_bandwidth_out) /* above `bandwidth_out_bytes_per_second` */         \
    X(DROP_APPLICATION, drop_application) /* above an application's `bytes_per_second` */          \
    X(DROP_NOT_ADMITTED, drop_not_admitted) /* the session has no valid access token */            \
    X(DROP_QUOTA, drop_quota)           /* the monthly quota is exhausted */                       \
    X(DROP_SLOW, drop_slow)             /* the client's send queue is full */                      \
    X(DROP_SUBNET_BACKLOG, drop_subnet_backlog) /* from the local subnet; send buffer half full */ \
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
