/* Preloaded into a process under test: counts its changes to files, and interrupts it at one of them.
 *
 * After shim_interrupt_at(n, 0), the process is killed just before its n-th change. After shim_interrupt_at(n, errno),
 * the n-th of the calls that can need room fails with that errno, and so do all later ones.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <signal.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

static long remaining;
static int is_armed, failure;

void shim_interrupt_at(long number, int error) {
    remaining = number;
    failure = error;
    is_armed = 1;
}

int shim_has_interrupted(void) {
    return is_armed && __atomic_load_n(&remaining, __ATOMIC_SEQ_CST) <= 0;
}

static int fails(int needs_room) {
    if (!is_armed || (failure && !needs_room) || __atomic_sub_fetch(&remaining, 1, __ATOMIC_SEQ_CST) > 0) return 0;
    if (!failure) {
        kill(getpid(), SIGKILL);
        for (;;) pause();
    }
    errno = failure;
    return 1;
}

static int is_stored(int descriptor) {
    struct stat status;
    return descriptor > STDERR_FILENO && fstat(descriptor, &status) == 0 && S_ISREG(status.st_mode);
}

#define WRAP(result, name, parameters, arguments, is_change, needs_room)          \
    result name parameters {                                                      \
        result(*real) parameters = (result(*) parameters)dlsym(RTLD_NEXT, #name); \
        return (is_change) && fails(needs_room) ? -1 : real arguments;            \
    }

WRAP(ssize_t, write, (int file, const void *data, size_t size), (file, data, size), is_stored(file), 1)
WRAP(ssize_t, pwrite64, (int file, const void *data, size_t size, off64_t at), (file, data, size, at), 1, 1)
WRAP(ssize_t, pwrite, (int file, const void *data, size_t size, off_t at), (file, data, size, at), 1, 1)
WRAP(ssize_t, pwritev64, (int file, const struct iovec *parts, int count, off64_t at), (file, parts, count, at), 1, 1)
WRAP(ssize_t, pwritev, (int file, const struct iovec *parts, int count, off_t at), (file, parts, count, at), 1, 1)
WRAP(int, fallocate64, (int file, int mode, off64_t at, off64_t size), (file, mode, at, size), 1, 1)
WRAP(int, fallocate, (int file, int mode, off_t at, off_t size), (file, mode, at, size), 1, 1)
WRAP(int, ftruncate64, (int file, off64_t size), (file, size), 1, 0)
WRAP(int, ftruncate, (int file, off_t size), (file, size), 1, 0)
WRAP(int, mkdir, (const char *path, mode_t mode), (path, mode), access(path, F_OK) != 0, 1)
WRAP(int, mkdirat, (int folder, const char *path, mode_t mode), (folder, path, mode), 1, 1)
WRAP(int, rename, (const char *old, const char *new), (old, new), 1, 0)
WRAP(int, renameat, (int from, const char *old, int to, const char *new), (from, old, to, new), 1, 0)
WRAP(int, unlink, (const char *path), (path), 1, 0)
WRAP(int, unlinkat, (int folder, const char *path, int flags), (folder, path, flags), 1, 0)
WRAP(int, rmdir, (const char *path), (path), 1, 0)
