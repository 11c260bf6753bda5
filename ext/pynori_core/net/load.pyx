"""Decides whether the load is high enough to move the reading and writing of sockets to threads.

The load is judged once per *window* of time, from the CPU time used and from the share of inputs that were *queued*,
that is, handled in the same step of the loop as another input.

A thread adds two wake-ups to a request, so it pays only where requests would otherwise wait for each other. That is the
case when the loop is busy and its steps find input of several sockets. One client that sends request after request may
keep the loop as busy, but gains nothing.

Once threads are in use the thresholds are halved, and the load has to stay below them for a whole second, so that
sockets do not change hands all the time.
"""

cimport cython

cdef enum:
    WINDOW_US = 50000                  # over which the load is measured
    QUIET_US = 1000000
    BUSY_PERCENT = 70                  # of one core, for the loop and the threads together
    PARALLEL_PERCENT = 110             # More CPU time than one core has shows by itself that requests overlap.
    QUEUED_PERCENT = 50                # of the inputs


@cython.final
cdef class Load:
    """Measures the load of one event loop and its threads. All times are microseconds."""

    cdef readonly bint is_high
    cdef double high_us                # the end of the last window with a high load
    cdef double window_us              # the start of the present window
    cdef double window_cpu_us          # the CPU time that had been used by then
    cdef size_t input_count            # in this window
    cdef size_t queued_count           # of those inputs, the ones that shared their step with another

    cpdef void note_step(self, size_t input_count) noexcept:
        self.input_count += input_count
        if input_count > 1:
            self.queued_count += input_count

    cpdef void end_window(self, double now_us, double cpu_us) noexcept:
        """Judge the window that ends now, and begin the next. `cpu_us` is the CPU time of the loop and the threads."""
        cdef double busy_percent = 100 * (cpu_us - self.window_cpu_us) / (now_us - self.window_us)
        cdef double queued_percent = 100.0 * self.queued_count / max(self.input_count, <size_t>1)
        cdef double scale = 0.5 if self.is_high else 1
        cdef bint is_queueing = busy_percent >= BUSY_PERCENT * scale and queued_percent >= QUEUED_PERCENT * scale
        if is_queueing or busy_percent >= PARALLEL_PERCENT:
            self.is_high = True
            self.high_us = now_us
        elif now_us - self.high_us > QUIET_US:
            self.is_high = False
        self.window_us = now_us
        self.window_cpu_us = cpu_us
        self.input_count = 0
        self.queued_count = 0
