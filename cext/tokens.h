/* Reads the claims of an access token, and computes its key (docs/server/access.md). */
#ifndef SRP_TOKENS_H
#define SRP_TOKENS_H

#include <stdbool.h>
#include <stdint.h>
#include "digest.h"

enum { SRP_CLAIMS_MAX = 52, SRP_EXPIRY_DIGITS = 10, SRP_HMAC_BLOCK = 64 };

/* ISSUER:EXPIRY:SUBJECT, and /EXPIRY for a guest. */
typedef struct srp_claims {
    uint32_t issuer_len;
    uint32_t subject_at, subject_end;
    uint32_t expires_s; /* the earlier expiry */
} srp_claims;

static inline uint32_t srp_skip_name(const uint8_t *text, uint32_t at, uint32_t len)
{
    for (; at < len; at++) {
        const int c = text[at], lower = c | 0x20;
        if (!(lower >= 'a' && lower <= 'z') && !(c >= '0' && c <= '9') && c != '-' && c != '_')
            break;
    }
    return at;
}

/* Lowers the expiry to the number at this position. Returns its end, or 0 if there is none. */
static inline uint32_t srp_read_expiry(const uint8_t *text, uint32_t at, uint32_t len,
                                       uint32_t *expires_s)
{
    uint64_t value = 0;
    uint32_t end = at;
    while (end < len && end - at < SRP_EXPIRY_DIGITS && text[end] >= '0' && text[end] <= '9')
        value = 10 * value + (uint64_t)(text[end++] - '0');
    if (value < *expires_s) *expires_s = (uint32_t)value;
    return end == at ? 0 : end;
}

static inline bool srp_read_claims(const uint8_t *text, uint32_t len, srp_claims *claims)
{
    uint32_t at = srp_skip_name(text, 0, len);
    *claims = (srp_claims){.issuer_len = at, .expires_s = UINT32_MAX};
    if (at == 0 || at == len || text[at] != ':') return false;
    at = srp_read_expiry(text, at + 1, len, &claims->expires_s);
    if (at == 0 || at == len || text[at] != ':') return false;
    claims->subject_at = at + 1;
    at = claims->subject_end = srp_skip_name(text, at + 1, len);
    if (at == claims->subject_at || at > SRP_CLAIMS_MAX) return false;
    return at == len ||
           (text[at] == '/' && srp_read_expiry(text, at + 1, len, &claims->expires_s) == len);
}

/* HMAC-SHA256. The one in libcrypto allocates memory. `out` may be the key. */
static inline void srp_hmac(const uint8_t key[32], const uint8_t *data, uint32_t len,
                            uint8_t out[32])
{
    uint8_t pad[SRP_HMAC_BLOCK] = {0}, inner[32];
    memcpy(pad, key, 32);
    for (size_t i = 0; i < sizeof pad; i++) pad[i] ^= 0x36;
    srp_sha256((const srp_part[]){{pad, sizeof pad}, {data, len}}, 2, inner);
    for (size_t i = 0; i < sizeof pad; i++) pad[i] ^= 0x36 ^ 0x5c;
    srp_sha256((const srp_part[]){{pad, sizeof pad}, {inner, sizeof inner}}, 2, out);
}

/* Compares in constant time. */
static inline bool srp_is_hmac(const uint8_t key[32], const uint8_t *data, uint32_t len,
                               const uint8_t shown[32])
{
    uint8_t wanted[32];
    volatile uint8_t difference = 0;
    srp_hmac(key, data, len, wanted);
    for (size_t i = 0; i < sizeof wanted; i++) difference |= (uint8_t)(wanted[i] ^ shown[i]);
    return difference == 0;
}

static inline void srp_token_key(const uint8_t secret[32], const uint8_t *text, uint32_t len,
                                 const srp_claims *claims, uint8_t key[32])
{
    const uint32_t end = claims->subject_end;
    srp_hmac(secret, text, end, key);
    if (end != len) srp_hmac(key, text + end, len - end, key);
}

/* The first eight bytes of SHA-256(ISSUER:SUBJECT), lowest first. */
static inline uint64_t srp_subject_hash(const uint8_t *text, const srp_claims *claims)
{
    uint8_t digest[32];
    const uint32_t at = claims->subject_at;
    const srp_part parts[] = {{text, claims->issuer_len + 1},
                              {text + at, claims->subject_end - at}};
    srp_sha256(parts, 2, digest);
    return srp_load64(digest);
}

#endif
