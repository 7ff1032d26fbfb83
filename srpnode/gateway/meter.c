#include "meter.h"
#include "clock.h"

enum { SECOND_NS = 1000000000, CONTROL_RESERVE = 1 /* sixteenths that payload leaves for pings */ };

srp_applications web_applications;

static struct {
    srp_rate bandwidth;
    srp_bucket sent;
} meter;

void web_meter_reset(uint64_t bytes_per_second)
{
    meter.bandwidth = srp_rate_of(bytes_per_second, SECOND_NS);
    memset(&web_applications, 0, sizeof web_applications);
}

void web_meter_add_application(const uint8_t cluster_id[32], uint64_t bytes_per_second)
{
    srp_applications *all = &web_applications;
    if (all->count + 1 == SRP_APPLICATION_SLOTS) return;
    srp_application *added = &all->slot[++all->count];
    memcpy(added->cluster_id, cluster_id, sizeof added->cluster_id);
    added->bandwidth = srp_rate_of(bytes_per_second, SECOND_NS);
    all->index[srp_application_cell(all, cluster_id)] = (uint8_t)all->count;
}

bool web_meter_allow(const uint8_t *data, uint32_t size)
{
    srp_application *a = &web_applications.slot[srp_application_of(&web_applications, data, size)];
    const int64_t now_ns = web_now_ms * 1000000;
    const bool is_control = size > SRP_TYPE_OFFSET && data[SRP_TYPE_OFFSET] <= SRP_JOIN;
    const uint32_t reserve = is_control ? 0 : CONTROL_RESERVE;
    a->in_bytes += size;
    if (!srp_take(&a->sent, &a->bandwidth, now_ns, size, reserve)) {
        a->dropped++;
        web_count[WEB_DROP_APPLICATION]++;
        return false;
    }
    if (!srp_take(&meter.sent, &meter.bandwidth, now_ns, size, reserve)) {
        web_count[WEB_DROP_BANDWIDTH_OUT]++;
        return false;
    }
    a->out_bytes += size;
    return true;
}
