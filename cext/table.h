/* Hash tables of fixed size, in memory that the caller owns. The caller hashes all keys with a
 * secret, so attackers cannot cause collisions. */
#ifndef SRP_TABLE_H
#define SRP_TABLE_H

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#define SRP_NONE 0xffffffffu

/* Loads a cache line that will be needed soon. Without the asm, GCC takes a function that only
 * prefetches to have no effect, and removes the calls to it. */
static inline void srp_prefetch(const void *at)
{
    __builtin_prefetch(at);
    __asm__ volatile("");
}

/* The power of two at or above n, at least 1. */
static inline uint32_t srp_round_up(uint32_t n)
{
    uint32_t p = 1;
    while (p < n && p < 0x80000000u) p <<= 1;
    return p;
}

/* --- memory of a large structure, in parts that begin at cache lines --- */

static inline size_t srp_align64(size_t bytes) { return (bytes + 63u) & ~(size_t)63u; }

/* Returns the next part of the memory at *at. */
static inline void *srp_take_part(char **at, size_t bytes)
{
    void *part = *at;
    *at += srp_align64(bytes);
    return part;
}

/* The number of binary digits; 0 has none. */
static inline uint32_t srp_digits_of(uint32_t number)
{
    return number ? 32u - (uint32_t)__builtin_clz(number) : 0;
}

static inline uint32_t srp_bits_of(uint64_t set) { return (uint32_t)__builtin_popcountll(set); }

/* --- cells of tables with open addressing and linear probing; any number of cells --- */

/* The number of cells for this number of slots. The table is at most three quarters full. */
static inline uint32_t srp_index_cells(uint32_t slots) { return slots + slots / 3u + 8u; }

/* The first cell to look at, from 32 random bits. */
static inline uint32_t srp_home(uint32_t bits, uint32_t count)
{
    return (uint32_t)((uint64_t)bits * count >> 32);
}
static inline uint32_t srp_after(uint32_t at, uint32_t count)
{
    return at + 1u == count ? 0 : at + 1u;
}
static inline uint32_t srp_steps_from(uint32_t start, uint32_t to, uint32_t count)
{
    return to >= start ? to - start : to + count - start;
}

/* --- index: hash -> slot --- */

typedef struct srp_index {
    uint64_t *cells; /* hash's high 32 bits in the high half, slot + 1 in the low half; 0 = empty */
    uint32_t count;
} srp_index;

static inline void srp_index_init(srp_index *ix, uint64_t *cells, uint32_t count)
{
    ix->cells = cells;
    ix->count = count;
}

static inline void srp_index_prefetch(const srp_index *ix, uint64_t hash)
{
    srp_prefetch(&ix->cells[srp_home((uint32_t)(hash >> 32), ix->count)]);
}

/* The next slot with this hash, or SRP_NONE after the last one. Start with *at = SRP_NONE. Hashes
 * can collide, so the caller compares the keys. */
static inline uint32_t srp_index_next(const srp_index *ix, uint64_t hash, uint32_t *at)
{
    uint32_t tag = (uint32_t)(hash >> 32);
    uint32_t i = *at == SRP_NONE ? srp_home(tag, ix->count) : srp_after(*at, ix->count);
    for (;; i = srp_after(i, ix->count)) {
        uint64_t cell = ix->cells[i];
        if (cell == 0) return SRP_NONE;
        if ((uint32_t)(cell >> 32) == tag) {
            *at = i;
            return (uint32_t)cell - 1u;
        }
    }
}

static inline void srp_index_add(srp_index *ix, uint64_t hash, uint32_t slot)
{
    uint32_t tag = (uint32_t)(hash >> 32);
    uint32_t i = srp_home(tag, ix->count);
    while (ix->cells[i] != 0) i = srp_after(i, ix->count);
    ix->cells[i] = (uint64_t)tag << 32 | (slot + 1u);
}

/* Removes the entry of this slot, if it is there. Moves later entries into the gap. */
static inline void srp_index_remove(srp_index *ix, uint64_t hash, uint32_t slot)
{
    uint32_t tag = (uint32_t)(hash >> 32);
    uint64_t wanted = (uint64_t)tag << 32 | (slot + 1u);
    uint32_t hole = srp_home(tag, ix->count);
    while (ix->cells[hole] != wanted) {
        if (ix->cells[hole] == 0) return;
        hole = srp_after(hole, ix->count);
    }
    for (uint32_t i = srp_after(hole, ix->count); ix->cells[i] != 0; i = srp_after(i, ix->count)) {
        uint32_t home = srp_home((uint32_t)(ix->cells[i] >> 32), ix->count);
        if (srp_steps_from(home, i, ix->count) >= srp_steps_from(hole, i, ix->count)) {
            ix->cells[hole] = ix->cells[i];
            hole = i;
        }
    }
    ix->cells[hole] = 0;
}

/* --- recent: keys that expire. Each set is a cache line of four cells. In a full set, a new key
 * replaces the one that expires first --- */

typedef struct srp_recent_cell {
    uint64_t key;     /* 0 = empty */
    uint32_t expires; /* monotonic time in steps of 64 ms, so that 32 bits last for years */
    uint32_t value;
} srp_recent_cell;

typedef struct srp_recent {
    srp_recent_cell *cells;
    uint32_t set_mask;
} srp_recent;

static inline uint32_t srp_recent_cells(uint32_t entries)
{
    return srp_round_up(entries < 8u ? 8u : entries);
}

static inline void srp_recent_init(srp_recent *t, srp_recent_cell *cells, uint32_t count)
{
    t->cells = cells;
    t->set_mask = count / 4u - 1u;
}

static inline void srp_recent_prefetch(const srp_recent *t, uint64_t key)
{
    srp_prefetch(&t->cells[((uint32_t)key & t->set_mask) * 4u]);
}

static inline srp_recent_cell *srp_recent_find(srp_recent *t, uint64_t key, int64_t now_ms)
{
    srp_recent_cell *set = &t->cells[((uint32_t)key & t->set_mask) * 4u];
    key |= 1u; /* never the empty mark; bit 0 only chooses the set */
    for (int i = 0; i < 4; i++)
        if (set[i].key == key && (int32_t)(set[i].expires - (uint32_t)(now_ms >> 6)) > 0)
            return &set[i];
    return NULL;
}

/* Adds a key that srp_recent_find did not find. Returns whether it replaced a valid entry. */
static inline bool srp_recent_add(srp_recent *t, uint64_t key, int64_t now_ms, uint32_t ttl_ms,
                                  uint32_t value)
{
    srp_recent_cell *set = &t->cells[((uint32_t)key & t->set_mask) * 4u];
    srp_recent_cell *victim = &set[0];
    int32_t least = INT32_MAX;
    for (int i = 0; i < 4; i++) {
        int32_t left =
            set[i].key == 0 ? INT32_MIN : (int32_t)(set[i].expires - (uint32_t)(now_ms >> 6));
        if (left < least) {
            least = left;
            victim = &set[i];
        }
    }
    victim->key = key | 1u;
    victim->expires = (uint32_t)((now_ms + ttl_ms + 63) >> 6);
    victim->value = value;
    return least > 0;
}

/* --- rate limits --- */

/* A token bucket: the monotonic time, in nanoseconds, at which it is full again. */
typedef int64_t srp_bucket;

typedef struct srp_rate {
    int64_t unit_ps;  /* picoseconds that refill one unit; 0: unlimited */
    int64_t burst_ns; /* time that refills an empty bucket */
} srp_rate;

/* A rate of `units` in a period, and a bucket of `units`. 0: unlimited. */
static inline srp_rate srp_rate_of(uint64_t units, int64_t period_ns)
{
    const int64_t unit_ps = units ? (int64_t)((uint64_t)period_ns * 1000u / units) : 0;
    return (srp_rate){units && unit_ps == 0 ? 1 : unit_ps, period_ns};
}

/* Takes units from the bucket. Returns false, and takes nothing, if less than `reserve` sixteenths
 * of the bucket would stay for more important callers. */
static inline bool srp_take(srp_bucket *bucket, const srp_rate *rate, int64_t now_ns,
                            uint32_t units, uint32_t reserve)
{
    if (rate->unit_ps == 0) return true;
    const int64_t full_ns = (*bucket > now_ns ? *bucket : now_ns) + rate->unit_ps * units / 1000;
    if (full_ns - now_ns > rate->burst_ns / 16 * (16 - (int64_t)reserve)) return false;
    *bucket = full_ns;
    return true;
}

/* Takes units that cannot be refused, at most all that the bucket has. */
static inline void srp_charge(srp_bucket *bucket, const srp_rate *rate, int64_t now_ns,
                              uint32_t units)
{
    const int64_t full_ns = (*bucket > now_ns ? *bucket : now_ns) + rate->unit_ps * units / 1000;
    *bucket = full_ns - now_ns > rate->burst_ns ? now_ns + rate->burst_ns : full_ns;
}

/* --- token buckets by key. In a full set, a new key replaces the fullest bucket --- */

typedef struct srp_bucket_cell {
    uint64_t key;
    srp_bucket bucket;
} srp_bucket_cell;

typedef struct srp_buckets {
    srp_bucket_cell *cells;
    uint32_t set_mask;
} srp_buckets;

static inline void srp_buckets_init(srp_buckets *t, srp_bucket_cell *cells, uint32_t count)
{
    t->cells = cells;
    t->set_mask = count / 4u - 1u;
}

static inline void srp_buckets_prefetch(const srp_buckets *t, uint64_t key)
{
    srp_prefetch(&t->cells[((uint32_t)key & t->set_mask) * 4u]);
}

/* The bucket of a key. A new key has a full bucket. */
static inline srp_bucket *srp_bucket_at(srp_buckets *t, uint64_t key)
{
    srp_bucket_cell *set = &t->cells[((uint32_t)key & t->set_mask) * 4u], *victim = set;
    key |= 1u; /* never the empty mark; bit 0 only chooses the set */
    for (int i = 0; i < 4; i++) {
        if (set[i].key == key) return &set[i].bucket;
        if (set[i].bucket < victim->bucket) victim = &set[i];
    }
    victim->key = key;
    victim->bucket = 0;
    return &victim->bucket;
}

/* --- tally: exact counts by a 32-bit key, for as many keys as there are peers --- */

typedef struct srp_tally_cell {
    uint32_t key, count;
} srp_tally_cell; /* count 0 = empty */

typedef struct srp_tally {
    srp_tally_cell *cells;
    uint32_t count;
    uint32_t secret; /* odd multiplier */
} srp_tally;

static inline uint32_t srp_tally_home(const srp_tally *t, uint32_t key)
{
    uint64_t h = (uint64_t)(key ^ (t->secret >> 7)) * 0x9e3779b97f4a7c15ull * (t->secret | 1u);
    return srp_home((uint32_t)(h >> 32), t->count);
}

static inline void srp_tally_init(srp_tally *t, srp_tally_cell *cells, uint32_t count,
                                  uint32_t secret)
{
    t->cells = cells;
    t->count = count;
    t->secret = secret;
}

static inline uint32_t srp_tally_get(const srp_tally *t, uint32_t key)
{
    for (uint32_t i = srp_tally_home(t, key);; i = srp_after(i, t->count)) {
        if (t->cells[i].count == 0) return 0;
        if (t->cells[i].key == key) return t->cells[i].count;
    }
}

static inline void srp_tally_add(srp_tally *t, uint32_t key)
{
    uint32_t i = srp_tally_home(t, key);
    while (t->cells[i].count != 0 && t->cells[i].key != key) i = srp_after(i, t->count);
    t->cells[i].key = key;
    t->cells[i].count++;
}

static inline void srp_tally_drop(srp_tally *t, uint32_t key)
{
    uint32_t hole = srp_tally_home(t, key);
    while (t->cells[hole].key != key || t->cells[hole].count == 0) {
        if (t->cells[hole].count == 0) return;
        hole = srp_after(hole, t->count);
    }
    if (--t->cells[hole].count != 0) return;
    for (uint32_t i = srp_after(hole, t->count); t->cells[i].count != 0;
         i = srp_after(i, t->count)) {
        uint32_t home = srp_tally_home(t, t->cells[i].key);
        if (srp_steps_from(home, i, t->count) >= srp_steps_from(hole, i, t->count)) {
            t->cells[hole] = t->cells[i];
            hole = i;
        }
    }
    t->cells[hole].count = 0;
}

#endif
