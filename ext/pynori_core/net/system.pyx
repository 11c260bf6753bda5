"""What this module needs of the C library and of the operating system."""

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport uint32_t
from posix.time cimport clock_gettime, timespec
from posix.types cimport clockid_t
from posix.uio cimport iovec

from pynori_core.base cimport Thread, Wake

cdef extern from "<sys/socket.h>" nogil:
    ctypedef unsigned int socklen_t
    struct sockaddr:
        pass
    struct sockaddr_storage:
        int ss_family
    struct msghdr:
        iovec* msg_iov
        size_t msg_iovlen
    ssize_t recv(int descriptor, void* buffer, size_t size, int flags) noexcept
    ssize_t send(int descriptor, const void* data, size_t size, int flags) noexcept
    ssize_t sendmsg(int descriptor, const msghdr* message, int flags) noexcept
    int shutdown(int descriptor, int direction) noexcept
    enum:
        MSG_NOSIGNAL, SHUT_WR

cdef extern from "<netdb.h>" nogil:
    int getnameinfo(const sockaddr* address, socklen_t size, char* host, socklen_t host_size, char* port,
                    socklen_t port_size, int flags) noexcept
    enum:
        NI_MAXHOST, NI_MAXSERV, NI_NUMERICHOST, NI_NUMERICSERV

cdef extern from "pynori_system.h" nogil:
    ctypedef struct SocketSet "pyn_socket_set":
        int descriptor                 # readable while there are events, and after a wake-up
        Wake wake                      # ends a wait; any thread may use it
    ctypedef struct SocketEvent "pyn_socket_event":
        uint32_t kinds "events"
        void* owner "data.ptr"         # NULL for a wake-up
    const uint32_t PYN_EVENT_WRITABLE, PYN_EVENT_BROKEN, PYN_EVENT_HIDES_INPUT
    const int PYN_SOCKET_NONBLOCKING
    int socket_set_open "pyn_socket_set_open"(SocketSet* sockets) noexcept
    void socket_set_close "pyn_socket_set_close"(SocketSet* sockets) noexcept
    int socket_set_add "pyn_socket_set_add"(SocketSet* sockets, int descriptor, void* owner) noexcept
    void socket_set_remove "pyn_socket_set_remove"(SocketSet* sockets, int descriptor) noexcept
    int socket_set_wait "pyn_socket_set_wait"(SocketSet* sockets, SocketEvent* events, int count_max,
                                              int timeout_ms) noexcept
    int accept_socket "pyn_accept"(int listening_descriptor, sockaddr* peer, socklen_t* peer_size) noexcept
    void thread_set_name "pyn_thread_set_name"(const char* name) noexcept

cdef extern from * nogil:
    """
    #define pyn_started_cpu_us(started) pyn_thread_cpu_us((started)->thread)
    """
    double thread_cpu_us "pyn_started_cpu_us"(Thread* thread) noexcept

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
