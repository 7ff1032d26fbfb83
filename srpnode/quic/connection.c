#include "connection.h"

#include <gnutls/crypto.h>
#include <stdlib.h>
#include <sys/param.h>

#define NEVER UINT64_MAX
#define INITIAL_RTT_NS (100 * NGTCP2_MILLISECONDS)
#define HANDSHAKE_TIMEOUT_NS (30 * NGTCP2_SECONDS)
#define IDLE_TIMEOUT_NS (300 * NGTCP2_SECONDS)
#define KEEP_ALIVE_NS (30 * NGTCP2_SECONDS)
#define LINGER_MAX_NS NGTCP2_SECONDS

enum {
    /* Only the windows of streams hold a writer back. ngtcp2 renews this one when half is used. */
    CONNECTION_WINDOW = 2 * (QUIC_STREAMS_MAX * QUIC_LEAST_WINDOW + QUIC_WINDOW_POOL),
    LINGER_PROBE_TIMEOUTS = 2,
    CLOSE_COPIES = 3 /* nothing retransmits CONNECTION_CLOSE */
};

static struct sockaddr_in nowhere = {.sin_family = AF_INET};
static const ngtcp2_path path = {.local = {(ngtcp2_sockaddr *)&nowhere, sizeof nowhere},
                                 .remote = {(ngtcp2_sockaddr *)&nowhere, sizeof nowhere}};

/* ---- setting up ---- */

static void draw(uint8_t *out, size_t size, const ngtcp2_rand_ctx *context)
{
    (void)context;
    if (gnutls_rnd(GNUTLS_RND_NONCE, out, size) < 0) memset(out, 0, size); /* never used for keys */
}

/* ngtcp2 requires this callback, but has no use for it while connection IDs are empty. */
static int refuse_new_id(ngtcp2_conn *conn, ngtcp2_cid *id, uint8_t *token, size_t size, void *user)
{
    (void)conn, (void)id, (void)token, (void)size, (void)user;
    return NGTCP2_ERR_CALLBACK_FAILURE;
}

static ngtcp2_callbacks make_callbacks(void)
{
    ngtcp2_callbacks callbacks = {
        .client_initial = ngtcp2_crypto_client_initial_cb,
        .recv_client_initial = ngtcp2_crypto_recv_client_initial_cb,
        .recv_crypto_data = ngtcp2_crypto_recv_crypto_data_cb,
        .recv_retry = ngtcp2_crypto_recv_retry_cb,
        .encrypt = ngtcp2_crypto_encrypt_cb,
        .decrypt = ngtcp2_crypto_decrypt_cb,
        .hp_mask = ngtcp2_crypto_hp_mask_cb,
        .update_key = ngtcp2_crypto_update_key_cb,
        .delete_crypto_aead_ctx = ngtcp2_crypto_delete_crypto_aead_ctx_cb,
        .delete_crypto_cipher_ctx = ngtcp2_crypto_delete_crypto_cipher_ctx_cb,
        .get_path_challenge_data = ngtcp2_crypto_get_path_challenge_data_cb,
        .version_negotiation = ngtcp2_crypto_version_negotiation_cb,
        .rand = draw,
        .get_new_connection_id = refuse_new_id,
    };
    quic_streams_set_callbacks(&callbacks);
    return callbacks;
}

static ngtcp2_settings make_settings(uint64_t now_ns)
{
    ngtcp2_settings settings;
    ngtcp2_settings_default(&settings);
    settings.initial_ts = now_ns;
    settings.initial_rtt = INITIAL_RTT_NS;
    settings.handshake_timeout = HANDSHAKE_TIMEOUT_NS;
    settings.cc_algo = NGTCP2_CC_ALGO_BBR;
    settings.max_tx_udp_payload_size = QUIC_DATAGRAM_MAX;
    settings.no_tx_udp_payload_size_shaping = settings.no_pmtud = 1;
    return settings;
}

static int start_ngtcp2(quic_connection *c, const quic_setup *setup)
{
    const ngtcp2_callbacks callbacks = make_callbacks();
    const ngtcp2_settings settings = make_settings(c->now_ns);
    ngtcp2_cid empty = {0}, token;
    ngtcp2_transport_params params;
    ngtcp2_cid_init(&token, setup->token, sizeof setup->token);
    ngtcp2_transport_params_default(&params);
    params.initial_max_data = CONNECTION_WINDOW;
    params.initial_max_stream_data_bidi_local = QUIC_LEAST_WINDOW;
    params.initial_max_stream_data_bidi_remote = QUIC_LEAST_WINDOW;
    params.max_idle_timeout = IDLE_TIMEOUT_NS;
    if (!setup->is_server)
        return ngtcp2_conn_client_new(&c->streams.conn, &token, &empty, &path, NGTCP2_PROTO_VER_V1,
                                      &callbacks, &settings, &params, NULL, &c->streams);
    params.initial_max_streams_bidi = QUIC_STREAMS_MAX;
    params.original_dcid = token;
    params.original_dcid_present = 1;
    return ngtcp2_conn_server_new(&c->streams.conn, &empty, &empty, &path, NGTCP2_PROTO_VER_V1,
                                  &callbacks, &settings, &params, NULL, &c->streams);
}

quic_connection *quic_new(const quic_setup *setup, uint64_t now_ns)
{
    quic_connection *c = calloc(1, sizeof *c);
    if (c == NULL) return NULL;
    c->route = setup->route;
    c->now_ns = now_ns;
    c->close_ns = NEVER;
    ngtcp2_ccerr_default(&c->error);
    if (start_ngtcp2(c, setup) != 0) {
        free(c);
        return NULL;
    }
    if (!quic_tls_start(&c->tls, c->streams.conn, &setup->keys)) {
        quic_free(c);
        return NULL;
    }
    if (!setup->is_server) ngtcp2_conn_set_keep_alive_timeout(c->streams.conn, KEEP_ALIVE_NS);
    return c;
}

void quic_free(quic_connection *c)
{
    ngtcp2_conn_del(c->streams.conn);
    quic_streams_free(&c->streams);
    quic_tls_free(&c->tls);
    free(c);
}

/* ---- ending ---- */

static void end(quic_connection *c, quic_state state, bool owes_close)
{
    c->state = state;
    c->owes_close = owes_close;
    quic_streams_end(&c->streams);
}

static quic_state state_after_remote_close(ngtcp2_conn *conn)
{
    const uint64_t code = ngtcp2_conn_get_ccerr(conn)->error_code;
    if (code == NGTCP2_NO_ERROR) return QUIC_CLOSED;
    return (code & ~(uint64_t)UINT8_MAX) == NGTCP2_CRYPTO_ERROR ? QUIC_REJECTED : QUIC_FAILED;
}

/* Ends the connection if a call of ngtcp2 has failed. */
static void check(quic_connection *c, ngtcp2_ssize result)
{
    if (result >= 0) return;
    switch (result) {
    case NGTCP2_ERR_DRAINING: end(c, state_after_remote_close(c->streams.conn), false); break;
    case NGTCP2_ERR_IDLE_CLOSE:
    case NGTCP2_ERR_HANDSHAKE_TIMEOUT: end(c, QUIC_TIMED_OUT, false); break;
    case NGTCP2_ERR_DROP_CONN:
    case NGTCP2_ERR_RETRY: end(c, QUIC_FAILED, false); break;
    case NGTCP2_ERR_CRYPTO:
        ngtcp2_ccerr_set_tls_alert(&c->error, ngtcp2_conn_get_tls_alert(c->streams.conn), NULL, 0);
        end(c, QUIC_REJECTED, true);
        break;
    default: ngtcp2_ccerr_set_liberr(&c->error, (int)result, NULL, 0); end(c, QUIC_FAILED, true);
    }
}

void quic_close(quic_connection *c, uint64_t now_ns)
{
    uint64_t linger_ns = 0;
    if (c->state == QUIC_OPEN)
        linger_ns = LINGER_PROBE_TIMEOUTS * ngtcp2_conn_get_pto(c->streams.conn);
    c->close_ns = MIN(c->close_ns, now_ns + MIN(linger_ns, LINGER_MAX_NS));
    c->due_ns = 0;
}

/* ---- datagrams ---- */

void quic_receive(quic_connection *c, const uint8_t *data, const srp_frame *frame, uint64_t now_ns)
{
    uint8_t datagram[QUIC_DATAGRAM_MAX];
    const uint32_t size = quic_unwrap(data, frame, datagram);
    if (size == 0 || c->state > QUIC_OPEN) return;
    c->now_ns = MAX(c->now_ns, now_ns);
    c->due_ns = 0;
    check(c, ngtcp2_conn_read_pkt(c->streams.conn, &path, NULL, datagram, size, c->now_ns));
    if (c->state == QUIC_CONNECTING && ngtcp2_conn_get_handshake_completed(c->streams.conn)) {
        c->state = QUIC_OPEN;
        c->streams.has_news = true;
        if (!quic_tls_export(&c->tls, c->binding)) check(c, NGTCP2_ERR_INTERNAL);
    }
}

static void add_carrier(const quic_connection *c, quic_burst *burst, const uint8_t *datagram,
                        ngtcp2_ssize size)
{
    srp_datagram *item = &burst->item[burst->count++];
    item->data = burst->data + burst->bytes;
    item->len = quic_wrap(&c->route, datagram, (uint32_t)size, item->data);
    burst->bytes += item->len;
}

static void write_burst(quic_connection *c, quic_burst *burst)
{
    uint8_t datagram[QUIC_DATAGRAM_MAX];
    const size_t quantum = ngtcp2_conn_get_send_quantum(c->streams.conn);
    while (burst->count < QUIC_BURST_MAX && burst->bytes < quantum) {
        ngtcp2_ssize size = quic_streams_write_datagram(&c->streams, datagram, c->now_ns);
        check(c, size);
        if (size <= 0) break;
        add_carrier(c, burst, datagram, size);
    }
    c->streams.turn += burst->count > 0;
    ngtcp2_conn_update_pkt_tx_time(c->streams.conn, c->now_ns);
}

static void write_close(quic_connection *c, quic_burst *burst)
{
    uint8_t datagram[QUIC_DATAGRAM_MAX];
    ngtcp2_ssize size = ngtcp2_conn_write_connection_close(c->streams.conn, NULL, NULL, datagram,
                                                           sizeof datagram, &c->error, c->now_ns);
    burst->count = burst->bytes = 0;
    while (size > 0 && burst->count < CLOSE_COPIES) add_carrier(c, burst, datagram, size);
    c->owes_close = false;
}

void quic_send(quic_connection *c, quic_burst *burst, uint64_t now_ns)
{
    ngtcp2_conn *conn = c->streams.conn;
    burst->count = burst->bytes = 0;
    c->now_ns = MAX(c->now_ns, now_ns);
    if (c->state <= QUIC_OPEN && c->close_ns <= c->now_ns) end(c, QUIC_CLOSED, true);
    if (c->state <= QUIC_OPEN && ngtcp2_conn_get_expiry(conn) <= c->now_ns)
        check(c, ngtcp2_conn_handle_expiry(conn, c->now_ns));
    if (c->state <= QUIC_OPEN) write_burst(c, burst);
    if (c->owes_close) write_close(c, burst);
    c->due_ns = c->state <= QUIC_OPEN ? ngtcp2_conn_get_expiry(conn) : NEVER;
    if (c->state <= QUIC_OPEN) c->due_ns = MIN(c->due_ns, c->close_ns);
}
