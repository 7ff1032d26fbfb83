/* Send queues grow for a burst, within one memory budget for all clients. */
#ifndef WEB_BUDGET_H
#define WEB_BUDGET_H

#include <stdbool.h>
#include <stdint.h>

enum { WEB_QUEUE_BYTES = 64 << 10 }; /* the limit of a queue that has borrowed nothing */

/* Doubles the limit of a queue. Returns false at the maximum or when the budget is used up. */
bool web_budget_borrow(uint32_t *limit_bytes);

/* Sets the limit back to WEB_QUEUE_BYTES. */
void web_budget_repay(uint32_t *limit_bytes);

#endif
