#include "admission.h"
#include "clock.h"
#include "counts.h"

enum { REVOKED_MAX = 16384, HALF_BITS = 32 };
enum { SUBJECT_AT = 8, MARK_AT = 25, MARK_CHECKS = 1, MARK_ADMITTED = 2 };
enum { TOKEN_INVALID = 3, TOKEN_REVOKED = 5 }; /* verdicts; "expired" is between them */
enum { KEPT_ALIVE = 5, COOKIE_AT = 8 };

static struct {
    bool requires_token, is_exhausted;
    int64_t mark_ms;
    uint64_t revoked[REVOKED_MAX];
    size_t revocations;
} terms;

void web_admission_set(bool requires_token, bool is_exhausted, int64_t mark_ms)
{
    terms.requires_token = requires_token;
    terms.is_exhausted = is_exhausted;
    terms.mark_ms = mark_ms;
}

/* Searches the revoked hashes, each without its lowest `dropped_bits`. */
static bool is_revoked(uint64_t subject, int dropped_bits)
{
    size_t low = 0, high = subject != 0 ? terms.revocations : 0;
    while (low < high) {
        const size_t middle = (low + high) / 2;
        const uint64_t listed = terms.revoked[middle] >> dropped_bits;
        if (listed == subject) return true;
        if (listed < subject)
            low = middle + 1;
        else
            high = middle;
    }
    return false;
}

void web_admission_revoke(const void *hashes, size_t size)
{
    web_session *session;
    if (size > sizeof terms.revoked) size = sizeof terms.revoked;
    memcpy(terms.revoked, hashes, size);
    terms.revocations = size / sizeof *terms.revoked;
    for (uint32_t place = 0; (session = web_session_next(&place)) != NULL;) {
        web_endpoint *endpoint = &session->endpoint;
        endpoint->is_revoked = is_revoked(endpoint->subject, 0);
        for (web_contact *c = endpoint->contacts; c < endpoint->contacts + WEB_CONTACTS; c++)
            c->is_revoked = is_revoked(c->subject, HALF_BITS);
    }
}

static uint64_t read_subject(const web_endpoint *endpoint, const uint8_t *data,
                             const srp_frame *frame)
{
    uint64_t subject = 0;
    if (endpoint->is_checked && frame->field[SRP_PACKET_ID].len > MARK_AT)
        memcpy(&subject, data + frame->field[SRP_PACKET_ID].at + SUBJECT_AT, sizeof subject);
    return subject;
}

uint32_t web_admission_read_intro(const web_endpoint *endpoint, web_contact *contact,
                                  const uint8_t *data, const srp_frame *frame)
{
    const uint64_t subject = read_subject(endpoint, data, frame);
    if (contact != NULL) {
        contact->subject = (uint32_t)(subject >> HALF_BITS);
        contact->is_revoked = is_revoked(contact->subject, HALF_BITS);
    }
    return subject != 0 ? (uint32_t)frame->field[SRP_PACKET_ID].at + SUBJECT_AT : 0;
}

static bool is_admitted(const web_endpoint *endpoint)
{
    if (endpoint->is_revoked) return false;
    if (!terms.requires_token && !endpoint->is_checked) return true;
    for (int node = 0; node < WEB_NODES_MAX; node++)
        if (endpoint->admitted_until_ms[node] > web_now_ms) return true;
    return false;
}

void web_admission_read_pong(web_endpoint *endpoint, size_t node, const uint8_t *data,
                             uint32_t size)
{
    srp_frame frame;
    if (srp_decode(data, size, &frame) != SRP_OK || frame.field[SRP_PACKET_ID].len <= MARK_AT)
        return;
    const uint8_t mark = data[frame.field[SRP_PACKET_ID].at + MARK_AT];
    const uint8_t verdict = frame.field[SRP_USR1].len == 1 ? data[frame.field[SRP_USR1].at] : 0;
    endpoint->is_checked = mark & MARK_CHECKS;
    const bool is_refused = endpoint->is_checked && !(mark & MARK_ADMITTED);
    endpoint->admitted_until_ms[node] = is_refused ? 0 : web_now_ms + terms.mark_ms;
    if (!is_refused) {
        endpoint->subject = read_subject(endpoint, data, &frame);
        endpoint->is_revoked = is_revoked(endpoint->subject, 0);
    }
    if (is_refused && verdict >= TOKEN_INVALID && verdict <= TOKEN_REVOKED) {
        memset(endpoint->admitted_until_ms, 0, sizeof endpoint->admitted_until_ms);
        memset(endpoint->contacts, 0, sizeof endpoint->contacts);
    }
}

void web_admission_read_sync(web_endpoint *endpoint, size_t node, const uint8_t *data,
                             uint32_t size)
{
    srp_frame frame;
    if (srp_decode(data, size, &frame) != SRP_OK || frame.field[SRP_USR1].len != 1 ||
        data[frame.field[SRP_USR1].at] != KEPT_ALIVE ||
        frame.field[SRP_MESSAGE].len < COOKIE_AT + sizeof(uint32_t))
        return;
    endpoint->cookies[node] = srp_get32(data + frame.field[SRP_MESSAGE].at + COOKIE_AT);
    if (endpoint->admitted_until_ms[node] != 0)
        endpoint->admitted_until_ms[node] = web_now_ms + terms.mark_ms;
}

bool web_admission_allow(const web_endpoint *endpoint, const web_contact *contact)
{
    if (terms.is_exhausted)
        web_count[WEB_DROP_QUOTA]++;
    else if (!is_admitted(endpoint) || (contact != NULL && contact->is_revoked))
        web_count[WEB_DROP_NOT_ADMITTED]++;
    else
        return true;
    return false;
}

void web_admission_expire(web_endpoint *endpoint)
{
    if (terms.is_exhausted || !is_admitted(endpoint)) endpoint->is_charged = false;
}
