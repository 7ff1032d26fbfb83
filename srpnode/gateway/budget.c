#include "budget.h"

enum { QUEUE_MAX_BYTES = 1 << 20, BUDGET_BYTES = 64 << 20 };

static uint32_t lent_bytes;

bool web_budget_borrow(uint32_t *limit_bytes)
{
    if (*limit_bytes >= QUEUE_MAX_BYTES || lent_bytes + *limit_bytes > BUDGET_BYTES) return false;
    lent_bytes += *limit_bytes;
    *limit_bytes *= 2;
    return true;
}

void web_budget_repay(uint32_t *limit_bytes)
{
    lent_bytes -= *limit_bytes - WEB_QUEUE_BYTES;
    *limit_bytes = WEB_QUEUE_BYTES;
}
