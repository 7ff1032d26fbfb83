/* Preloaded: hands the descriptor of each sync to disk.py, at the socket that TEST_DISK names, and
 * returns the result that it chooses. Nothing is synced to the real disk. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static int ask(char scope, int fd)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof address.sun_path, "%s", getenv("TEST_DISK"));

    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof fd)] = {0};
    struct iovec part = {&scope, 1};
    struct msghdr message = {.msg_iov = &part, .msg_iovlen = 1};
    message.msg_control = control;
    message.msg_controllen = sizeof control;
    struct cmsghdr *rights = CMSG_FIRSTHDR(&message);
    rights->cmsg_level = SOL_SOCKET;
    rights->cmsg_type = SCM_RIGHTS;
    rights->cmsg_len = CMSG_LEN(sizeof fd);
    memcpy(CMSG_DATA(rights), &fd, sizeof fd);

    unsigned char error = EIO;
    int disk = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connect(disk, (struct sockaddr *)&address, sizeof address) == 0 &&
        sendmsg(disk, &message, MSG_NOSIGNAL) == 1)
        while (read(disk, &error, 1) < 0 && errno == EINTR) continue;
    close(disk);
    errno = error;
    return error ? -1 : 0;
}

int fsync(int fd) { return ask('f', fd); }
int fdatasync(int fd) { return ask('f', fd); }
int syncfs(int fd) { return ask('s', fd); }
