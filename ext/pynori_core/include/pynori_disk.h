/* System calls under one name each. Every function returns 0 or an errno value. */
#ifndef PYNORI_DISK_H
#define PYNORI_DISK_H

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <unistd.h>

#include "pynori_system.h"

#define PYN_MAP_FLAGS (MAP_SHARED | PYN_MAP_SPARSE)

/* A sync is asked for until it is not interrupted. Any other failure is final: it is never retried. */
static inline int pyn_sync(int descriptor, int full) {
    int result;
    do {
        result = pyn_sync_once(descriptor, full);
    } while (result == EINTR);
    return result;
}

static inline int pyn_read(int descriptor, void *buffer, size_t size, uint64_t offset) {
    uint8_t *position = buffer;
    while (size > 0) {
        ssize_t got = pread(descriptor, position, size, (off_t)offset);
        if (got < 0 && errno == EINTR) continue;
        if (got < 0) return errno;
        if (got == 0) return ENODATA;
        position += got;
        offset += (uint64_t)got;
        size -= (size_t)got;
    }
    return 0;
}

static inline int pyn_write(int descriptor, struct iovec *vectors, int count, uint64_t offset) {
    while (count > 0) {
        ssize_t written = pwritev(descriptor, vectors, count, (off_t)offset);
        if (written < 0 && errno == EINTR) continue;
        if (written < 0) return errno;
        if (written == 0) return EIO;
        offset += (uint64_t)written;
        while (count > 0 && (size_t)written >= vectors->iov_len) {
            written -= (ssize_t)vectors->iov_len;
            vectors++;
            count--;
        }
        if (count > 0) {
            vectors->iov_base = (uint8_t *)vectors->iov_base + written;
            vectors->iov_len -= (size_t)written;
        }
    }
    return 0;
}

static inline int pyn_write_zeros(int descriptor, uint64_t offset, uint64_t end) {
    static const uint8_t zeros[65536];
    while (offset < end) {
        struct iovec vector = { (void *)zeros, end - offset < sizeof zeros ? (size_t)(end - offset) : sizeof zeros };
        size_t step = vector.iov_len;
        int result = pyn_write(descriptor, &vector, 1, offset);
        if (result != 0) return result;
        offset += step;
    }
    return 0;
}

/* Real blocks for the first `size` bytes; what was not there before reads as zeros. All or nothing: a system that runs
   out of blocks half-way keeps those it found, and would leave a disk without a single free one. */
static inline int pyn_allocate(int descriptor, uint64_t size) {
    struct stat status;
    if (fstat(descriptor, &status) != 0) return errno;
    if ((uint64_t)status.st_size >= size) return 0;
    int result = EOPNOTSUPP;
    do {
        result = pyn_reserve(descriptor, (uint64_t)status.st_size, size);
    } while (result == EINTR);
    if (result == EOPNOTSUPP || result == ENOSYS)
        result = pyn_write_zeros(descriptor, (uint64_t)status.st_size, size);
    return result != 0 && ftruncate(descriptor, status.st_size) != 0 ? EIO : result;
}

/* Locks a lock file against other processes, and against other opens in this one. */
static inline int pyn_lock(int descriptor) {
    if (flock(descriptor, LOCK_EX | LOCK_NB) != 0) return errno == EWOULDBLOCK ? EAGAIN : errno;
    return pyn_set_record_lock(descriptor, F_WRLCK);
}

/* Frees the lock although a process that was forked off in between may still have the descriptor. */
static inline void pyn_unlock(int descriptor) {
    pyn_set_record_lock(descriptor, F_UNLCK);
    flock(descriptor, LOCK_UN);
}

/* "pid boot" of this process, for the message that the next opener gets. */
static inline void pyn_identity(char *text, size_t size) {
    char boot[64];
    pyn_boot_id(boot, sizeof boot);
    snprintf(text, size, "process %ld of boot %s\n", (long)getpid(), boot[0] ? boot : "unknown");
}

static inline int pyn_random(void *buffer, size_t size) {
    uint8_t *position = buffer;
    while (size > 0) {
        ssize_t got = pyn_read_random(position, size);
        if (got < 0 && errno == EINTR) continue;
        if (got < 0) return errno;
        position += got;
        size -= (size_t)got;
    }
    return 0;
}

static inline uint64_t pyn_unix_ms(void) {
    struct timeval now;
    gettimeofday(&now, NULL);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_usec / 1000;
}

#endif
