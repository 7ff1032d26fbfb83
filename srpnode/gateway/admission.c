#include "admission.h"
#include "clock.h"
#include "counts.h"
#include "wire.h"

enum { MARK_AT = 25, MARK_CHECKS = 1, MARK_ADMITTED = 2 };
enum { TOKEN_INVALID = 3, TOKEN_REVOKED = 5 }; /* verdicts; "expired" is between them */

static struct {
    bool requires_token, is_exhausted;
    int64_t mark_ms;
} terms;

void web_admission_set(bool requires_token, bool is_exhausted, int64_t mark_ms)
{
    terms.requires_token = requires_token;
    terms.is_exhausted = is_exhausted;
    terms.mark_ms = mark_ms;
}

static bool is_admitted(const web_endpoint *endpoint)
{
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
    if (is_refused && verdict >= TOKEN_INVALID && verdict <= TOKEN_REVOKED) {
        memset(endpoint->admitted_until_ms, 0, sizeof endpoint->admitted_until_ms);
        memset(endpoint->contacts, 0, sizeof endpoint->contacts);
    }
}

bool web_admission_allow(const web_endpoint *endpoint)
{
    if (terms.is_exhausted)
        web_count[WEB_DROP_QUOTA]++;
    else if (!is_admitted(endpoint))
        web_count[WEB_DROP_NOT_ADMITTED]++;
    else
        return true;
    return false;
}

void web_admission_expire(web_endpoint *endpoint)
{
    if (terms.is_exhausted || !is_admitted(endpoint)) endpoint->is_charged = false;
}
