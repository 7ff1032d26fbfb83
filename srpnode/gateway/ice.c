#include "ice.h"
#include <openssl/rand.h>
#include "clock.h"
#include "counts.h"
#include "digest.h"
#include "session.h"
#include "stun.h"

enum {
    PATHS = 4096,
    DIAL_MS = 5000,   /* from the first check to the session */
    FORGET_MS = 20000 /* after the last check */
};

/* A browser that sends checks. Of two in one place the newer one stays. */
static struct path {
    uint64_t name; /* hash of the address and port; 0: free */
    uint64_t user; /* hash of the username fragment */
    int64_t first_ms, last_ms;
    bool is_refused;
} paths[PATHS];

static srp_key key;

static struct path *find(const web_path *path, bool add)
{
    if (key.k0 == 0) RAND_bytes((unsigned char *)&key, sizeof key);
    const uint64_t name = web_hash_path(&key, path) | 1;
    struct path *p = &paths[name / 2 % PATHS];
    if (p->name == name && web_now_ms - p->last_ms < FORGET_MS) return p;
    if (!add) return NULL;
    *p = (struct path){.name = name, .first_ms = web_now_ms, .last_ms = web_now_ms};
    return p;
}

uint64_t web_ice_user(const web_path *path)
{
    const struct path *p = find(path, false);
    return p != NULL ? p->user : 0;
}

void web_ice_refuse(const web_path *path) { find(path, true)->is_refused = true; }

/* Notes a check. False: the browser has no session, and is not about to get one. */
static bool note_check(const web_path *from, const web_stun *request)
{
    struct path *p = find(from, true);
    p->last_ms = web_now_ms;
    p->user = srp_hash(&key, request->user, request->user_size) | 1;
    return web_session_at(from) != NULL || web_session_of_user(p->user) != NULL ||
           (!p->is_refused && web_now_ms - p->first_ms <= DIAL_MS);
}

void web_ice_receive(const web_datagram *datagram)
{
    web_stun request;
    uint8_t answer[WEB_STUN_ANSWER_MAX];
    uint32_t size;
    if (!web_stun_read(datagram->data, datagram->size, &request)) {
        web_count[WEB_DROP_MALFORMED]++;
        return;
    }
    if (request.user != NULL && !note_check(&datagram->path, &request))
        size = web_stun_refuse(&request, answer);
    else
        size = web_stun_answer(&request, &datagram->path, answer);
    web_count[request.user != NULL ? WEB_IN_CHECKS : WEB_IN_STUN]++;
    web_port_send(&datagram->path, answer, size);
}
