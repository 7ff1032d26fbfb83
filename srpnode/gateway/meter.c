#include "meter.h"
#include "clock.h"

enum { NS_PER_MS = 1000000 };

srp_applications web_applications;

static struct {
    srp_rate bandwidth;
    srp_bucket sent;
} meter;

void web_meter_reset(uint64_t bytes_per_second)
{
    meter.bandwidth = srp_rate_of(bytes_per_second, SRP_SECOND_NS);
    memset(&web_applications, 0, sizeof web_applications);
}

void web_meter_add_application(const uint8_t cluster_id[32], uint64_t bytes_per_second)
{
    srp_applications *all = &web_applications;
    if (all->count + 1 == SRP_APPLICATION_SLOTS) return;
    srp_application *added = &all->slot[++all->count];
    memcpy(added->cluster_id, cluster_id, sizeof added->cluster_id);
    added->bandwidth = srp_rate_of(bytes_per_second, SRP_SECOND_NS);
    all->index[srp_application_cell(all, cluster_id)] = (uint8_t)all->count;
}

web_charge web_meter_charge_for(web_session *session, srp_account *payload, const uint8_t *data,
                                uint32_t size)
{
    const bool is_control = size > SRP_TYPE_OFFSET && data[SRP_TYPE_OFFSET] <= SRP_JOIN;
    return (web_charge){is_control ? &session->accounts.control : payload, size, is_control};
}

bool web_meter_take(srp_bucket *bucket, const srp_rate *limit, web_charge charge)
{
    const int64_t now_ns = web_now_ms * NS_PER_MS;
    const uint32_t usage = srp_usage_of(charge.account, now_ns);
    return srp_take_fairly(bucket, limit, now_ns, charge.size, usage, charge.is_control);
}

bool web_meter_allow(const uint8_t *data, web_charge charge)
{
    srp_application *a =
        &web_applications.slot[srp_application_of(&web_applications, data, charge.size)];
    a->in_bytes += charge.size;
    if (!web_meter_take(&a->sent, &a->bandwidth, charge)) {
        a->dropped++;
        web_count[WEB_DROP_APPLICATION]++;
        return false;
    }
    if (!web_meter_take(&meter.sent, &meter.bandwidth, charge)) {
        web_count[WEB_DROP_BANDWIDTH_OUT]++;
        return false;
    }
    a->out_bytes += charge.size;
    srp_add_usage(charge.account, web_now_ms * NS_PER_MS, charge.size);
    return true;
}
