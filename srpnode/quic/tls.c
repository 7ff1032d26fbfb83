#include "tls.h"

#include <ngtcp2/ngtcp2_crypto_gnutls.h>
#include <string.h>

#define PROTOCOL "srp-stream/1"
#define EXPORTER_LABEL "EXPORTER-Channel-Binding"
#define PRIORITIES                                                                                 \
    "NONE:+VERS-TLS1.3:+AES-128-GCM:+CHACHA20-POLY1305:+AEAD:+GROUP-X25519:+SIGN-EDDSA-ED25519:"   \
    "+CTYPE-RAWPK:%DISABLE_TLS13_COMPAT_MODE"

enum { KEY_BYTES = 32 };

/* The DER that precedes an Ed25519 key (RFC 8410). */
static const uint8_t public_prefix[] = {0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0};
static const uint8_t private_prefix[] = {0x30, 0x2e, 2,    1,    0, 0x30, 5, 6,
                                         3,    0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20};

static ngtcp2_conn *get_conn(ngtcp2_crypto_conn_ref *reference) { return reference->user_data; }

static int verify_key(gnutls_session_t session)
{
    const quic_tls *tls = gnutls_session_get_ptr(session);
    unsigned count = 0;
    const gnutls_datum_t *key = gnutls_certificate_get_peers(session, &count);
    bool is_expected = key != NULL && count == 1 && key->size == sizeof public_prefix + KEY_BYTES &&
                       memcmp(key->data, public_prefix, sizeof public_prefix) == 0 &&
                       memcmp(key->data + sizeof public_prefix, tls->expected_key, KEY_BYTES) == 0;
    return is_expected ? 0 : GNUTLS_E_CERTIFICATE_ERROR;
}

static bool load_own_key(quic_tls *tls, const uint8_t own[64])
{
    uint8_t public_der[sizeof public_prefix + KEY_BYTES];
    uint8_t private_der[sizeof private_prefix + KEY_BYTES];
    if (gnutls_certificate_allocate_credentials(&tls->credentials) < 0) return false;
    memcpy(mempcpy(public_der, public_prefix, sizeof public_prefix), own + KEY_BYTES, KEY_BYTES);
    memcpy(mempcpy(private_der, private_prefix, sizeof private_prefix), own, KEY_BYTES);
    int result = gnutls_certificate_set_rawpk_key_mem(
        tls->credentials, &(gnutls_datum_t){public_der, sizeof public_der},
        &(gnutls_datum_t){private_der, sizeof private_der}, GNUTLS_X509_FMT_DER, NULL, 0, NULL, 0,
        0);
    gnutls_memset(private_der, 0, sizeof private_der);
    return result >= 0;
}

bool quic_tls_start(quic_tls *tls, ngtcp2_conn *conn, const quic_keys *keys)
{
    const bool is_server = ngtcp2_conn_is_server(conn);
    const gnutls_datum_t protocol = {(uint8_t *)PROTOCOL, sizeof PROTOCOL - 1};
    const unsigned role = is_server ? GNUTLS_SERVER : GNUTLS_CLIENT;
    gnutls_session_t session;
    if (!load_own_key(tls, keys->own) ||
        gnutls_init(&session, role | GNUTLS_ENABLE_RAWPK | GNUTLS_NO_TICKETS) < 0)
        return false;
    tls->session = session;
    tls->reference = (ngtcp2_crypto_conn_ref){get_conn, conn};
    memcpy(tls->expected_key, keys->other, KEY_BYTES);
    gnutls_session_set_ptr(session, tls);
    gnutls_session_set_verify_function(session, verify_key);
    if (is_server) gnutls_certificate_server_set_request(session, GNUTLS_CERT_REQUIRE);
    ngtcp2_conn_set_tls_native_handle(conn, session);
    return gnutls_priority_set_direct(session, PRIORITIES, NULL) == 0 &&
           gnutls_credentials_set(session, GNUTLS_CRD_CERTIFICATE, tls->credentials) == 0 &&
           gnutls_alpn_set_protocols(session, &protocol, 1, GNUTLS_ALPN_MANDATORY) == 0 &&
           (is_server ? ngtcp2_crypto_gnutls_configure_server_session(session)
                      : ngtcp2_crypto_gnutls_configure_client_session(session)) == 0;
}

bool quic_tls_export(const quic_tls *tls, uint8_t out[32])
{
    return gnutls_prf_rfc5705(tls->session, sizeof EXPORTER_LABEL - 1, EXPORTER_LABEL, 0, NULL, 32,
                              (char *)out) == 0;
}

void quic_tls_free(quic_tls *tls)
{
    if (tls->session) gnutls_deinit(tls->session);
    if (tls->credentials) gnutls_certificate_free_credentials(tls->credentials);
}
