#include "access.h"
#include "counts.h"

static struct {
    const srp_edge *edges;
    uint32_t count;
} denied;

void web_access_set(const srp_edge *edges, uint32_t count)
{
    denied.edges = edges;
    denied.count = count;
}

bool web_access_admit(const web_path *path)
{
    const srp_edge address = srp_ipv6_edge(path->browser.s6_addr);
    const bool is_denied = srp_is_in_ranges(denied.edges, denied.count, address);
    web_count[WEB_DROP_DENIED] += is_denied;
    return !is_denied;
}
