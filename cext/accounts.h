/* Divides a bandwidth limit, so that its heaviest users lose first.
 *
 * The heaviest users may empty the limit's token bucket. Lighter users may overdraw it, by the same
 * amount for each halving of their recent usage. Payload may overdraw it by 7/16 at most. Control
 * packets get twice the overdraft, up to half of the bucket. Heavy users then wait until the
 * overdraft is repaid, so the rate holds. */
#ifndef SRP_ACCOUNTS_H
#define SRP_ACCOUNTS_H

#include <stdbool.h>
#include <stdint.h>
#include "table.h"

enum {
    SRP_SECOND_NS = 1000000000,
    SRP_LIGHTEST_BYTES = 256 /* about one small packet; smaller usages rank alike */
};

/* The recent usage of one user: its bytes, which halve at the start of each second.
 *
 * The number is the start of the last second in use, in nanoseconds, plus the bytes. For example,
 * 7 000 001 200 means 1200 bytes in second 7, and so 300 bytes in second 9. It looks like a time so
 * that srp_buckets can hold accounts, and replaces the idlest and lightest first. */
typedef struct srp_account {
    uint64_t second_and_bytes;
} srp_account;

static inline uint32_t srp_usage_of(const srp_account *account, int64_t now_ns)
{
    const uint64_t last_s = account->second_and_bytes / SRP_SECOND_NS;
    const uint64_t idle_s = (uint64_t)now_ns / SRP_SECOND_NS - last_s;
    const uint32_t bytes = (uint32_t)(account->second_and_bytes % SRP_SECOND_NS);
    return idle_s < 32 ? bytes >> idle_s : 0;
}

static inline void srp_add_usage(srp_account *account, int64_t now_ns, uint32_t size)
{
    const uint64_t second_ns = (uint64_t)now_ns / SRP_SECOND_NS * SRP_SECOND_NS;
    const uint32_t bytes = srp_usage_of(account, now_ns) + size;
    account->second_and_bytes = second_ns + (bytes < SRP_SECOND_NS ? bytes : SRP_SECOND_NS - 1);
}

/* The binary logarithm of a positive number, in sixteenths. It is linear between powers of two. */
static inline int64_t srp_log2_of(uint64_t number)
{
    const int64_t exponent = 63 - __builtin_clzll(number);
    return 16 * (exponent - 1) + (int64_t)(number * 16 >> exponent);
}

/* An idle user gets the most. From 7/8 of a second of the limit there is none, so that a single
 * user's burst ends with the bucket. */
static inline int64_t srp_overdraft_ns(const srp_rate *limit, uint32_t usage, bool is_control)
{
    const uint64_t per_second = SRP_SECOND_NS * 1000ull / (uint64_t)limit->unit_ps;
    const int64_t heaviest = srp_log2_of(per_second - per_second / 8);
    const int64_t halvings = heaviest - srp_log2_of(usage + SRP_LIGHTEST_BYTES);
    const int64_t most_halvings = heaviest - srp_log2_of(SRP_LIGHTEST_BYTES);
    if (halvings <= 0) return 0;
    const int64_t payload_ns = limit->burst_ns * 7 * halvings / (16 * most_halvings);
    if (!is_control) return payload_ns;
    return 2 * payload_ns < limit->burst_ns / 2 ? 2 * payload_ns : limit->burst_ns / 2;
}

/* Like srp_take(), for a limit in bytes and a user with this usage. */
static inline bool srp_take_fairly(srp_bucket *bucket, const srp_rate *limit, int64_t now_ns,
                                   uint32_t size, uint32_t usage, bool is_control)
{
    if (limit->unit_ps == 0) return true;
    srp_rate extended = *limit;
    extended.burst_ns += srp_overdraft_ns(limit, usage, is_control);
    return srp_take(bucket, &extended, now_ns, size, 0);
}

#endif
