"""Stops a script that has used up its CPU time.

The engine counts calls and jumps, and asks an interrupt handler whether to go on after every 10,000 of them. That is
too rare for a script on the event loop, because a single step can take a millisecond on a long string. The interval is
not configurable. So `find_step_counter` locates the counter in the context's memory, and the handler sets it to a small
number each time.
"""

from libc.stdlib cimport free, malloc
from posix.time cimport CLOCK_MONOTONIC, CLOCK_THREAD_CPUTIME_ID, clock_gettime, clockid_t, timespec

cdef enum:
    STEPS_BETWEEN_CHECKS = 16
    PROBE_CALLS = 3

cdef struct Timer:
    int32_t* step_counter       # within the context; NULL until it is found
    double began_cpu_ms         # the thread's CPU time when the call began
    double allowed_ms           # of CPU time
    double next_check_ms        # on the wall: the earliest time at which the allowed time can be used up
    size_t check_count


cdef inline double clock_ms(clockid_t clock) noexcept nogil:
    cdef timespec now
    clock_gettime(clock, &now)
    return now.tv_sec * 1e3 + now.tv_nsec / 1e6


cdef void start_timer(Timer* timer) noexcept nogil:
    timer.began_cpu_ms = clock_ms(CLOCK_THREAD_CPUTIME_ID)
    timer.next_check_ms = clock_ms(CLOCK_MONOTONIC) + timer.allowed_ms


cdef bint is_time_up(Timer* timer) noexcept nogil:
    """Return whether the call has used its CPU time. Reading that is a system call, so the wall clock comes first."""
    cdef double now_ms = clock_ms(CLOCK_MONOTONIC)
    cdef double left_ms
    if now_ms < timer.next_check_ms:
        return False
    left_ms = timer.allowed_ms - (clock_ms(CLOCK_THREAD_CPUTIME_ID) - timer.began_cpu_ms)
    timer.next_check_ms = now_ms + left_ms
    return left_ms <= 0


cdef int should_interrupt(Context context, void* opaque) noexcept nogil:
    cdef Timer* timer = <Timer*>opaque
    timer.check_count += 1
    if timer.step_counter != NULL:
        timer.step_counter[0] = STEPS_BETWEEN_CHECKS
    return is_time_up(timer)


cdef Value throw_interrupted(Context context) noexcept nogil:
    """End the script as the interrupt handler does, with an error that it cannot catch."""
    return js.ThrowInternalError(context, "interrupted")


cdef Value do_nothing(Context context, Value this, int count, Value* arguments) noexcept nogil:
    return undefined()


cdef bint find_step_counter(Context context, Timer* timer) noexcept nogil:
    """Find the one integer of a new context that falls by one with each call, and check that it runs the handler."""
    cdef size_t word_count = js.malloc_usable_size(context, context) // sizeof(int32_t)
    cdef int32_t* words = <int32_t*>context
    cdef int32_t* words_before = <int32_t*>malloc(word_count * sizeof(int32_t))
    cdef Value probe = js.NewCFunction2(context, do_nothing, "", 0, 0, 0)
    cdef int32_t* counter = NULL
    cdef size_t candidate_count = 0
    cdef size_t position
    cdef size_t checks_before
    if words_before != NULL and probe.tag != TAG_EXCEPTION:
        js.Call(context, probe, undefined(), 0, NULL)  # The first call fills the counter.
        memcpy(words_before, words, word_count * sizeof(int32_t))
        for _ in range(PROBE_CALLS):
            js.Call(context, probe, undefined(), 0, NULL)
        for position in range(word_count):
            if <int64_t>words_before[position] - words[position] == PROBE_CALLS:
                counter = words + position
                candidate_count += 1
    if candidate_count == 1:
        checks_before = timer.check_count
        counter[0] = 1
        js.Call(context, probe, undefined(), 0, NULL)
        if timer.check_count == checks_before + 1:
            timer.step_counter = counter
            counter[0] = STEPS_BETWEEN_CHECKS
    free(words_before)
    release(context, probe)
    return timer.step_counter != NULL
