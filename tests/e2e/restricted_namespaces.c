/* Gives a program the answers of a stock Ubuntu 24.04: the sysctl is 1, and a user namespace can be
 * created, but its first step is refused. The file "sysctl" has the value. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdarg.h>
#include <string.h>

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = va_arg(rest, int);
    va_end(rest);
    if (strcmp(path, "/proc/self/setgroups") == 0) {
        errno = EACCES;
        return -1;
    }
    if (strcmp(path, "/proc/sys/kernel/apparmor_restrict_unprivileged_userns") == 0) {
        path = "sysctl";
    }
    int (*next)(const char *, int, ...) = dlsym(RTLD_NEXT, "open64");
    return next(path, flags, mode);
}
