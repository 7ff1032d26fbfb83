/* The time of the present turn of the loop. */
#ifndef WEB_CLOCK_H
#define WEB_CLOCK_H

#include <stdint.h>

extern int64_t web_now_ms; /* monotonic */

#endif
