#include "session.h"
#include <openssl/err.h>
#include <openssl/rand.h>
#include <stdlib.h>
#include "access.h"
#include "admission.h"
#include "budget.h"
#include "clock.h"
#include "counts.h"
#include "ice.h"
#include "meter.h"
#include "relay.h"
#include "table.h"
#include "tcp.h"

enum {
    PLACES = WEB_SESSIONS_MAX, /* the rest of an id counts the sessions of its place */
    SILENCE_MS = 30000,
    CHALLENGE_MS = 1000, /* between two */
    RATE_CELLS = 16384,
    SHED_PART = 8,       /* of all sessions, in one tick */
    PREFIX_ADDRESSES = 4 /* a prefix connects as often as so many addresses */
};

static struct {
    web_session *at[PLACES];
    uint32_t id[PLACES]; /* the last one of each place */
    uint32_t count, next, ended;
    web_limits limits;
    srp_key key;
    srp_index by_path, by_user;
    srp_tally addresses, prefixes;
    srp_bucket_cell connection_cells[RATE_CELLS];
    srp_buckets connections; /* of addresses and prefixes */
    srp_bucket_cell traffic_cells[RATE_CELLS];
    srp_buckets traffic; /* of addresses */
} table;

/* --- the table --- */

bool web_sessions_start(const web_limits *limits, const srp_key *secret)
{
    const uint32_t cells = srp_index_cells(limits->sessions);
    uint64_t *indexes = calloc(2 * (size_t)cells, sizeof *indexes);
    srp_tally_cell *tallies = calloc(2 * (size_t)cells, sizeof *tallies);
    if (indexes == NULL || tallies == NULL) return false;
    table.limits = *limits;
    table.key = *secret;
    srp_index_init(&table.by_path, indexes, cells);
    srp_index_init(&table.by_user, indexes + cells, cells);
    srp_tally_init(&table.addresses, tallies, cells, (uint32_t)secret->k0);
    srp_tally_init(&table.prefixes, tallies + cells, cells, (uint32_t)secret->k1);
    srp_buckets_init(&table.connections, table.connection_cells, RATE_CELLS);
    srp_buckets_init(&table.traffic, table.traffic_cells, RATE_CELLS);
    web_budget_start(limits->memory_bytes);
    return true;
}

web_session *web_session_of(uint32_t id)
{
    web_session *session = table.at[id % PLACES];
    return session != NULL && session->id == id ? session : NULL;
}

web_session *web_session_at(const web_path *path)
{
    const uint64_t hash = web_hash_path(&table.key, path);
    for (uint32_t at = SRP_NONE, place;
         (place = srp_index_next(&table.by_path, hash, &at)) != SRP_NONE;)
        if (web_is_same_browser(&table.at[place]->link.path, path)) return table.at[place];
    return NULL;
}

bool web_session_is_in_handshake(const web_session *session)
{
    return session->dtls != NULL && !SSL_is_init_finished(session->dtls);
}

web_session *web_session_of_user(uint64_t user)
{
    web_session *found = NULL;
    for (uint32_t at = SRP_NONE, place;
         user != 0 && (place = srp_index_next(&table.by_user, user, &at)) != SRP_NONE;)
        if (table.at[place]->user == user &&
            (found == NULL || web_session_is_in_handshake(table.at[place])))
            found = table.at[place];
    return found;
}

web_session *web_session_next(uint32_t *place)
{
    while (*place < table.limits.sessions) {
        web_session *session = table.at[(*place)++];
        if (session != NULL) return session;
    }
    return NULL;
}

uint32_t web_sessions_count(void) { return table.count; }

/* --- begin and end --- */

void web_sessions_end_denied(void)
{
    web_session *session;
    for (uint32_t place = 0; (session = web_session_next(&place)) != NULL;)
        if (!web_access_admit(&session->link.path)) web_session_end(session);
}

/* Whether a browser may connect as often as it does. */
static bool allow_connection(const web_path *path)
{
    const int64_t minute_ns = 60000000000, now_ns = web_now_ms * 1000000;
    const uint32_t most = table.limits.connections_per_minute;
    const srp_rate address = srp_rate_of(most, minute_ns),
                   prefix = srp_rate_of(PREFIX_ADDRESSES * (uint64_t)most, minute_ns);
    return srp_take(srp_bucket_at(&table.connections, web_address_key(&table.key, path)), &address,
                    now_ns, 1, 0) &&
           srp_take(srp_bucket_at(&table.connections, web_prefix_key(&table.key, path)), &prefix,
                    now_ns, 1, 0);
}

/* Whether there is room for one more session (counted if not). */
static bool admit(const web_path *path)
{
    const web_limits *most = &table.limits;
    if (!web_access_admit(path)) return false;
    if (table.count >= most->sessions)
        web_count[WEB_DROP_SESSIONS]++;
    else if (web_budget_is_short())
        web_count[WEB_DROP_MEMORY]++;
    else if (most->per_address != 0 &&
             srp_tally_get(&table.addresses, web_address_key(&table.key, path)) >=
                 most->per_address)
        web_count[WEB_DROP_ADDRESS]++;
    else if (most->per_prefix != 0 &&
             srp_tally_get(&table.prefixes, web_prefix_key(&table.key, path)) >= most->per_prefix)
        web_count[WEB_DROP_PREFIX]++;
    else if (!allow_connection(path))
        web_count[WEB_DROP_RATE]++;
    else
        return true;
    return false;
}

/* Enters the place of a session under the address of its browser. */
static void add_path(const web_session *session)
{
    const web_path *path = &session->link.path;
    srp_index_add(&table.by_path, web_hash_path(&table.key, path), session->id % PLACES);
    srp_tally_add(&table.addresses, web_address_key(&table.key, path));
    srp_tally_add(&table.prefixes, web_prefix_key(&table.key, path));
}
static void remove_path(const web_session *session)
{
    const web_path *path = &session->link.path;
    srp_index_remove(&table.by_path, web_hash_path(&table.key, path), session->id % PLACES);
    srp_tally_drop(&table.addresses, web_address_key(&table.key, path));
    srp_tally_drop(&table.prefixes, web_prefix_key(&table.key, path));
}

static void add(web_session *session)
{
    uint32_t place = table.next;
    while (table.at[place] != NULL) place = srp_after(place, table.limits.sessions);
    table.next = srp_after(place, table.limits.sessions);
    table.id[place] += PLACES;
    session->id = table.id[place] | place;
    table.at[place] = session;
    table.count++;
    add_path(session);
    if (session->user != 0) srp_index_add(&table.by_user, session->user, place);
}

web_session *web_session_start(const web_path *path)
{
    web_session *session = admit(path) ? calloc(1, sizeof *session) : NULL;
    if (session == NULL) return NULL;
    session->link.path = *path;
    session->endpoint.fd = -1;
    session->user = web_ice_user(path);
    session->started_ms = session->heard_ms = web_now_ms;
    add(session);
    web_count[WEB_CONNECTIONS]++;
    return session;
}

static void remove_session(web_session *session)
{
    const uint32_t place = session->id % PLACES;
    web_sctp_close(session->id, &session->channel);
    web_relay_close(session);
    if (session->dtls != NULL) SSL_shutdown(session->dtls);
    SSL_free(session->dtls);
    web_tcp_close(session->link.path.connection);
    remove_path(session);
    if (session->user != 0) srp_index_remove(&table.by_user, session->user, place);
    table.at[place] = NULL;
    table.count--;
    web_count[WEB_ENDED]++;
    free(session);
}

void web_session_end(web_session *session)
{
    table.ended += !session->has_ended;
    session->has_ended = true;
}

void web_sessions_sweep(void)
{
    web_session *session;
    for (uint32_t place = 0; table.ended != 0 && (session = web_session_next(&place)) != NULL;)
        if (session->has_ended) {
            table.ended--;
            remove_session(session);
        }
}

/* --- DTLS --- */

/* Goes on with the handshake. False: it is not finished. */
static bool shake_hands(web_session *session)
{
    if (SSL_is_init_finished(session->dtls)) return true;
    ERR_clear_error(); /* SSL_get_error() would find the errors of other sessions */
    const int result = SSL_do_handshake(session->dtls);
    if (result == 1 && web_sctp_open(session->id, &session->channel)) return true;
    if (result == 1 || SSL_get_error(session->dtls, result) != SSL_ERROR_WANT_READ)
        web_session_end(session);
    return false;
}

/* Reads the datagram that waits in the link. Most datagrams are one record. */
static void read_records(web_session *session)
{
    uint8_t packet[WEB_DATAGRAM_ROOM];
    int size;
    if (!shake_hands(session)) return;
    while (!session->has_ended &&
           (session->link.received_size != 0 || SSL_has_pending(session->dtls)) &&
           (size = SSL_read(session->dtls, packet, sizeof packet)) > 0) {
        session->heard_ms = web_now_ms;
        web_meter_count(session, WEB_CARRIED_BYTES, (uint32_t)size + WEB_DTLS_HEADERS);
        web_sctp_receive(session->id, packet, (uint32_t)size);
    }
    if (SSL_get_shutdown(session->dtls) & SSL_RECEIVED_SHUTDOWN) web_session_end(session);
}

void web_session_greet(const web_datagram *datagram)
{
    web_link link = {
        .path = datagram->path, .received = datagram->data, .received_size = datagram->size};
    web_count[WEB_IN_HELLOS]++;
    SSL *dtls = web_dtls_accept(&link, web_now_ms);
    if (dtls == NULL) return;
    web_session *session = web_session_at(&link.path);
    if (session != NULL) { /* the cookie came once more, perhaps by another network */
        SSL_free(dtls);
        web_session_receive(session, datagram);
        return;
    }
    session = web_session_start(&link.path);
    if (session == NULL) {
        SSL_free(dtls);
        web_ice_refuse(&link.path);
        return;
    }
    session->link = link;
    session->dtls = dtls;
    web_dtls_attach(dtls, &session->link);
    read_records(session);
}

bool web_session_allow_bytes(const web_session *session, web_charge charge)
{
    const srp_rate rate = srp_rate_of(table.limits.bytes_per_second, 1000000000);
    srp_bucket *bucket =
        srp_bucket_at(&table.traffic, web_address_key(&table.key, &session->link.path));
    if (web_meter_take(bucket, &rate, charge)) return true;
    web_count[WEB_DROP_BANDWIDTH]++;
    return false;
}

/* --- a browser that changes its network --- */

/* Asks the page whether it is there, at the new address. */
static void challenge(web_session *session, const web_path *to)
{
    const web_path before = session->link.path;
    if (session->endpoint.fd < 0 || web_now_ms - session->move.asked_ms < CHALLENGE_MS) return;
    session->move = (web_move){.to = *to, .asked_ms = web_now_ms};
    RAND_bytes((unsigned char *)&session->move.challenge, sizeof session->move.challenge);
    session->link.path = *to;
    web_relay_challenge(session);
    session->link.path = before;
}

void web_session_prove(web_session *session, const uint8_t *answer, uint32_t size)
{
    web_move *move = &session->move;
    if (move->challenge == 0 || size != sizeof move->challenge ||
        memcmp(answer, &move->challenge, size) != 0 || web_session_at(&move->to) != NULL)
        return;
    remove_path(session);
    session->link.path = move->to;
    add_path(session);
    move->challenge = 0;
    web_count[WEB_MOVED]++;
    if (!web_access_admit(&move->to)) web_session_end(session);
}

void web_session_receive(web_session *session, const web_datagram *datagram)
{
    const int64_t heard_ms = session->heard_ms;
    web_count[WEB_IN_RECORDS]++;
    if (session->has_ended || session->dtls == NULL) return;
    session->heard_ms = 0;
    session->link.received = datagram->data;
    session->link.received_size = datagram->size;
    read_records(session);
    if (session->heard_ms == 0)
        session->heard_ms = heard_ms;
    else if (!web_is_same_browser(&session->link.path, &datagram->path))
        challenge(session, &datagram->path);
}

static uint32_t sessions_in_prefix(const web_session *session)
{
    return srp_tally_get(&table.prefixes, web_prefix_key(&table.key, &session->link.path));
}

/* Frees memory at the cost of the networks with most sessions. */
static void shed_sessions(void)
{
    web_session *session;
    uint32_t most = 0, left = table.count / SHED_PART + 1;
    for (uint32_t place = 0; (session = web_session_next(&place)) != NULL;)
        if (sessions_in_prefix(session) > most) most = sessions_in_prefix(session);
    for (uint32_t place = 0; left != 0 && (session = web_session_next(&place)) != NULL;)
        if (2 * sessions_in_prefix(session) > most) {
            web_count[WEB_DROP_MEMORY]++;
            web_session_end(session);
            left--;
        }
}

void web_sessions_tick(void)
{
    web_session *session;
    if (web_budget_measure()) shed_sessions();
    for (uint32_t place = 0; (session = web_session_next(&place)) != NULL;) {
        const bool is_open = session->endpoint.fd >= 0;
        web_admission_expire(&session->endpoint);
        web_sctp_shrink(&session->channel);
        if (web_now_ms - session->heard_ms > SILENCE_MS ||
            (!is_open && web_now_ms - session->started_ms > WEB_HANDSHAKE_MS))
            web_session_end(session);
        else if (web_session_is_in_handshake(session) && DTLSv1_handle_timeout(session->dtls) < 0)
            web_session_end(session);
    }
}
