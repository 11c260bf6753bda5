"""What this module needs of the C library and of Linux."""

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport uint32_t, uint64_t
from posix.time cimport clock_gettime, timespec
from posix.types cimport clockid_t
from posix.uio cimport iovec

from pynori_core.base cimport Thread

cdef extern from "<sys/socket.h>" nogil:
    ctypedef unsigned int socklen_t
    struct sockaddr:
        pass
    struct sockaddr_storage:
        int ss_family
    struct msghdr:
        iovec* msg_iov
        size_t msg_iovlen
    int accept4(int descriptor, sockaddr* address, socklen_t* size, int flags) noexcept
    ssize_t recv(int descriptor, void* buffer, size_t size, int flags) noexcept
    ssize_t send(int descriptor, const void* data, size_t size, int flags) noexcept
    ssize_t sendmsg(int descriptor, const msghdr* message, int flags) noexcept
    int shutdown(int descriptor, int direction) noexcept
    enum:
        MSG_NOSIGNAL, SHUT_WR, SOCK_CLOEXEC, SOCK_NONBLOCK

cdef extern from "<netdb.h>" nogil:
    int getnameinfo(const sockaddr* address, socklen_t size, char* host, socklen_t host_size, char* port,
                    socklen_t port_size, int flags) noexcept
    enum:
        NI_MAXHOST, NI_MAXSERV, NI_NUMERICHOST, NI_NUMERICSERV

cdef extern from "<sys/epoll.h>" nogil:
    ctypedef union epoll_data_t:
        void* ptr
    struct epoll_event:
        uint32_t events
        epoll_data_t data
    int epoll_create1(int flags) noexcept
    int epoll_ctl(int epoll, int change, int descriptor, epoll_event* event) noexcept
    int epoll_wait(int epoll, epoll_event* events, int count_max, int timeout_ms) noexcept
    enum:
        EPOLL_CLOEXEC, EPOLL_CTL_ADD, EPOLL_CTL_DEL
    const uint32_t EPOLLIN, EPOLLOUT, EPOLLPRI, EPOLLRDHUP, EPOLLHUP, EPOLLERR, EPOLLET

cdef extern from "<sys/eventfd.h>" nogil:
    int eventfd(unsigned int count, int flags) noexcept
    int eventfd_write(int descriptor, uint64_t count) noexcept
    enum:
        EFD_CLOEXEC, EFD_NONBLOCK

cdef extern from "<sys/prctl.h>" nogil:
    int prctl(int option, ...) noexcept
    enum:
        PR_SET_NAME

cdef extern from * nogil:
    """
    #define pyn_thread_clock(started, clock) pthread_getcpuclockid((started)->thread, clock)
    """
    int thread_clock "pyn_thread_clock"(Thread* thread, clockid_t* clock) noexcept

cdef struct Span:
    const char* data
    size_t size


cdef inline Span span_of(bytes data) noexcept:
    return Span(PyBytes_AS_STRING(data), len(data))


cdef inline void span_skip(Span* span, size_t size) noexcept nogil:
    span.data += size
    span.size -= size


cdef inline double clock_us(clockid_t clock) noexcept nogil:
    """Return the microseconds that a clock shows."""
    cdef timespec time
    if clock_gettime(clock, &time) != 0:
        return 0
    return time.tv_sec * 1e6 + time.tv_nsec / 1e3
