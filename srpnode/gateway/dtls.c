#include "dtls.h"
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509.h>
#include "digest.h"
#include "port.h"

enum {
    HANDSHAKE_RECORD = 22,
    RECORD_HEADER = 13,
    CLIENT_HELLO = 1,
    CERTIFICATE_DAYS = 36500, /* nobody checks the date: pages know the fingerprint */
    COOKIE_LIFE_MS = 32768
};

/* What a cookie says, and the proof that we said it. Firefox takes at most 32 bytes. */
typedef struct cookie {
    struct in6_addr browser;
    uint16_t port;
    uint16_t issued; /* in units of COOKIE_LIFE_MS */
    uint32_t connection;
    uint64_t proof;
} cookie;
_Static_assert(sizeof(cookie) == 32, "no padding");

static struct {
    SSL_CTX *context;
    BIO_METHOD *datagrams;
    SSL *listener; /* answers ClientHellos until one of them becomes a connection */
    srp_key cookies;
    uint16_t now; /* in units of COOKIE_LIFE_MS */
} dtls;

/* --- datagrams --- */

static int write_datagram(BIO *bio, const char *data, int size)
{
    const web_link *link = BIO_get_data(bio);
    web_port_send(&link->path, data, (uint32_t)size);
    return size;
}

static int read_datagram(BIO *bio, char *data, int room)
{
    web_link *link = BIO_get_data(bio);
    const uint32_t size = link->received_size;
    BIO_clear_retry_flags(bio);
    if (size == 0 || size > (uint32_t)room) {
        BIO_set_retry_read(bio);
        return -1;
    }
    memcpy(data, link->received, size);
    link->received_size = 0;
    return (int)size;
}

static long control_datagrams(BIO *bio, int command, long number, void *pointer)
{
    (void)bio, (void)number, (void)pointer;
    return command == BIO_CTRL_FLUSH;
}

void web_dtls_attach(SSL *connection, web_link *link)
{
    BIO_set_data(SSL_get_rbio(connection), link);
    SSL_set_app_data(connection, link);
}

/* --- cookies --- */

static uint64_t prove(const cookie *c)
{
    return srp_mac(&dtls.cookies, c, offsetof(cookie, proof));
}

static int make_cookie(SSL *connection, unsigned char *out, unsigned *size)
{
    const web_link *link = SSL_get_app_data(connection);
    cookie c = {.browser = link->path.browser,
                .port = link->path.port,
                .issued = dtls.now,
                .connection = link->path.connection};
    c.proof = prove(&c);
    memcpy(out, &c, sizeof c);
    *size = sizeof c;
    return 1;
}

static int check_cookie(SSL *connection, const unsigned char *in, unsigned size)
{
    web_link *link = SSL_get_app_data(connection);
    cookie c;
    if (size != sizeof c) return 0;
    memcpy(&c, in, sizeof c);
    if (c.proof != prove(&c) || (uint16_t)(dtls.now - c.issued) > 1) return 0;
    /* OpenSSL checks again in the reassembled hello. By then the path is a key of the session. */
    if (connection != dtls.listener) return 1;
    if (IN6_IS_ADDR_V4MAPPED(&c.browser) != IN6_IS_ADDR_V4MAPPED(&link->path.browser))
        link->path.own = web_any_own(&c.browser);
    link->path.browser = c.browser;
    link->path.port = c.port;
    link->path.connection = c.connection;
    return 1;
}

/* --- connections --- */

static SSL *make_connection(void)
{
    SSL *connection = SSL_new(dtls.context);
    BIO *bio = BIO_new(dtls.datagrams);
    if (connection == NULL || bio == NULL) {
        SSL_free(connection);
        BIO_free(bio);
        return NULL;
    }
    BIO_set_init(bio, 1);
    SSL_set_bio(connection, bio, bio);
    SSL_set_mtu(connection, WEB_RECORD_MAX);
    SSL_set_accept_state(connection);
    return connection;
}

bool web_is_client_hello(const uint8_t *data, uint32_t size)
{
    return size > RECORD_HEADER && data[0] == HANDSHAKE_RECORD &&
           data[RECORD_HEADER] == CLIENT_HELLO;
}

SSL *web_dtls_accept(web_link *link, int64_t now_ms)
{
    static BIO_ADDR *nobody; /* the link has the address */
    if (nobody == NULL) nobody = BIO_ADDR_new();
    if (dtls.listener == NULL) dtls.listener = make_connection();
    if (nobody == NULL || dtls.listener == NULL) return NULL;
    dtls.now = (uint16_t)(now_ms / COOKIE_LIFE_MS);
    web_dtls_attach(dtls.listener, link);
    if (DTLSv1_listen(dtls.listener, nobody) <= 0) return NULL;
    SSL *connection = dtls.listener;
    dtls.listener = NULL;
    return connection;
}

/* --- key and certificate --- */

/* Browsers show no certificate that anybody could check: the page was dialled by nobody else. */
static SSL_CTX *make_context(EVP_PKEY *key, X509 *certificate)
{
    SSL_CTX *context = SSL_CTX_new(DTLS_server_method());
    if (context == NULL) return NULL;
    SSL_CTX_set_min_proto_version(context, DTLS1_2_VERSION);
    SSL_CTX_set_options(context, SSL_OP_NO_QUERY_MTU | SSL_OP_COOKIE_EXCHANGE | SSL_OP_NO_TICKET |
                                     SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION);
    SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS);
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_read_ahead(context, 1);
    SSL_CTX_set_cookie_generate_cb(context, make_cookie);
    SSL_CTX_set_cookie_verify_cb(context, check_cookie);
    /* Every browser has these two. P-384 costs the gateway more than ten times the CPU time. */
    if (SSL_CTX_set1_groups_list(context, "X25519:P-256") == 1 &&
        SSL_CTX_use_certificate(context, certificate) == 1 &&
        SSL_CTX_use_PrivateKey(context, key) == 1 && SSL_CTX_check_private_key(context) == 1)
        return context;
    SSL_CTX_free(context);
    return NULL;
}

static BIO_METHOD *make_datagram_method(void)
{
    BIO_METHOD *method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "datagrams");
    if (method == NULL) return NULL;
    BIO_meth_set_write(method, write_datagram);
    BIO_meth_set_read(method, read_datagram);
    BIO_meth_set_ctrl(method, control_datagrams);
    return method;
}

bool web_dtls_start(const char *pem, uint32_t size, uint8_t fingerprint[32], uint8_t secret[32])
{
    BIO *text = BIO_new_mem_buf(pem, (int)size);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(text, NULL, NULL, NULL);
    X509 *certificate = PEM_read_bio_X509(text, NULL, NULL, NULL);
    unsigned char *der = NULL;
    const int der_size = key ? i2d_PrivateKey(key, &der) : 0;
    if (certificate != NULL && der_size > 0) {
        srp_sha256((srp_part[]){{"gateway", 7}, {der, (size_t)der_size}}, 2, secret);
        X509_digest(certificate, EVP_sha256(), fingerprint, NULL);
        dtls.datagrams = make_datagram_method();
        dtls.context = make_context(key, certificate);
        RAND_bytes((unsigned char *)&dtls.cookies, sizeof dtls.cookies);
    }
    OPENSSL_clear_free(der, der_size > 0 ? (size_t)der_size : 0);
    X509_free(certificate);
    EVP_PKEY_free(key);
    BIO_free(text);
    return dtls.context != NULL && dtls.datagrams != NULL;
}

static bool set_names(X509 *certificate)
{
    const unsigned char common_name[] = "srpnode";
    X509_NAME *name = X509_NAME_new();
    const bool is_set =
        name != NULL &&
        X509_NAME_add_entry_by_txt(name, "CN", MBSTRING_ASC, common_name, -1, -1, 0) == 1 &&
        X509_set_subject_name(certificate, name) == 1 &&
        X509_set_issuer_name(certificate, name) == 1;
    X509_NAME_free(name);
    return is_set;
}

static X509 *make_certificate(EVP_PKEY *key)
{
    uint64_t serial; /* Firefox refuses two certificates with one issuer and serial number */
    if (RAND_bytes((unsigned char *)&serial, sizeof serial) != 1) return NULL;
    X509 *certificate = X509_new();
    if (certificate == NULL) return NULL;
    X509_set_version(certificate, X509_VERSION_3);
    ASN1_INTEGER_set_uint64(X509_get_serialNumber(certificate), serial | 1);
    X509_gmtime_adj(X509_getm_notBefore(certificate), -86400);
    X509_time_adj_ex(X509_getm_notAfter(certificate), CERTIFICATE_DAYS, 0, NULL);
    X509_set_pubkey(certificate, key);
    if (set_names(certificate) && X509_sign(certificate, key, EVP_sha256()) > 0) return certificate;
    X509_free(certificate);
    return NULL;
}

uint32_t web_dtls_make_certificate(char *pem, uint32_t room)
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *certificate = key ? make_certificate(key) : NULL;
    BIO *text = BIO_new(BIO_s_mem());
    int size = 0;
    if (certificate != NULL && text != NULL &&
        PEM_write_bio_PrivateKey(text, key, NULL, NULL, 0, NULL, NULL) == 1 &&
        PEM_write_bio_X509(text, certificate) == 1)
        size = BIO_read(text, pem, (int)room);
    BIO_free(text);
    X509_free(certificate);
    EVP_PKEY_free(key);
    return size > 0 ? (uint32_t)size : 0;
}
