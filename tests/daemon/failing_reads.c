/* Preloaded: reads of the archive's files fail with EIO, as on network storage. The file that
 * FAILING_READS names has one byte for each read that shall still fail. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

/* The node compares this much of the file's start before each commit, from the page cache. */
#define CACHED_BYTES 16384

static int is_of_archive(int fd)
{
    char link[32], path[256] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/archive.");
}

static int takes_failure(void)
{
    const char *path = getenv("FAILING_READS");
    struct stat status;
    return stat(path, &status) == 0 && status.st_size && truncate(path, status.st_size - 1) == 0;
}

ssize_t pread64(int fd, void *buffer, size_t size, off64_t at)
{
    if (at >= CACHED_BYTES && is_of_archive(fd) && takes_failure()) {
        errno = EIO;
        return -1;
    }
    return syscall(SYS_pread64, fd, buffer, size, at);
}

ssize_t pread(int fd, void *buffer, size_t size, off_t at) { return pread64(fd, buffer, size, at); }
