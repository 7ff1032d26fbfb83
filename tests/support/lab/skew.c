/* Preloaded into a program, this shifts its wall clock by SKEW_S seconds, and the time since the
 * boot by BOOT_SKEW_S. */
#include <semaphore.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long skew_s, boot_skew_s;

__attribute__((constructor)) static void read_skew(void)
{
    const char *text = getenv("SKEW_S");
    skew_s = text ? strtol(text, NULL, 10) : 0;
    text = getenv("BOOT_SKEW_S");
    boot_skew_s = text ? strtol(text, NULL, 10) : 0;
}

int clock_gettime(clockid_t clock, struct timespec *time)
{
    int result = (int)syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += skew_s;
    if (result == 0 && clock == CLOCK_BOOTTIME) time->tv_sec += boot_skew_s;
    return result;
}

/* Its deadline is on the wall clock. Some builds of Python use it for every lock with a timeout. */
int sem_timedwait(sem_t *semaphore, const struct timespec *deadline)
{
    struct timespec real = {deadline->tv_sec - skew_s, deadline->tv_nsec};
    return sem_clockwait(semaphore, CLOCK_REALTIME, &real);
}
