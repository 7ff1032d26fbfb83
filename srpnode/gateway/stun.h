/* STUN Binding (RFC 8489), plain and as ICE connectivity check (RFC 8445). No state.
 *
 * The page chooses the username fragment of the gateway, and uses it as password too. So the
 * gateway answers checks without knowing them in advance. */
#ifndef WEB_STUN_H
#define WEB_STUN_H

#include <stdbool.h>
#include <stdint.h>
#include "path.h"

enum {
    WEB_STUN_REQUEST_MAX = 548, /* longer requests are refused */
    WEB_STUN_ANSWER_MAX = 96
};

typedef struct web_stun {
    const uint8_t *transaction; /* 16 bytes: the magic cookie and the transaction id */
    const uint8_t *user;        /* our username fragment; NULL: a plain request */
    uint32_t user_size;
} web_stun;

/* Whether a datagram is STUN and not DTLS (RFC 7983). */
bool web_is_stun(const uint8_t *data, uint32_t size);

/* Reads a Binding request. False: it is something else, malformed, or its integrity is wrong. */
bool web_stun_read(const uint8_t *data, uint32_t size, web_stun *request);

/* The answer: where the browser is seen. Returns its size. */
uint32_t web_stun_answer(const web_stun *request, const web_path *from,
                         uint8_t out[WEB_STUN_ANSWER_MAX]);

/* Error 403 ends the connection at the browser at once (RFC 7675, consent). */
uint32_t web_stun_refuse(const web_stun *request, uint8_t out[WEB_STUN_ANSWER_MAX]);

#endif
