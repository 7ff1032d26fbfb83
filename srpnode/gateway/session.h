/* Browser sessions, from the returned cookie to the end: a DTLS connection, in it a data channel,
 * behind it an SRP endpoint. */
#ifndef WEB_SESSION_H
#define WEB_SESSION_H

#include "accounts.h"
#include "digest.h"
#include "dtls.h"
#include "sctp.h"
#include "port.h"

enum { WEB_SESSIONS_MAX = 16384, WEB_NODES_MAX = 16, WEB_HANDSHAKE_MS = 10000 };
enum { WEB_CONTACTS = 160 }; /* a room of limits.room_members, and some peers of other rooms */

/* An endpoint that was introduced to a session. */
typedef struct web_contact {
    uint32_t address; /* IPv4, host byte order */
    uint16_t port;
    uint8_t unanswered; /* datagrams sent to it before its first one */
    bool has_answered;
    bool is_introducer; /* a node named it as rendezvous peer */
    bool is_revoked;
    uint32_t subject; /* of its token: the upper half of the hash, which fits the padding */
    int64_t until_ms;
} web_contact;

/* Where SRP peers reach a page: a UDP port of this machine. */
typedef struct web_endpoint {
    int fd; /* -1: not open */
    uint16_t port;
    uint32_t inside;                 /* its address towards the node */
    uint64_t ticket;                 /* who knows it gets the same port again */
    uint32_t cookies[WEB_NODES_MAX]; /* from the latest pong or keep-alive of each node; 0: none */
    int64_t admitted_until_ms[WEB_NODES_MAX];
    uint64_t subject; /* of its token: the hash; 0: none */
    bool is_revoked;
    bool is_checked; /* the latest pong says that the node checks tokens */
    bool is_charged; /* its traffic counts towards the quota */
    web_contact contacts[WEB_CONTACTS];
} web_endpoint;

/* A browser may go on from another address. Whoever has seen its datagrams can send them again from
 * any address, so the gateway answers there only after the page has returned a challenge. */
typedef struct web_move {
    web_path to;
    uint64_t challenge; /* 0: the session has not moved */
    int64_t asked_ms;
} web_move;

/* What a session has exchanged with other peers. At a limit, the heaviest accounts lose first. */
typedef struct web_accounts {
    srp_account sent, received; /* payload; that of another session counts for its sender */
    srp_account control;
} web_accounts;

/* A datagram, as the limits see it. */
typedef struct web_charge {
    srp_account *account;
    uint32_t size;
    bool is_control;
} web_charge;

typedef struct web_session {
    uint32_t id; /* of its place in the table, and of all sessions that were there */
    web_link link;
    SSL *dtls; /* NULL in a tunnel */
    web_channel channel;
    web_endpoint endpoint;
    web_move move;
    web_accounts accounts;
    uint64_t user; /* hash of the username fragment in its connectivity checks; 0: unknown */
    int64_t started_ms;
    int64_t heard_ms; /* when DTLS last accepted something from the browser */
    bool has_ended;   /* it is removed at the end of the turn */
} web_session;

typedef struct web_limits {
    uint32_t sessions;                /* size of the table */
    uint32_t per_address, per_prefix; /* 0: unlimited, as the next */
    uint32_t connections_per_minute;  /* of one address */
    uint32_t bytes_per_second;        /* of one address */
    uint64_t memory_bytes;            /* of all sessions */
} web_limits;

/* Once. False: out of memory. */
bool web_sessions_start(const web_limits *limits, const srp_key *secret);

/* Ends the sessions that the access rules no longer allow. */
void web_sessions_end_denied(void);

/* NULL: there is none. */
web_session *web_session_of(uint32_t id);
web_session *web_session_at(const web_path *path);
web_session *web_session_of_user(uint64_t user); /* prefers a session in its handshake */

/* Whether the DTLS handshake of a session is unfinished. */
bool web_session_is_in_handshake(const web_session *session);

/* Starts a session. Returns NULL if a rule or a limit refuses it (counted). */
web_session *web_session_start(const web_path *path);

/* Answers a ClientHello. */
void web_session_greet(const web_datagram *datagram);

/* Handles a datagram of DTLS. */
void web_session_receive(web_session *session, const web_datagram *datagram);

/* Whether the pages of this address may exchange so much more with other peers (counted if not). */
bool web_session_allow_bytes(const web_session *session, web_charge charge);

/* Handles the answer of a page to a challenge. */
void web_session_prove(web_session *session, const uint8_t *answer, uint32_t size);

/* Has a session removed at the end of the turn. */
void web_session_end(web_session *session);

/* Ends silent sessions, sends lost flights of handshakes again. */
void web_sessions_tick(void);

/* Removes what has ended. */
void web_sessions_sweep(void);

/* Every session: start with *place = 0. NULL: that was the last. */
web_session *web_session_next(uint32_t *place);
uint32_t web_sessions_count(void);

#endif
