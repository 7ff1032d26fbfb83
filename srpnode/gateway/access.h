/* The operator's rules about client networks. */
#ifndef WEB_ACCESS_H
#define WEB_ACCESS_H

#include "path.h"
#include "ranges.h"

/* Sets the refused addresses. The caller keeps the edges until the next call. */
void web_access_set(const srp_edge *edges, uint32_t count);

/* Applies the rules to a client, and counts a refusal. */
bool web_access_admit(const web_path *path);

#endif
