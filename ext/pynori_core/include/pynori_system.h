/* Everything that the engine asks of the operating system, and that differs from one system to the next.
 *
 * Each service has a Linux form and a POSIX form. The latter uses POSIX and the few calls that every Unix has, such as
 * flock, pwritev and mincore. Defining PYNORI_POSIX selects it on Linux, so that it can be tested there. macOS runs the
 * POSIX form, and has a branch of its own only where that form would be missing, unsafe or wasteful.
 *
 * Unless its comment says otherwise, a function that opens something returns a descriptor, or -1 and sets errno. Any
 * other function that can fail returns 0 or an errno value.
 */
#ifndef PYNORI_SYSTEM_H
#define PYNORI_SYSTEM_H

#if defined(__linux__) && !defined(PYNORI_POSIX)
#define PYN_LINUX 1
#else
#define PYN_LINUX 0
#endif

#ifdef __APPLE__
#define PYN_MACOS 1
#else
#define PYN_MACOS 0
#endif

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#if PYN_LINUX
#include <linux/stat.h>
#include <malloc.h>
#include <sched.h>
#include <semaphore.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#elif PYN_MACOS
#include <mach/thread_act.h>
#include <sys/mount.h>
#include <xlocale.h>
#endif

#ifdef __linux__ /* for socket sets, which have no POSIX form */
#include <sys/epoll.h>
#include <sys/eventfd.h>
#else
#include <sys/event.h>
#endif

/* ---- Threads */

#define PYN_THREAD_NAME_BYTES 17
#define PYN_THREAD_STACK_BYTES (8 << 20) /* What Linux gives by default. macOS would give 512 KB. */

/* Starts a thread that gets no signals but those of its own faults. */
static inline int pyn_thread_create(pthread_t *thread, void *(*body)(void *), void *argument) {
    sigset_t all, before;
    int result;
    sigfillset(&all);
    sigdelset(&all, SIGBUS);
    sigdelset(&all, SIGSEGV);
    sigdelset(&all, SIGABRT);
    pthread_sigmask(SIG_SETMASK, &all, &before);
#if PYN_LINUX
    result = pthread_create(thread, NULL, body, argument);
#else
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, PYN_THREAD_STACK_BYTES);
    result = pthread_create(thread, &attributes, body, argument);
    pthread_attr_destroy(&attributes);
#endif
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return result;
}

/* Identifies the calling thread, and is never 0. A signal handler may call it. */
static inline long pyn_thread_id(void) {
#if PYN_LINUX
    return syscall(SYS_gettid);
#else
    return (long)pthread_self();
#endif
}

static inline void pyn_thread_set_name(const char *name) {
#if PYN_LINUX
    prctl(PR_SET_NAME, name);
#elif PYN_MACOS
    pthread_setname_np(name);
#endif
}

static inline void pyn_thread_get_name(char name[PYN_THREAD_NAME_BYTES]) {
#if PYN_LINUX
    prctl(PR_GET_NAME, name);
#elif PYN_MACOS
    pthread_getname_np(pthread_self(), name, PYN_THREAD_NAME_BYTES);
#else
    strcpy(name, "unnamed");
#endif
}

/* The CPU time that a thread has used, or 0 if it is unknown. */
static inline double pyn_thread_cpu_us(pthread_t thread) {
#if PYN_MACOS
    thread_basic_info_data_t used;
    mach_msg_type_number_t count = THREAD_BASIC_INFO_COUNT;
    if (thread_info(pthread_mach_thread_np(thread), THREAD_BASIC_INFO, (thread_info_t)&used, &count) != 0) return 0;
    double seconds = used.user_time.seconds + used.system_time.seconds;
    return seconds * 1e6 + used.user_time.microseconds + used.system_time.microseconds;
#else
    clockid_t clock;
    struct timespec used;
    if (pthread_getcpuclockid(thread, &clock) != 0 || clock_gettime(clock, &used) != 0) return 0;
    return used.tv_sec * 1e6 + used.tv_nsec / 1e3;
#endif
}

/* POSIX counts only for the whole process. The counts steer prefetching, so an excess costs only time. */
#if PYN_LINUX
#define PYN_USAGE_SCOPE RUSAGE_THREAD
#else
#define PYN_USAGE_SCOPE RUSAGE_SELF
#endif

static inline long pyn_disk_waits(void) {
    struct rusage usage;
    return getrusage(PYN_USAGE_SCOPE, &usage) == 0 ? usage.ru_majflt + usage.ru_inblock : 0;
}

static inline long pyn_sleeps(void) {
    struct rusage usage;
    return getrusage(PYN_USAGE_SCOPE, &usage) == 0 ? usage.ru_nvcsw : 0;
}

/* Asks the scheduler for a time slice of this length. */
static inline void pyn_set_slice(uint64_t slice_ns) {
#if PYN_LINUX
    enum { RESET_ON_FORK = 1 };
    struct {  /* sched_attr of sched_setattr(2), which most C libraries lack */
        uint32_t size, policy; uint64_t flags; int32_t nice; uint32_t priority; uint64_t runtime, deadline, period;
    } own = {0};
    /* An operator's policy or raised priority stays: the flag would take it from the threads that follow. */
    if (syscall(SYS_sched_getattr, 0, &own, sizeof own, 0) || own.policy != SCHED_OTHER || own.nice < 0) return;
    /* Nobody waits for a thread that stands back, such as the journal of an index. It would displace its writer. */
    if (own.nice > getpriority(PRIO_PROCESS, (id_t)getpid())) return;
    own.flags = RESET_ON_FORK;
    own.runtime = slice_ns;
    syscall(SYS_sched_setattr, 0, &own, 0);
#endif
}

/* The stack of the calling thread, where the C library can trace it. */
#if defined(__GLIBC__) || PYN_MACOS
#include <execinfo.h>
#define PYN_HAS_BACKTRACE 1
#endif

/* ---- Waiting. A mutex or condition must be initialized: Linux accepts zeroed memory instead, but macOS does not. */

/* Initializes a condition whose timed waits ignore changes of the date. */
static inline void pyn_steady_condition_init(pthread_cond_t *condition) {
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
#if !PYN_MACOS
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
#endif
    pthread_cond_init(condition, &attributes);
    pthread_condattr_destroy(&attributes);
}

static inline int pyn_steady_condition_wait(pthread_cond_t *condition, pthread_mutex_t *mutex, uint64_t timeout_ms) {
#if PYN_MACOS
    struct timespec timeout = {(time_t)(timeout_ms / 1000), (long)(timeout_ms % 1000) * 1000000};
    return pthread_cond_timedwait_relative_np(condition, mutex, &timeout);
#else
    struct timespec limit;
    clock_gettime(CLOCK_MONOTONIC, &limit);
    limit.tv_sec += timeout_ms / 1000;
    limit.tv_nsec += (timeout_ms % 1000) * 1000000;
    if (limit.tv_nsec >= 1000000000) { limit.tv_sec += 1; limit.tv_nsec -= 1000000000; }
    return pthread_cond_timedwait(condition, mutex, &limit);
#endif
}

#if PYN_LINUX

typedef sem_t pyn_semaphore;

static inline void pyn_semaphore_init(pyn_semaphore *semaphore) { sem_init(semaphore, 0, 0); }
static inline void pyn_semaphore_destroy(pyn_semaphore *semaphore) { sem_destroy(semaphore); }
static inline void pyn_semaphore_post(pyn_semaphore *semaphore) { sem_post(semaphore); }

static inline void pyn_semaphore_wait(pyn_semaphore *semaphore) {
    while (sem_wait(semaphore) != 0) continue; /* A signal has interrupted the wait. */
}

#else /* macOS declares unnamed semaphores, but does not implement them. */

typedef struct {
    pthread_mutex_t mutex;
    pthread_cond_t posted;
    unsigned count;
} pyn_semaphore;

static inline void pyn_semaphore_init(pyn_semaphore *semaphore) {
    pthread_mutex_init(&semaphore->mutex, NULL);
    pthread_cond_init(&semaphore->posted, NULL);
    semaphore->count = 0;
}

static inline void pyn_semaphore_destroy(pyn_semaphore *semaphore) {
    pthread_cond_destroy(&semaphore->posted);
    pthread_mutex_destroy(&semaphore->mutex);
}

static inline void pyn_semaphore_post(pyn_semaphore *semaphore) {
    pthread_mutex_lock(&semaphore->mutex);
    semaphore->count++;
    pthread_cond_signal(&semaphore->posted);
    pthread_mutex_unlock(&semaphore->mutex);
}

static inline void pyn_semaphore_wait(pyn_semaphore *semaphore) {
    pthread_mutex_lock(&semaphore->mutex);
    while (semaphore->count == 0) pthread_cond_wait(&semaphore->posted, &semaphore->mutex);
    semaphore->count--;
    pthread_mutex_unlock(&semaphore->mutex);
}

#endif

/* ---- Wake-ups: `reader` is readable from `pyn_wake_up` until `pyn_wake_clear`. An eventfd, or a pipe. */

typedef struct { int reader, writer; } pyn_wake;

/* Makes a new descriptor non-blocking, and keeps it from the programs that this process starts. */
static inline void pyn_prepare_descriptor(int descriptor) {
    fcntl(descriptor, F_SETFD, FD_CLOEXEC);
    fcntl(descriptor, F_SETFL, O_NONBLOCK);
}

/* After a failure, both descriptors are -1. */
static inline pyn_wake pyn_wake_open(void) {
#if PYN_LINUX
    int descriptor = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    return (pyn_wake){descriptor, descriptor};
#else
    int ends[2];
    if (pipe(ends) != 0) return (pyn_wake){-1, -1};
    pyn_prepare_descriptor(ends[0]);
    pyn_prepare_descriptor(ends[1]);
    return (pyn_wake){ends[0], ends[1]};
#endif
}

static inline void pyn_wake_close(pyn_wake wake) {
    if (wake.reader < 0) return;
    if (wake.writer != wake.reader) close(wake.writer);
    close(wake.reader);
}

static inline void pyn_wake_up(pyn_wake wake) {
    uint64_t one = 1;
    if (write(wake.writer, &one, sizeof one) < 0) return; /* It is full, and so it is readable already. */
}

static inline void pyn_wake_clear(pyn_wake wake) {
#if PYN_LINUX
    uint64_t count;
    if (read(wake.reader, &count, sizeof count) < 0) return; /* It was clear. */
#else
    uint64_t ones[64];
    while (read(wake.reader, ones, sizeof ones) == (ssize_t)sizeof ones) continue;
#endif
}

static inline void pyn_wake_wait(pyn_wake wake) {
    struct pollfd awaited = {wake.reader, POLLIN, 0};
    poll(&awaited, 1, -1);
}

/* ---- Sockets
 *
 * A *socket set* reports when its sockets become readable or writable. It reports that once, and need not do so again
 * until the socket has been exhausted. A report may be spurious. The set's `descriptor` is readable while it has
 * reports, and after its `wake` was woken. One thread at a time may call these functions.
 *
 * A set is opened in zeroed memory, and has to be closed even if that has failed.
 */

/* Accepts a connection as a non-blocking socket. */
static inline int pyn_accept(int listening, struct sockaddr *peer, socklen_t *peer_size) {
#if PYN_LINUX
    return accept4(listening, peer, peer_size, SOCK_NONBLOCK | SOCK_CLOEXEC);
#else
    int descriptor = accept(listening, peer, peer_size);
    if (descriptor >= 0) pyn_prepare_descriptor(descriptor);
    return descriptor;
#endif
}

#if PYN_LINUX
#define PYN_SOCKET_NONBLOCKING SOCK_NONBLOCK /* as a part of a socket's type */
#else
#define PYN_SOCKET_NONBLOCKING 0
#endif

typedef struct {
    int descriptor;
    pyn_wake wake;
} pyn_socket_set;

static inline void pyn_socket_set_close(pyn_socket_set *set) {
    if (set->descriptor >= 0) close(set->descriptor);
    pyn_wake_close(set->wake);
}

#ifdef __linux__

#define PYN_EVENT_WRITABLE EPOLLOUT
#define PYN_EVENT_BROKEN (EPOLLHUP | EPOLLERR)
#define PYN_EVENT_HIDES_INPUT (EPOLLPRI | EPOLLRDHUP) /* A read stops short at an urgent byte and at the peer's end. */

typedef struct epoll_event pyn_socket_event;

static inline int pyn_socket_set_open(pyn_socket_set *set) {
    struct epoll_event event = {EPOLLIN | EPOLLET, {.ptr = NULL}};
    set->wake.reader = -1;
    set->descriptor = epoll_create1(EPOLL_CLOEXEC);
    if (set->descriptor < 0) return errno;
    /* Each write is an edge, so this is never cleared. */
    set->wake.reader = set->wake.writer = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    if (set->wake.reader < 0) return errno;
    return epoll_ctl(set->descriptor, EPOLL_CTL_ADD, set->wake.reader, &event) == 0 ? 0 : errno;
}

static inline int pyn_socket_set_add(pyn_socket_set *set, int descriptor, void *owner) {
    struct epoll_event event = {EPOLLIN | EPOLLOUT | EPOLLPRI | EPOLLRDHUP | EPOLLET, {.ptr = owner}};
    return epoll_ctl(set->descriptor, EPOLL_CTL_ADD, descriptor, &event) == 0 ? 0 : errno;
}

static inline void pyn_socket_set_remove(pyn_socket_set *set, int descriptor) {
    epoll_ctl(set->descriptor, EPOLL_CTL_DEL, descriptor, NULL);
}

/* Returns the number of events, or -1. */
static inline int pyn_socket_set_wait(pyn_socket_set *set, pyn_socket_event *events, int count_max, int timeout_ms) {
    return epoll_wait(set->descriptor, events, count_max, timeout_ms);
}

#else

#define PYN_EVENT_WRITABLE 1
#define PYN_EVENT_BROKEN 2
#define PYN_EVENT_HIDES_INPUT 4 /* This is every report of input, because kqueue does not tell of an urgent byte. */

typedef struct {
    uint32_t events;
    struct { void *ptr; } data;
} pyn_socket_event;

static inline int pyn_socket_set_open(pyn_socket_set *set) {
    struct kevent change;
    set->wake.reader = -1;
    set->descriptor = kqueue();
    if (set->descriptor < 0) return errno;
    set->wake = pyn_wake_open();
    if (set->wake.reader < 0) return errno;
    EV_SET(&change, set->wake.reader, EVFILT_READ, EV_ADD, 0, 0, NULL);
    return kevent(set->descriptor, &change, 1, NULL, 0, NULL) == 0 ? 0 : errno;
}

static inline int pyn_socket_set_change(pyn_socket_set *set, int descriptor, int flags, void *owner) {
    struct kevent changes[2];
    EV_SET(&changes[0], descriptor, EVFILT_READ, flags, 0, 0, owner);
    EV_SET(&changes[1], descriptor, EVFILT_WRITE, flags, 0, 0, owner);
    return kevent(set->descriptor, changes, 2, NULL, 0, NULL) == 0 ? 0 : errno;
}

static inline int pyn_socket_set_add(pyn_socket_set *set, int descriptor, void *owner) {
    return pyn_socket_set_change(set, descriptor, EV_ADD | EV_CLEAR, owner);
}

static inline void pyn_socket_set_remove(pyn_socket_set *set, int descriptor) {
    pyn_socket_set_change(set, descriptor, EV_DELETE, NULL);
}

/* Returns the number of events, or -1. A socket may have one for each direction. */
static inline int pyn_socket_set_wait(pyn_socket_set *set, pyn_socket_event *events, int count_max, int timeout_ms) {
    struct kevent reports[count_max];
    struct timespec timeout = {timeout_ms / 1000, timeout_ms % 1000 * 1000000L};
    int count = kevent(set->descriptor, NULL, 0, reports, count_max, timeout_ms < 0 ? NULL : &timeout);
    for (int i = 0; i < count; i++) {
        events[i].data.ptr = reports[i].udata;
        events[i].events = reports[i].filter == EVFILT_WRITE ? PYN_EVENT_WRITABLE : PYN_EVENT_HIDES_INPUT;
        if (reports[i].flags & (EV_EOF | EV_ERROR)) events[i].events |= PYN_EVENT_BROKEN;
        if (reports[i].udata == NULL) pyn_wake_clear(set->wake);
    }
    return count;
}

#endif

/* ---- Files */

/* Flags that make writes pass the cache and be durable on return. With none, the engine syncs after it has written.
   O_DSYNC would not do for macOS, where it leaves the bytes in the cache of the drive. */
#if PYN_LINUX
#define PYN_DIRECT_FLAGS (O_DIRECT | O_DSYNC)
#else
#define PYN_DIRECT_FLAGS 0
#endif

/* Makes one attempt to make a file durable. Unless `full` is set, its timestamps may be left out. */
static inline int pyn_sync_once(int descriptor, int full) {
#if PYN_LINUX
    if (!full) return fdatasync(descriptor) == 0 ? 0 : errno;
#elif PYN_MACOS
    /* fsync does not flush the drive. It stands in only where the file system has nothing better, never after an error. */
    if (fcntl(descriptor, F_FULLFSYNC) == 0) return 0;
    if (errno != ENOTSUP && errno != ENOTTY && errno != EINVAL) return errno;
#endif
    return fsync(descriptor) == 0 ? 0 : errno;
}

/* Reads only if that needs no wait for the disk. Every failure is EAGAIN: the plain read that follows names the cause. */
static inline int pyn_read_cached(int descriptor, void *buffer, size_t size, uint64_t offset) {
#if PYN_LINUX
    const long no_wait = 8; /* RWF_NOWAIT. Not every C library has preadv2. */
    struct iovec vector = {buffer, size};
    long got = syscall(SYS_preadv2, (long)descriptor, &vector, 1L, (long)offset, (long)(offset >> 32), no_wait);
    if (got == (long)size) return 0;
#endif
    return EAGAIN;
}

/* Extends a file by real blocks without writing them. EOPNOTSUPP and ENOSYS say that they have to be written. */
static inline int pyn_reserve(int descriptor, uint64_t present_size, uint64_t size) {
#if PYN_LINUX
    return fallocate(descriptor, 0, 0, (off_t)size) == 0 ? 0 : errno;
#elif PYN_MACOS
    fstore_t more = {F_ALLOCATEALL, F_PEOFPOSMODE, 0, (off_t)(size - present_size), 0};
    if (fcntl(descriptor, F_PREALLOCATE, &more) != 0) return errno == ENOSPC ? ENOSPC : EOPNOTSUPP;
    return ftruncate(descriptor, (off_t)size) == 0 ? 0 : errno;
#else
    return EOPNOTSUPP;
#endif
}

/* Turns whole pages of a file to zeros, and frees them where the system can. A signal handler may call it. */
static inline void pyn_punch_hole(int descriptor, uint64_t offset, uint64_t size) {
#if PYN_LINUX
    (void)fallocate(descriptor, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, (off_t)offset, (off_t)size);
#else
#if PYN_MACOS
    fpunchhole_t hole = {.fp_offset = (off_t)offset, .fp_length = (off_t)size};
    if (fcntl(descriptor, F_PUNCHHOLE, &hole) == 0) return;
#endif
    static const uint8_t zeros[4096] = {0};
    uint8_t block[sizeof zeros];
    for (uint64_t end = offset + size; offset < end; offset += sizeof block) {
        if (pread(descriptor, block, sizeof block, (off_t)offset) != (ssize_t)sizeof block) return;
        if (memcmp(block, zeros, sizeof block) == 0) continue; /* A write would fill a hole. */
        if (pwrite(descriptor, zeros, sizeof zeros, (off_t)offset) < 0) return;
    }
#endif
}

static inline void pyn_prefetch(int descriptor, uint64_t offset, uint64_t size) {
#if PYN_MACOS
    struct radvisory range = {(off_t)offset, size < INT_MAX ? (int)size : INT_MAX};
    (void)fcntl(descriptor, F_RDADVISE, &range);
#else
    (void)posix_fadvise(descriptor, (off_t)offset, (off_t)size, POSIX_FADV_WILLNEED);
#endif
}

static inline void pyn_stop_read_ahead(int descriptor) {
#if PYN_MACOS
    (void)fcntl(descriptor, F_RDAHEAD, 0);
#else
    (void)posix_fadvise(descriptor, 0, 0, POSIX_FADV_RANDOM);
#endif
}

/* Opens a file in the directory that no name leads to, or one that loses its name at once. */
static inline int pyn_nameless_file(int directory) {
    int descriptor;
#if PYN_LINUX
    descriptor = openat(directory, ".", O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    if (descriptor >= 0 || (errno != EOPNOTSUPP && errno != EISDIR && errno != ENOENT)) return descriptor;
#endif
    /* If the name is taken, a crash has left it, or another thread has its file open and needs the name no more. */
    do {
        descriptor = openat(directory, "spill", O_CREAT | O_EXCL | O_RDWR | O_CLOEXEC, 0600);
    } while (descriptor < 0 && errno == EEXIST && (unlinkat(directory, "spill", 0) == 0 || errno == ENOENT));
    if (descriptor >= 0) unlinkat(directory, "spill", 0);
    return descriptor;
}

/* Opens a nameless file that is meant to stay in memory.

   The shared memory of POSIX need not allow reads, writes or growth, and that of macOS does not. So the POSIX form takes
   a file in the folder PYNORI_MEMORY_DIR, or else a temporary file. The system may write the latter to a disk, so it is
   refused with ENOTSUP for secrets. */
static inline int pyn_memory_file(int is_secret) {
#if PYN_LINUX
    return memfd_create("pynori", MFD_CLOEXEC);
#else
    char path[PATH_MAX];
    const char *folder = getenv("PYNORI_MEMORY_DIR");
    if (folder == NULL || folder[0] == 0) {
        if (is_secret) {
            errno = ENOTSUP;
            return -1;
        }
        folder = getenv("TMPDIR");
    }
    snprintf(path, sizeof path, "%s/pynori-XXXXXX", folder == NULL || folder[0] == 0 ? "/tmp" : folder);
    int descriptor = mkostemp(path, O_CLOEXEC);
    if (descriptor >= 0) unlink(path);
    return descriptor;
#endif
}

/* Sets a record lock of this type on a whole file that has a flock. Only Linux keeps the two kinds apart. Elsewhere the
   flock already excludes record locks, and would exclude this one too. */
static inline int pyn_set_record_lock(int descriptor, short type) {
#if PYN_LINUX
    struct flock lock = {.l_type = type, .l_whence = SEEK_SET};
    if (fcntl(descriptor, F_OFD_SETLK, &lock) != 0 && errno != EINVAL) return errno == EACCES ? EAGAIN : errno;
#endif
    return 0;
}

/* Whether any process is known to have this file open for writing. Close the descriptor afterwards. */
static inline int pyn_has_writer(int descriptor) {
#if PYN_LINUX
    /* Linux tells by refusing a lease. If one is granted and then broken, the default signal would end this process. */
    return fcntl(descriptor, F_SETSIG, SIGURG) == 0 && fcntl(descriptor, F_SETLEASE, F_RDLCK) != 0 && errno == EAGAIN;
#else
    return 0;
#endif
}

static inline int pyn_look_up(int directory, const char *name, uint64_t *inode, uint64_t *size) {
    struct stat whole;
#if PYN_LINUX
    /* Asks for no timestamps. After `stat` has read them, Linux 6.13 and later update the inode at the next write,
       which made a commit 55 microseconds slower. */
    struct statx brief;
    if (syscall(SYS_statx, directory, name, 0, STATX_INO | STATX_SIZE, &brief) == 0) {
        *inode = brief.stx_ino;
        *size = brief.stx_size;
        return 0;
    }
    if (errno != ENOSYS && errno != EPERM) return errno; /* Old kernels and sandboxes lack the call. */
#endif
    if (fstatat(directory, name, &whole, 0) != 0) return errno;
    *inode = whole.st_ino;
    *size = (uint64_t)whole.st_size;
    return 0;
}

/* Makes the number `replaced` lead to the file of `descriptor`. */
static inline int pyn_replace_descriptor(int descriptor, int replaced) {
#if PYN_LINUX
    return dup3(descriptor, replaced, O_CLOEXEC) >= 0 ? 0 : errno;
#else
    return dup2(descriptor, replaced) >= 0 && fcntl(replaced, F_SETFD, FD_CLOEXEC) == 0 ? 0 : errno;
#endif
}

/* Whether a path is the link by which the system names one of this process's descriptors. */
static inline int pyn_is_descriptor_path(const char *path) {
    const char *links = "/proc/self/fd/";
    return PYN_LINUX && strncmp(path, links, strlen(links)) == 0 && strchr(path + strlen(links), '/') == NULL;
}

/* Swaps two names in one step. */
static inline int pyn_exchange(const char *first, const char *second) {
#if PYN_LINUX
    return syscall(SYS_renameat2, AT_FDCWD, first, AT_FDCWD, second, 2u) == 0 ? 0 : errno; /* RENAME_EXCHANGE */
#elif PYN_MACOS
    if (renamex_np(first, second, RENAME_SWAP) == 0) return 0;
    return errno == ENOTSUP ? ENOSYS : errno;
#else
    return ENOSYS;
#endif
}

/* Gives the bytes of a file system that a user without privileges can fill. */
static inline int pyn_free_space(int descriptor, uint64_t *free_bytes) {
#if PYN_MACOS
    struct statfs status; /* statvfs counts blocks in 32 bits there, which overflow at 16 TB. */
    if (fstatfs(descriptor, &status) != 0) return errno;
    *free_bytes = status.f_bavail * status.f_bsize;
#else
    struct statvfs status;
    if (fstatvfs(descriptor, &status) != 0) return errno;
    *free_bytes = (uint64_t)status.f_bavail * status.f_frsize;
#endif
    return 0;
}

/* Returns the name of a file system type that is known to break the promises that the engine builds on, or NULL. */
static inline const char *pyn_unsafe_filesystem(int descriptor, int *lasting) {
    *lasting = 1;
#if PYN_LINUX
    struct statfs status;
    if (fstatfs(descriptor, &status) != 0) return "unknown";
    switch ((uint32_t)status.f_type) {
    case 0x6969: return "nfs";
    case 0xFF534D42: case 0xFE534D42: return "cifs";
    case 0x517B: return "smb";
    case 0x01021997: return "9p";
    case 0x65735546: return "fuse";
    case 0x01021994: case 0x858458F6: *lasting = 0; /* tmpfs, ramfs */
    }
#elif PYN_MACOS
    struct statfs status;
    if (fstatfs(descriptor, &status) != 0) return "unknown";
    if (strcmp(status.f_fstypename, "nfs") == 0) return "nfs";
    if (strcmp(status.f_fstypename, "smbfs") == 0) return "smb";
    if (strstr(status.f_fstypename, "fuse") != NULL) return "fuse";
    if (!(status.f_flags & MNT_LOCAL)) return "network";
#endif
    return NULL;
}

/* ---- Memory */

#define PYN_HUGE_PAGE_BYTES (2 << 20)

/* The flag of a mapping that is mostly left untouched, and so must not count as committed memory. */
#ifdef MAP_NORESERVE
#define PYN_MAP_SPARSE MAP_NORESERVE
#else
#define PYN_MAP_SPARSE 0
#endif

/* How an access to a protected page is reported. macOS sends SIGBUS, with a code that does not tell the cause. */
#if PYN_MACOS
#define PYN_PROTECTION_SIGNAL SIGBUS
#define pyn_may_be_protection_fault(info) 1
#else
#define PYN_PROTECTION_SIGNAL SIGSEGV
#define pyn_may_be_protection_fault(info) ((info)->si_code == SEGV_ACCERR)
#endif

/* Asks for huge pages in new memory that fills one. populate: get the pages now, in one call. */
static inline void pyn_memory_prepare(void *memory, size_t size, int populate) {
#if PYN_LINUX && defined(MADV_HUGEPAGE)
    if (size >= PYN_HUGE_PAGE_BYTES) (void)madvise(memory, size, MADV_HUGEPAGE);
#endif
#if PYN_LINUX && defined(MADV_POPULATE_WRITE)
    if (populate) (void)madvise(memory, size, MADV_POPULATE_WRITE);
#endif
}

/* Keeps these bytes from a core dump and from a forked child, as far as the system can. */
static inline void pyn_memory_conceal(void *memory, size_t size) {
#if PYN_LINUX
    (void)madvise(memory, size, MADV_DONTDUMP);
    (void)madvise(memory, size, MADV_DONTFORK);
#elif PYN_MACOS
    (void)minherit(memory, size, VM_INHERIT_NONE);
#endif
}

static inline int pyn_is_resident(const void *address) {
#ifdef __linux__
    unsigned char state = 0;
#else
    char state = 0;
#endif
    uintptr_t start = (uintptr_t)address & ~((uintptr_t)getpagesize() - 1);
    return mincore((void *)start, 1, &state) == 0 && (state & 1);
}

/* How many stretches of equal protection the system allows a process. */
static inline uint64_t pyn_mappings_max(void) {
    unsigned long count = 0;
    FILE *file = PYN_LINUX ? fopen("/proc/sys/vm/max_map_count", "re") : NULL;
    if (file == NULL || fscanf(file, "%lu", &count) != 1) count = 65530;
    if (file != NULL) fclose(file);
    return count;
}

/* Other C libraries than glibc give free memory back by themselves. */
#if PYN_LINUX && defined(__GLIBC__)
static inline void pyn_trim_heap(void) { malloc_trim(0); }
static inline void pyn_limit_heaps(int kept_bytes) {
    mallopt(M_TRIM_THRESHOLD, kept_bytes);
    mallopt(M_MMAP_THRESHOLD, 32 << 20); /* the highest value; the call above ends its own growth */
    mallopt(M_MXFAST, 0);                /* one small free block on a fast list would stop the trimming */
}
#else
static inline void pyn_trim_heap(void) {}
static inline void pyn_limit_heaps(int kept_bytes) {}
#endif

/* ---- The machine */

/* Gives the id of this boot, or an empty string. It only serves messages. */
static inline void pyn_boot_id(char *boot, int size) {
    FILE *file = PYN_LINUX ? fopen("/proc/sys/kernel/random/boot_id", "re") : NULL;
    if (file == NULL || fgets(boot, size, file) == NULL) boot[0] = 0;
    if (file != NULL) fclose(file);
    boot[strcspn(boot, "\n")] = 0;
}

/* Fills the start of a buffer with random bytes. Returns their number, or -1 and sets errno. */
static inline ssize_t pyn_read_random(void *buffer, size_t size) {
#if PYN_LINUX
    return getrandom(buffer, size, 0);
#else
    size = size < 256 ? size : 256; /* the limit of getentropy */
    return getentropy(buffer, size) == 0 ? (ssize_t)size : -1;
#endif
}

#endif
