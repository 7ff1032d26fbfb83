/* Carries QUIC datagrams in ordinary stream packets, which every relay forwards.
 *
 * QUIC needs 1200 bytes and the message field holds 1024, so the datagram continues in fields that
 * relays do not read: docs/internals/delivery-protocol.md has the layout. */
#ifndef QUIC_CARRIER_H
#define QUIC_CARRIER_H

#include "wire.h"

enum {
    QUIC_DATAGRAM_MAX = 1216,
    QUIC_CARRIER_MAX = 1366 /* the stream packet around the largest datagram */
};

/* The part of a carrier that is the same throughout a connection. */
typedef struct quic_route {
    uint64_t connection_id;
    uint8_t cluster_id[32], receiver[32], sender[32];
    uint8_t cluster_bytes;
} quic_route;

/* Writes the carrier of a QUIC datagram. Returns its size. */
uint32_t quic_wrap(const quic_route *route, const uint8_t *datagram, uint32_t size, uint8_t *out);

/* Returns the connection ID of a carrier that is addressed to `receiver`, else 0.
 * frame: as for srp_decode_next() */
uint64_t quic_read_carrier(const uint8_t *data, uint32_t size, const uint8_t receiver[32],
                           srp_frame *frame);

/* Copies the QUIC datagram out of a carrier. Returns its size, or 0 if bytes are missing. */
uint32_t quic_unwrap(const uint8_t *data, const srp_frame *frame, uint8_t out[QUIC_DATAGRAM_MAX]);

#endif
