"""The event loop's end of all pollers: it chooses one for a socket, and submits operations in batches.

Poller 0 is the loop's own. It runs with the GIL held, because its calls never block, and another Python thread could
keep the GIL for milliseconds. The others have threads, which start when they are first needed.

Sockets first add their operations to `drafts`, one queue for each poller, and `submit_drafts` hands each queue over
at once. `Load` (load.pyx) decides whether sockets go to the threads. A socket's number then selects its thread.
"""

import os

from libc.stdlib cimport calloc
from posix.time cimport CLOCK_MONOTONIC, CLOCK_THREAD_CPUTIME_ID

from pynori_core.base cimport Wake, thread_join, thread_start, wake_up

cdef enum:
    THREADS_MAX = 64
    LOOP_POLLER = 0
    START_RETRY_US = 10000000          # after the system has refused a thread or its descriptors

cpdef enum HandOver:                   # when sockets go to the threads
    UNDER_LOAD
    ALWAYS
    ROTATING                           # They go to the next poller after each read and write, as a test of the moves.


cdef class Pollers:
    """The base of `Network`: all of it that its sockets use."""

    cdef object loop
    cdef Poller* pollers[THREADS_MAX + 1]      # NULL before a thread's start, and after the close
    cdef OperationQueue drafts[THREADS_MAX + 1]        # for each poller, what has not been submitted yet
    cdef int thread_count                      # that have been started
    cdef int thread_count_max
    cdef double next_start_us                  # no thread is started before
    cdef HandOver hand_over
    cdef readonly Load load
    cdef Codecs codecs
    cdef readonly frozenset codings            # that `Socket.write_compressed` accepts
    cdef set sockets                           # all that are open; this keeps their links alive
    cdef list due                              # the sockets that have something to act on
    cdef bint is_stepping                      # A step is under way, which submits all drafts at its end.
    cdef bint is_batching                      # That step serves several sockets, so their writes wait for each other.
    cdef bint is_step_requested
    cdef size_t drafted_write_count
    cdef size_t input_count                    # that protocols have been given
    cdef readonly size_t move_count            # of sockets from one poller to another

    cdef int open(self, loop, int handshake_steps_max) except -1:
        self.loop = loop
        self.load = Load()
        self.sockets = set()
        self.due = []
        self.pollers[LOOP_POLLER] = self.create_poller(handshake_steps_max, NULL)
        return 0

    cdef Poller* create_poller(self, int handshake_steps_max, const Wake* loop_wake) except NULL:
        cdef Poller* poller = <Poller*>calloc(1, sizeof(Poller))
        cdef int error
        if poller == NULL:
            raise MemoryError()
        error = poller_open(poller, &self.codecs, handshake_steps_max, loop_wake)
        if error != 0:
            poller_release(poller)
            raise OSError(error, os.strerror(error))
        return poller

    cdef void start_threads(self) noexcept:
        """Start the threads that are missing. If the system refuses one, the others serve until the next attempt."""
        cdef Poller* own = self.pollers[LOOP_POLLER]
        cdef Poller* poller
        while self.thread_count < self.thread_count_max and clock_us(CLOCK_MONOTONIC) >= self.next_start_us:
            try:
                poller = self.create_poller(own.handshake_steps_max, &own.sockets.wake)
            except (OSError, MemoryError):
                poller = NULL
            if poller != NULL and thread_start(&poller.thread, poller_run, poller) == 0:
                self.thread_count += 1
                self.pollers[self.thread_count] = poller
                continue
            if poller != NULL:
                poller_release(poller)
            self.next_start_us = clock_us(CLOCK_MONOTONIC) + START_RETRY_US

    cdef void stop_threads(self) noexcept:
        """Let the threads serve what has been drafted once, and wait until they have ended."""
        cdef int index
        self.thread_count_max = self.thread_count
        for index in range(1, self.thread_count + 1):
            mailbox_submit(self.pollers[index], &self.drafts[index], True)
        for index in range(1, self.thread_count + 1):
            thread_join(&self.pollers[index].thread)

    cdef inline bint uses_threads(self) noexcept:
        return self.thread_count_max > 0 and (self.load.is_high or self.hand_over != UNDER_LOAD)

    cdef int choose_poller(self, size_t socket_number, int present, bint is_handshake) noexcept:
        """Return the poller that a socket should have now. A handshake is always worth a thread."""
        if not (self.uses_threads() or is_handshake):
            return LOOP_POLLER
        self.start_threads()
        if self.hand_over == ROTATING:
            return (present + 1) % (self.thread_count + 1)
        return 1 + socket_number % self.thread_count if self.thread_count > 0 else LOOP_POLLER

    cdef void measure_load(self) noexcept:
        cdef double now_us = clock_us(CLOCK_MONOTONIC)
        cdef double cpu_us
        cdef int index
        if self.thread_count_max == 0 or now_us - self.load.window_us < WINDOW_US:
            return
        cpu_us = clock_us(CLOCK_THREAD_CPUTIME_ID)
        for index in range(1, self.thread_count + 1):
            cpu_us += thread_cpu_us(&self.pollers[index].thread)
        self.load.end_window(now_us, cpu_us)

    cdef void request_step(self) noexcept:
        """Have the loop take a step when it next looks at its descriptors."""
        if not (self.is_step_requested or self.is_stepping):
            self.is_step_requested = True
            wake_up(self.pollers[LOOP_POLLER].sockets.wake)

    cdef void run_own_drafts(self) noexcept:
        """Carry out what has been drafted for the loop's poller, as far as that can be done at once."""
        cdef Poller* own = self.pollers[LOOP_POLLER]
        poller_take(own, &self.drafts[LOOP_POLLER])
        poller_serve(own, 0)
        if own.waiting.first != NULL:
            self.request_step()

    cdef void submit_drafts(self) noexcept:
        cdef int index
        for index in range(1, self.thread_count + 1):
            if self.drafts[index].first != NULL:
                mailbox_submit(self.pollers[index], &self.drafts[index], False)
        self.run_own_drafts()
        self.drafted_write_count = 0

    cdef OperationQueue take_completed(self, int index) noexcept:
        cdef Completions completed = Completions(OperationQueue(NULL, NULL), 0, False)
        if index == LOOP_POLLER:
            completions_move(&completed, &self.pollers[LOOP_POLLER].workspace.completed)
        else:
            mailbox_collect(self.pollers[index], &completed)
        return completed.queue
