/* Claims that the parser accepts fit the core's buffers, and their key is that of libcrypto. */
#include <openssl/hmac.h>
#include <stdlib.h>

#include "tokens.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

static void check(bool holds)
{
    if (!holds) abort();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    const uint8_t secret[32] = {1, 2, 3};
    uint8_t key[32], host[32], guest[32];
    srp_claims c;
    if (!srp_read_claims(data, (uint32_t)len, &c)) return 0;
    check(len < 64 && c.subject_end <= len && c.subject_end <= SRP_CLAIMS_MAX);
    check(c.issuer_len > 0 && c.issuer_len + 2 < c.subject_at && c.subject_at < c.subject_end);
    for (size_t i = 0; i < len; i++) check(data[i] > ' ' && data[i] <= 'z' && data[i] != '.');

    srp_token_key(secret, data, (uint32_t)len, &c, key);
    HMAC(EVP_sha256(), secret, 32, data, c.subject_end, host, NULL);
    HMAC(EVP_sha256(), host, 32, data + c.subject_end, len - c.subject_end, guest, NULL);
    check(memcmp(key, c.subject_end == len ? host : guest, 32) == 0);
    check(srp_is_hmac(secret, data, c.subject_end, host));
    host[srp_subject_hash(data, &c) % 32] ^= 1;
    check(!srp_is_hmac(secret, data, c.subject_end, host));
    return 0;
}
