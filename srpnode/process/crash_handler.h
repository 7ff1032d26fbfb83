/* The handler of fatal signals, for crash.pyx. */
#ifndef SRP_CRASH_HANDLER_H
#define SRP_CRASH_HANDLER_H

/* Reports this signal under a heading, which it copies. Enable faulthandler first. */
void crash_catch(int number, const char *heading);
void crash_prepare_thread(void);
void crash_set_stuck_thread(int thread_id);

#endif
