/* DTLS 1.2 or later between browsers and the gateway.
 *
 * A browser has to return a cookie before the gateway stores anything for it. The cookie names the
 * address that it was sent to, and the connection answers there: a browser with several networks
 * may return it from another address, and a forged source gets nothing. */
#ifndef WEB_DTLS_H
#define WEB_DTLS_H

#include <openssl/ssl.h>
#include <stdbool.h>
#include <stdint.h>
#include "path.h"

enum { WEB_RECORD_MAX = 1200 }; /* datagrams of the handshake: they fit every usual path */

/* What a DTLS connection reads from and writes to. */
typedef struct web_link {
    web_path path;
    const uint8_t *received; /* a datagram that was not read yet */
    uint32_t received_size;
} web_link;

/* Makes a key and a self-signed certificate. Returns the size of the PEM text, 0: it failed. */
uint32_t web_dtls_make_certificate(char *pem, uint32_t room);

/* Loads key and certificate, once. `secret` comes from the key, so it survives a restart.
 * False: they cannot be used. */
bool web_dtls_start(const char *pem, uint32_t size, uint8_t fingerprint[32], uint8_t secret[32]);

/* Whether a datagram starts a connection: it is a ClientHello. */
bool web_is_client_hello(const uint8_t *data, uint32_t size);

/* Answers a ClientHello. NULL: the browser has not returned our cookie yet. Else a connection that
 * has read the ClientHello, and link->path is what the cookie names. */
SSL *web_dtls_accept(web_link *link, int64_t now_ms);

/* Has a connection use another link: that of the session it now belongs to. */
void web_dtls_attach(SSL *dtls, web_link *link);

#endif
