/* TLS 1.3 in which both ends prove an Ed25519 key that the other already knows (RFC 7250). */
#ifndef QUIC_TLS_H
#define QUIC_TLS_H

#include <gnutls/gnutls.h>
#include <ngtcp2/ngtcp2_crypto.h>
#include <stdbool.h>

typedef struct quic_keys {
    uint8_t own[64];   /* seed and public key */
    uint8_t other[32]; /* public key */
} quic_keys;

typedef struct quic_tls {
    ngtcp2_crypto_conn_ref reference; /* first: ngtcp2 expects it at the session's user pointer */
    gnutls_session_t session;
    gnutls_certificate_credentials_t credentials;
    uint8_t expected_key[32];
} quic_tls;

/* Sets up a zeroed `tls` for a connection. Call quic_tls_free() even if it fails. */
bool quic_tls_start(quic_tls *tls, ngtcp2_conn *conn, const quic_keys *keys);

/* Writes a secret that only the two ends of this session know (RFC 9266). */
bool quic_tls_export(const quic_tls *tls, uint8_t out[32]);

void quic_tls_free(quic_tls *tls);

#endif
