"""Returns memory to the system after a burst of writes.

`release_quiet_memory` finds the environments that have written little or nothing since its last call, which are
*quiet*. It checkpoints each and frees its pools of page buffers. Then it trims the heap of the C allocator.
"""

from libc.stdint cimport uint64_t

from pynori_core.base cimport OK, ErrorDetail, atomic_load64, error_clear, mutex_lock, mutex_unlock

cdef extern from "pynori_system.h":
    void trim_heap "pyn_trim_heap"() noexcept nogil
    void limit_heaps "pyn_limit_heaps"(int kept_bytes) noexcept nogil

cdef enum:
    TRICKLE_SHARE = 64             # who logs less than this part of the memory that it holds counts as quiet,
    TRICKLE_HELD_BYTES = 8388608   # if it holds enough to be worth a checkpoint
    QUIET_READER_WAIT_MS = 20      # for older readers; the next call tries again


def limit_free_heaps(int kept_bytes):
    """Let each of the allocator's heaps keep so much free memory at its end. For a process that Pynori owns.

    glibc has eight heaps for each processor, lets each keep up to 64 MB there, and trims the end of the first alone.
    """
    limit_heaps(kept_bytes)


def release_quiet_memory():
    """Free the memory of the environments that have written next to nothing since the last call. Blocks."""
    cdef Member* member
    cdef ErrorDetail error
    with nogil:
        mutex_lock(&members_mutex)
        member = members
        while member != NULL:
            if is_quiet(member) and quiet_visit(&member.env):
                mutex_unlock(&members_mutex)
                error_clear(&error)
                # After a failure the pages stay in memory and in the journal; a failed sync poisons the environment.
                checkpoint_within(&member.env, QUIET_READER_WAIT_MS, 0, &error)
                mutex_lock(&members_mutex)
                mutex_lock(&member.env.mutex)
                visit_end(&member.env)
                mutex_unlock(&member.env.mutex)
            member = member.next
        mutex_unlock(&members_mutex)
        trim_heap()


cdef bint is_quiet(Member* member) noexcept nogil:
    """Whether the environment holds far more memory than its writes since the last call need."""
    cdef uint64_t held = atomic_load64(&member.env.scratch.reserved_bytes)
    cdef uint64_t logged = atomic_load64(&member.env.journal_plain_bytes) + atomic_load64(&member.placed_bytes) \
        + atomic_load64(&member.unlogged_bytes) - member.logged_bytes
    member.logged_bytes += logged
    if logged == 0:
        return held != 0
    return held > TRICKLE_HELD_BYTES and logged < held // TRICKLE_SHARE


cdef bint quiet_visit(Env* env) noexcept nogil:
    """Keeps the environment open, and so in the list, until visit_end. False: this is no moment for a checkpoint."""
    cdef bint visits
    mutex_lock(&env.mutex)
    visits = not (env.closing or env.read_only or env.writer_active or env.checkpoint_running) and env.poison.code == OK
    env.visitors += visits
    mutex_unlock(&env.mutex)
    return visits
