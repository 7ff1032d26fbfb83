/* After any sequence of insertions, removals, time and questions the store is consistent
 * (check.h), returns the bytes it was given, and answers questions about prefixes as a plain
 * search over all its packets does. Summaries survive their wire form, and whatever bytes come
 * as a summary are refused or read within their bounds. */
#include <stdlib.h>

#include "check.h"

#define CHECK(x)                                                                                   \
    do {                                                                                           \
        if (!(x)) abort();                                                                         \
    } while (0)

enum { ADDRESSES = 6, SIZE_MAX_BYTES = 1421, KEPT = 4096, HIDDEN_S = 500, POOLS = 3 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

typedef struct world {
    srp_store store;
    uint32_t now_s;
    uint32_t age; /* counts insertions: what a packet's bytes are made of */
} world;

static void consistent(const world *w)
{
    const char *wrong = srp_check_store(&w->store);
    if (wrong != NULL) {
        fprintf(stderr, "%s\n", wrong);
        abort();
    }
}

/* Ids that share their first digits more often than not. */
static void id_of(uint8_t a, uint8_t b, uint8_t id[32])
{
    memset(id, a & 0x80 ? 0xab : 0, 32);
    id[0] = a & 0x80 ? 0xab : (uint8_t)(b * 37u);
    id[1] = (uint8_t)(a & 0x40 ? b : 0xcd);
    id[2] = (uint8_t)(a & 0x20 ? b : 0xef);
    id[31] = (uint8_t)(a & 0x1f);
    id[30] = (uint8_t)(b & 7u);
}

static uint8_t byte_of(const uint8_t id[32], uint32_t i) { return (uint8_t)(id[i % 32u] + i * 7u); }

static void check_bytes(const world *w, uint32_t e)
{
    uint8_t out[SIZE_MAX_BYTES];
    const uint32_t size = srp_store_copy(&w->store, e, out);
    CHECK(size == w->store.entry[e].size);
    for (uint32_t i = 0; i < size; i++) CHECK(out[i] == byte_of(w->store.entry[e].id, i));
}

static void take_out(world *w, uint32_t e)
{
    check_bytes(w, e);
    srp_store_remove(&w->store, e);
}

static void give_way(world *w, uint32_t e)
{
    check_bytes(w, e);
    srp_store_purge(&w->store, e);
    CHECK(!srp_store_holds(&w->store, e));
}

static void hide(world *w, uint32_t e)
{
    if (srp_store_holds(&w->store, e)) give_way(w, e);
    srp_store_hide(&w->store, e);
    w->store.entry[e].expires_s = w->now_s + HIDDEN_S;
}

/* What a server's archive does: it saves a part of the queue, or names a purged id. */
static void act_as_archive(world *w, const uint8_t id[32], uint8_t choice)
{
    if (choice & 1)
        srp_store_note_saved(&w->store, w->store.serial - choice / 16u);
    else if (srp_store_find(&w->store, id) == SRP_NONE)
        srp_store_refuse(&w->store, id, w->now_s, w->now_s + HIDDEN_S);
}

/* hops / 16: one of two contents with the same id. */
static void put(world *w, const uint8_t id[32], uint16_t size, uint8_t hops, uint32_t ttl_s)
{
    uint8_t bytes[SIZE_MAX_BYTES];
    const uint32_t content = 1u + hops / 16u;
    srp_arrival packet = {id,
                          bytes,
                          content,
                          hops,
                          size % ADDRESSES,
                          w->now_s,
                          w->now_s + ttl_s,
                          size,
                          srp_hash_word(&w->store.key, hops),
                          hops % w->store.pools};
    uint32_t victim;
    if (srp_store_same(&w->store, id, content) != SRP_NONE) return;
    for (uint32_t i = 0; i < size; i++) bytes[i] = byte_of(id, i);
    while ((victim = srp_store_victim(&w->store, &packet)) != SRP_NONE) {
        if (victim == SRP_REFUSED) return;
        if (hops & 1)
            give_way(w, victim);
        else
            take_out(w, victim);
    }
    const uint32_t e = srp_store_insert(&w->store, &packet);
    CHECK(srp_store_same(&w->store, id, content) == e);
    if (size & 2) srp_store_queue(&w->store, e);
    check_bytes(w, e);
}

static bool below(const uint8_t id[32], const srp_prefix *p)
{
    for (unsigned i = 0; i < p->len; i++)
        if (srp_check_digit(id, i) != p->digit[i]) return false;
    return true;
}

static int order(const srp_store *s, uint32_t e, const uint8_t id[32], uint32_t content)
{
    const int by_id = memcmp(s->entry[e].id, id, 32);
    return by_id != 0 ? by_id : (s->entry[e].content > content) - (s->entry[e].content < content);
}

/* All questions about one prefix, against a search over everything. */
static void ask(world *w, const srp_prefix *p, const uint8_t id[32], uint32_t content)
{
    const srp_store *s = &w->store;
    uint32_t first = SRP_NONE, count = 0;
    uint8_t *sorted[KEPT], bucket[16][20], hash[20], out[2 + 32 + 20 + 16 * 21];
    for (uint32_t e = 0; e < s->entries; e++) {
        if (s->entry[e].kind == 0 || !below(s->entry[e].id, p)) continue;
        CHECK(count < KEPT);
        sorted[count++] = w->store.entry[e].id;
        if (order(s, e, id, content) <= 0) continue;
        if (first == SRP_NONE || order(s, e, s->entry[first].id, s->entry[first].content) < 0)
            first = e;
    }
    CHECK(srp_store_below(s, p) == count);
    if (below(id, p)) CHECK(srp_store_after(s, p, id, content) == first);
    const uint32_t least = srp_store_after(s, p, NULL, 0);
    qsort(sorted, count, sizeof *sorted, srp_check_order);
    CHECK(count == 0 ? least == SRP_NONE : memcmp(w->store.entry[least].id, sorted[0], 32) == 0);

    /* Of the empty prefix the summary may lag: it is brought up to date first. */
    while (p->len == 0 && !srp_store_refresh(&w->store, 3)) {
    }
    uint32_t work = 0;
    const uint32_t mask = srp_store_summary(&w->store, p, bucket, hash, &work);
    if (p->len >= 64) {
        CHECK(mask == 0);
        return;
    }
    CHECK(work <= count + 16u);
    for (uint32_t digit = 0, from = 0, end; digit < 16; digit++, from = end) {
        uint8_t expected[20];
        for (end = from; end < count && srp_check_digit(sorted[end], p->len) == digit; end++) {
        }
        const bool is_shown = srp_check_bucket(sorted + from, sorted + end, expected);
        CHECK((mask >> digit & 1u) == is_shown);
        CHECK(!is_shown || memcmp(expected, bucket[digit], 20) == 0);
    }
    const uint32_t size = srp_write_summary(p, hash, mask, (const uint8_t (*)[20])bucket, out);
    srp_prefix read;
    uint8_t read_hash[20], read_bucket[16][20];
    uint32_t read_mask;
    CHECK(size <= sizeof out &&
          srp_read_summary(out, size, &read, read_hash, &read_mask, read_bucket) == 0);
    CHECK(read.len == p->len && memcmp(read.digit, p->digit, p->len) == 0 && read_mask == mask);
    CHECK(memcmp(read_hash, hash, 20) == 0);
    for (unsigned i = 0; i < 16; i++)
        CHECK(!(mask >> i & 1u) || memcmp(bucket[i], read_bucket[i], 20) == 0);
    CHECK(srp_read_summary(out, size - 1, &read, read_hash, &read_mask, read_bucket) == -1);
}

static void any_summary(const uint8_t *data, size_t len)
{
    srp_prefix p;
    uint8_t hash[20], bucket[16][20];
    uint32_t mask;
    uint8_t *exact = malloc(len + 1); /* so that a byte too far is seen */
    CHECK(exact != NULL);
    memcpy(exact, data, len);
    if (srp_read_summary(exact, (uint32_t)len, &p, hash, &mask, bucket) == 0) {
        CHECK(p.len <= 64 && mask <= 0xffff);
        for (unsigned i = 0; i < p.len; i++) CHECK(p.digit[i] < 16);
    }
    free(exact);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    if (len < 8) return 0;
    any_summary(data, len > 500 ? 500 : len);
    world w;
    const srp_key key = {1, 2};
    const uint64_t max_bytes = data[0] & 1 ? 16384 : data[0] & 2 ? 70000 : 1100000;
    void *memory = calloc(1, srp_store_bytes(max_bytes));
    CHECK(memory != NULL);
    memset(&w, 0, sizeof w);
    w.now_s = 1000;
    const uint8_t own_id[32] = {data[0], (uint8_t)(data[0] * 3u), 0xcd};
    srp_store_init(&w.store, memory, max_bytes, key, data[0] & 4 ? own_id : NULL);
    const uint32_t reserved[POOLS] = {0, w.store.blocks / 2u, w.store.blocks / 8u};
    if (data[0] & 8) srp_store_reserve(&w.store, reserved, POOLS);
    consistent(&w);
    unsigned since = 0;
    for (size_t i = 1; i + 3 < len; i += 4) {
        const uint8_t op = data[i] % 8, a = data[i + 1], b = data[i + 2], c = data[i + 3];
        uint8_t id[32];
        id_of(a, b, id);
        if (op <= 3) {
            put(&w, id, (uint16_t)(1u + (c * 41u + a) % SIZE_MAX_BYTES), c % 32,
                op == 3 ? c * 1000u : c % 90u);
        } else if (op == 4) {
            const uint32_t e = srp_store_find(&w.store, id);
            if (e != SRP_NONE && (c & 1) && srp_store_holds(&w.store, e))
                give_way(&w, e);
            else if (e != SRP_NONE)
                take_out(&w, e);
        } else if (op == 5) {
            uint32_t e, looks = w.store.high;
            w.now_s += c == 255 ? 100000u : c % 40u;
            while ((e = srp_store_expired(&w.store, w.now_s, &looks)) != SRP_NONE) {
                CHECK((int32_t)(w.store.entry[e].expires_s - w.now_s) <= 0);
                if (a & 1 && !w.store.entry[e].is_hidden)
                    hide(&w, e);
                else if (srp_store_holds(&w.store, e))
                    take_out(&w, e);
                else
                    srp_store_remove(&w.store, e);
            }
            CHECK(looks == 0);
            for (e = w.store.oldest; e != SRP_NONE; e = w.store.entry[e].newer)
                CHECK((int32_t)(w.store.entry[e].expires_s - w.now_s) > 0);
        } else if (op == 6) {
            srp_store_refresh(&w.store, c % 4u);
            if (c & 0x80) act_as_archive(&w, id, a);
        } else {
            srp_prefix p;
            p.len = (uint8_t)(c % 66u > 64u ? 64u : c & 0x40 ? c % 66u : c % 5u);
            for (unsigned d = 0; d < p.len; d++) p.digit[d] = (uint8_t)srp_check_digit(id, d);
            ask(&w, &p, id, 1u + (data[i] >> 7));
        }
        if (max_bytes < 1000000 || ++since % 16 == 0) consistent(&w);
    }
    while (w.store.oldest != SRP_NONE) take_out(&w, w.store.oldest);
    while (w.store.seen_oldest != SRP_NONE) take_out(&w, w.store.seen_oldest);
    consistent(&w);
    CHECK(w.store.count == 0 && w.store.bytes == 0 && w.store.blocks_used == 0 &&
          w.store.rooms.count == 0 && w.store.addresses.count == 0);
    while (!srp_store_refresh(&w.store, 64)) {
    }
    static const uint8_t empty[20] = {0xda, 0x39, 0xa3, 0xee, 0x5e, 0x6b, 0x4b, 0x0d, 0x32, 0x55,
                                      0xbf, 0xef, 0x95, 0x60, 0x18, 0x90, 0xaf, 0xd8, 0x07, 0x09};
    CHECK(memcmp(w.store.top, empty, 20) == 0);
    free(memory);
    return 0;
}
