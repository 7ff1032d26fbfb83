#include "budget.h"
#include <malloc.h>
#include <sys/resource.h>

enum { QUEUE_MAX_BYTES = 1 << 20, BUDGET_BYTES = 64 << 20 };

static uint32_t lent_bytes;

static struct {
    uint64_t short_bytes, limit_bytes, lendable_bytes;
    bool is_short;
} heap = {.lendable_bytes = BUDGET_BYTES};

static uint64_t heap_bytes(void)
{
    const struct mallinfo2 info = mallinfo2();
    return info.uordblks + info.hblkhd;
}

void web_budget_start(uint64_t memory_bytes)
{
    if (memory_bytes == 0) return;
    heap.limit_bytes = heap_bytes() + memory_bytes;
    heap.short_bytes = heap.limit_bytes - memory_bytes / 4;
    if (memory_bytes / 8 < BUDGET_BYTES) heap.lendable_bytes = memory_bytes / 8;
}

bool web_budget_measure(void)
{
    struct rusage usage;
    /* mallinfo2() visits every free block, which a process that was never large can skip. */
    if (heap.limit_bytes == 0 || getrusage(RUSAGE_SELF, &usage) != 0 ||
        (uint64_t)usage.ru_maxrss * 1024 < heap.short_bytes)
        return false;
    const uint64_t used_bytes = heap_bytes();
    heap.is_short = used_bytes > heap.short_bytes;
    return used_bytes > heap.limit_bytes;
}

bool web_budget_is_short(void) { return heap.is_short; }

bool web_budget_borrow(uint32_t *limit_bytes)
{
    if (*limit_bytes >= QUEUE_MAX_BYTES || lent_bytes + *limit_bytes > heap.lendable_bytes)
        return false;
    lent_bytes += *limit_bytes;
    *limit_bytes *= 2;
    return true;
}

void web_budget_repay(uint32_t *limit_bytes)
{
    lent_bytes -= *limit_bytes - WEB_QUEUE_BYTES;
    *limit_bytes = WEB_QUEUE_BYTES;
}
