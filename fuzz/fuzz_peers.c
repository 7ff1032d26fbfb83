/* After any sequence of what the core does to it, the table of peers and clusters is consistent
 * (check.h) and knows exactly the peers, names and memberships that it was told. */
#include <stdlib.h>

#include "check.h"

#define CHECK(x)                                                                                   \
    do {                                                                                           \
        if (!(x)) abort();                                                                         \
    } while (0)

enum { PEERS = 12, INDEXED = 3, CLUSTERS = 24, ADDRESSES = 6, PORTS = 6, NAMES = 20, IDS = 40 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

static void consistent(const srp_peers *t)
{
    const char *wrong = srp_check_peers(t);
    if (wrong != NULL) {
        fprintf(stderr, "%s\n", wrong);
        abort();
    }
}

static void name_of(uint8_t which, uint8_t id[32])
{
    memset(id, 0x55, 32);
    id[which % 32u] = which;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    srp_peers t;
    srp_peer *peer_at[ADDRESSES][PORTS] = {{NULL}}, *named[NAMES] = {NULL};
    uint32_t generation[PEERS + INDEXED] = {0}, now_s = 1000;
    int64_t due_us = 1000;
    const size_t bytes = srp_peers_bytes(PEERS, INDEXED, CLUSTERS);
    void *memory = calloc(1, bytes); /* exactly what it asks for: the sanitizer knows its end */
    CHECK(memory != NULL);
    const srp_key key = {len, 7};
    srp_peers_init(&t, memory, PEERS, INDEXED, CLUSTERS, key);
    consistent(&t);

    for (size_t i = 0; i + 2 < len; i += 3) {
        const uint8_t op = data[i] % 10, a = data[i + 1], b = data[i + 2];
        const unsigned address = a % ADDRESSES, port = b % PORTS;
        srp_peer **const here = &peer_at[address][port], *const peer = *here;
        const srp_endpoint at = {.addr = address, .port = (uint16_t)port};
        uint8_t id[32];
        const uint8_t which = (uint8_t)((a ^ data[i]) % NAMES);
        name_of(which, id);
        CHECK(srp_peer_at(&t, srp_endpoint_hash(&t, at), at) == peer);
        CHECK(srp_peer_named(&t, id) == named[which]);
        if (peer == NULL) {
            due_us += b;
            *here = srp_add_peer(&t, at, due_us, due_us);
            if (*here == NULL) {
                CHECK(t.count == PEERS + INDEXED);
            } else {
                CHECK((*here)->generation == generation[*here - t.peer] + 1u);
                generation[*here - t.peer]++;
                CHECK(srp_peer_of(&t, srp_handle_of(&t, *here)) == *here);
                if (t.count <= INDEXED && (a & 0x80)) (*here)->flags |= SRP_PEER_INDEXED;
            }
        } else if (op == 0) {
            for (unsigned n = 0; n < NAMES; n++)
                if (named[n] == peer) named[n] = NULL;
            const uint32_t handle = srp_handle_of(&t, peer);
            srp_remove_peer(&t, peer);
            CHECK(srp_peer_of(&t, handle) == NULL);
            *here = NULL;
        } else if (op <= 2) {
            if (named[which] == NULL || named[which] == peer) {
                for (unsigned n = 0; n < NAMES; n++)
                    if (named[n] == peer) named[n] = NULL;
                srp_name_peer(&t, peer, id);
                named[which] = peer;
            }
        } else if (op == 3) {
            for (unsigned n = 0; n < NAMES; n++)
                if (named[n] == peer) named[n] = NULL;
            srp_unname_peer(&t, peer);
        } else if (op <= 5) {
            srp_set_live(&t, peer, a & 0x40);
        } else if (op == 6) {
            due_us += b;
            srp_set_due(&t, peer, due_us);
            srp_leave_stale(&t, peer, now_s - a);
        } else {
            const uint8_t text[1] = {(uint8_t)(a % IDS)};
            const uint64_t cluster_key =
                srp_cluster_key(&t, text, 1, b & 1 ? "sub" : NULL, b & 1 ? 3u : 0u);
            const uint32_t before = t.cluster_count,
                           cluster = srp_get_cluster(&t, cluster_key, text, 1);
            if (cluster == SRP_NONE) {
                CHECK(before == CLUSTERS);
            } else {
                CHECK(srp_find_cluster(&t, cluster_key) == cluster);
                now_s += b % 3u;
                const bool joined = srp_add_member(&t, peer, cluster, now_s);
                CHECK(joined == srp_is_member(&t, peer, cluster));
                if (!joined) srp_release_cluster(&t, cluster);
            }
        }
        consistent(&t);
    }
    /* Everybody leaves: nothing is left behind. */
    for (unsigned address = 0; address < ADDRESSES; address++)
        for (unsigned port = 0; port < PORTS; port++)
            if (peer_at[address][port] != NULL) srp_remove_peer(&t, peer_at[address][port]);
    consistent(&t);
    CHECK(t.count == 0 && t.member_count == 0 && t.cluster_count == 0 && t.live_count == 0 &&
          t.indexed_count == 0);
    free(memory);
    return 0;
}
