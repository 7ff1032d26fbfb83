/* One QUIC connection, without I/O: the caller passes datagrams and the time.
 *
 * The core chooses the path, so ngtcp2 sees one constant address and never migrates. The carrier
 * names the connection, so QUIC's own connection IDs are empty. Only the client opens streams. */
#ifndef QUIC_CONNECTION_H
#define QUIC_CONNECTION_H

#include "carrier.h"
#include "datagram.h"
#include "streams.h"
#include "tls.h"

enum {
    QUIC_BURST_MAX = 47, /* carriers that fit one GSO run */
    QUIC_TOKEN_BYTES = 20
};

typedef enum quic_state {
    QUIC_CONNECTING,
    QUIC_OPEN,
    /* The ways to end. */
    QUIC_CLOSED,
    QUIC_TIMED_OUT,
    QUIC_REJECTED, /* the TLS handshake failed at either end */
    QUIC_FAILED    /* a protocol error, or no memory */
} quic_state;

typedef struct quic_setup {
    quic_route route;
    quic_keys keys;
    uint8_t
        token[QUIC_TOKEN_BYTES]; /* the destination connection ID of the client's first packet */
    bool is_server;
} quic_setup;

typedef struct quic_connection {
    quic_streams streams;
    quic_route route;
    quic_tls tls;
    quic_state state;
    uint8_t binding[32]; /* of the TLS session, once it is open */
    ngtcp2_ccerr error;
    bool owes_close; /* CONNECTION_CLOSE with this error is still to be sent */
    int path_error;  /* of the last refused burst; the caller sets it */
    uint64_t now_ns;
    uint64_t close_ns; /* when a requested close takes effect */
    uint64_t due_ns;   /* of the next quic_send(); set it to 0 after changing a stream */
} quic_connection;

/* Carriers for one peer, adjacent in memory. */
typedef struct quic_burst {
    uint32_t count, bytes;
    srp_datagram item[QUIC_BURST_MAX];
    uint8_t data[QUIC_BURST_MAX * QUIC_CARRIER_MAX];
} quic_burst;

/* Returns NULL if memory runs out or GnuTLS refuses the settings. */
quic_connection *quic_new(const quic_setup *setup, uint64_t now_ns);
void quic_free(quic_connection *c);

/* Handles a carrier that quic_read_carrier() has read. */
void quic_receive(quic_connection *c, const uint8_t *data, const srp_frame *frame, uint64_t now_ns);

/* Runs the timers, and writes as many carriers as pacing allows at once. */
void quic_send(quic_connection *c, quic_burst *burst, uint64_t now_ns);

/* Closes the connection after the other end has had time to get its last acknowledgements. */
void quic_close(quic_connection *c, uint64_t now_ns);

#endif
