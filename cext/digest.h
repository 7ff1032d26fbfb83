/* Hashes (SHA-1 and SHA-256 of libcrypto, SipHash, fingerprints) and hexadecimal text. */
#ifndef SRP_DIGEST_H
#define SRP_DIGEST_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* Eight bytes, the first one lowest, on any machine. */
static inline uint64_t srp_load64(const void *p)
{
    uint64_t v;
    memcpy(&v, p, 8);
#if __BYTE_ORDER__ == __ORDER_BIG_ENDIAN__
    v = __builtin_bswap64(v);
#endif
    return v;
}

static inline void srp_store64(void *p, uint64_t v)
{
    v = srp_load64(&v);
    memcpy(p, &v, 8);
}

typedef struct srp_key {
    uint64_t k0, k1;
} srp_key;

/* SipHash-2-4, for values that nobody else may be able to compute: proofs and ids. */
uint64_t srp_mac(const srp_key *key, const void *data, size_t len);

/* The XOR of both halves of a product. */
static inline uint64_t srp_fold(uint64_t a, uint64_t b)
{
    __extension__ typedef unsigned __int128 wide;
    const wide product = (wide)a * b;
    return (uint64_t)product ^ (uint64_t)(product >> 64);
}

/* A hash for tables. It needs a fifth of the time of SipHash. Attackers know neither key nor
 * hashes, so they cannot cause collisions. */
static inline uint64_t srp_hash(const srp_key *key, const void *data, size_t len)
{
    const uint8_t *p = data;
    uint64_t hash = key->k0 ^ len, last[2] = {0};
    for (; len >= 16; len -= 16, p += 16)
        hash = srp_fold(srp_load64(p) ^ key->k1, srp_load64(p + 8) ^ hash);
    memcpy(last, p, len);
    hash = srp_fold(last[0] ^ key->k1, last[1] ^ hash);
    return srp_fold(hash ^ key->k0, key->k1);
}

static inline uint64_t srp_hash_word(const srp_key *key, uint64_t word)
{
    return srp_hash(key, &word, sizeof word);
}

/* Fingerprints tell contents apart. Without the key nobody finds two contents with the same one. */
enum { SRP_CONTENT_MAX = 1408 /* bytes */, SRP_CONTENT_WORDS = SRP_CONTENT_MAX / 8 };
typedef struct srp_content_key {
    srp_key end;
    uint64_t random[SRP_CONTENT_WORDS]; /* a number for each word of the content */
} srp_content_key;
void srp_init_content_key(srp_content_key *key, const srp_key *secret);
uint64_t srp_fingerprint(const srp_content_key *key, const void *data, size_t len);

typedef struct srp_part {
    const void *at;
    size_t len;
} srp_part;
/* Hashes of the concatenated parts. */
void srp_sha256(const srp_part *parts, unsigned count, uint8_t out[32]);
void srp_sha1(const srp_part *parts, unsigned count, uint8_t out[20]);

/* The value of a hexadecimal digit in either case, -1 for other characters. */
static inline int srp_hex_digit(uint8_t c)
{
    if (c >= '0' && c <= '9') return c - '0';
    c |= 0x20;
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

/* Writes 2*len lower-case digits, without a NUL. */
void srp_write_hex(const uint8_t *bytes, size_t len, char *out);
/* Reads digits of either case. Returns 0, or -1 for other characters. */
int srp_read_hex(const char *text, size_t digits, uint8_t *out);

#endif
