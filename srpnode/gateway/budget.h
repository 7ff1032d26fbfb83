/* The memory that all clients share. Send queues borrow from it for a burst. */
#ifndef WEB_BUDGET_H
#define WEB_BUDGET_H

#include <stdbool.h>
#include <stdint.h>

enum { WEB_QUEUE_BYTES = 64 << 10 }; /* the limit of a queue that has borrowed nothing */

/* Sets how far the heap may grow from now on. 0: unlimited. */
void web_budget_start(uint64_t memory_bytes);

/* Measures the heap, because OpenSSL and usrsctp allocate most of it. True: it is too large. */
bool web_budget_measure(void);

/* Whether the last measurement left too little for more sessions. */
bool web_budget_is_short(void);

/* Doubles the limit of a queue. Returns false at the maximum or when the budget is used up. */
bool web_budget_borrow(uint32_t *limit_bytes);

/* Sets the limit back to WEB_QUEUE_BYTES. */
void web_budget_repay(uint32_t *limit_bytes);

#endif
