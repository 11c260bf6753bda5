"""The descriptors by which the writer wakes an event loop."""

cdef extern from *:
    """
    #include <poll.h>
    #include <stdint.h>
    #include <unistd.h>
    #include <sys/eventfd.h>

    /* A descriptor that is readable after it was written to; -1 when none can be had. */
    static int pyn_wake_open(void) { return eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC); }
    static void pyn_wake_clear(int wake) {
        uint64_t count;
        if (read(wake, &count, sizeof count) < 0) return;  /* it was clear */
    }
    static void pyn_wake_up(int wake) {
        uint64_t one = 1;
        if (write(wake, &one, sizeof one) < 0) return;  /* full: it is readable already */
    }
    static void pyn_wake_wait(int wake) {
        struct pollfd one = { wake, POLLIN, 0 };
        poll(&one, 1, -1);
    }
    """
    int wake_open "pyn_wake_open"() noexcept nogil
    void wake_close "close"(int wake) noexcept nogil
    void wake_clear "pyn_wake_clear"(int wake) noexcept nogil
    void wake_up "pyn_wake_up"(int wake) noexcept nogil
    void wake_wait "pyn_wake_wait"(int wake) noexcept nogil
