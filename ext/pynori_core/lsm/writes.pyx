"""The write path: throttling, the memory table, and the log.

The log is written to the journal in *pieces*, each of which is a position followed by the entries after it. A batch
is added to the memory table and to the pending piece in one step, so it is visible before it is durable. A sync
writes the whole pending piece, and callers who arrive meanwhile share the next one (group commit).

To *rotate* is to freeze the active memory table for a flush and begin a new one. The *pressure* says how far the
background work is behind. At 0 writers run freely, above that they are delayed, and at LSM_PRESSURE_STALL they wait.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport (
    E_BUSY, E_CORRUPT, E_INVALID, E_POISONED, E_UNKNOWN_OUTCOME, OK, ErrorDetail, Output, atomic_add64,
    atomic_load32, atomic_load64, atomic_store32, atomic_store64, condition_broadcast, condition_wait, error_clear,
    error_set, load64, mutex_lock, mutex_unlock, now_ms, output_append, output_clear, output_release, output_reserve,
    sleep_us,
)
from pynori_core.storage cimport env_failure, env_log_append, env_log_prepare

cdef enum:
    PIECE_LIMIT_BYTES_MIN = 1048576    # writers who may wait keep the pending piece below half of `flush_bytes`,
    PIECE_LIMIT_BYTES_MAX = 8388608    # within these bounds
    PIECE_WRITTEN_SHARE = 8        # at this part of that limit it is written without being asked for,
    PIECE_THROTTLED_SHARE = 4      # and from this part on they are slowed down
    ENTRIES_PER_LOCK = 256         # a large batch lets readers in between
    OVERFULL_SHARE = 4             # writers who must not wait are refused at so many times `flush_bytes`
    JOURNAL_SHARE = 2              # a memory table is flushed when its journals have so many times `flush_bytes`,
    JOURNAL_BYTES_MIN = 16777216   # and at least this: a small synced write takes a whole sector there
    DELAY_NS_PER_BYTE = 4          # at half of the stalling pressure
    DELAY_US_MIN = 200             # shorter delays are saved up
    DELAY_US_MAX = 100000


# Memory tables.

cdef bint memtable_rotate(Lsm* lsm) noexcept nogil:
    """Begin a new table and freeze the old. Needs `write_mutex`, and no frozen table yet. False: no memory."""
    cdef Memtable* table = memtable_new(lsm.options.flush_bytes)
    cdef View* view = view_new()
    cdef View* before
    if table == NULL or view == NULL:
        if table != NULL:
            memtable_free(table)
        view_release(lsm, view)
        return False
    atomic_add64(&lsm.counters.memtables, 1)
    mutex_lock(&lsm.mutex)
    before = lsm.present.view
    view_extend(view, before.runs, before.count)
    if before.active != NULL:
        atomic_store32(&before.active.frozen, True)
    lsm.present.ranges = NULL
    lsm.active = table
    view_publish(lsm, view, table, before.active)
    mutex_unlock(&lsm.mutex)
    view_release(lsm, before)
    return True


cdef bint rotation_is_due(Lsm* lsm) noexcept nogil:
    """With Lsm.mutex."""
    cdef Memtable* table = lsm.present.view.active
    if lsm.present.view.frozen != NULL or lsm.present.position == lsm.flushed:
        return False
    return atomic_load64(&table.charged_bytes) >= lsm.options.flush_bytes or lsm.flush_wanted > lsm.flushed \
        or atomic_load64(&lsm.env.journal.bytes_written) - table.journal_begun \
        > max(JOURNAL_SHARE * lsm.options.flush_bytes, <uint64_t>JOURNAL_BYTES_MIN)


cdef int entries_apply(Lsm* lsm, const uint8_t* source, const uint8_t* end, ErrorDetail* error) noexcept nogil:
    """Adds checked entries to the memory table and makes them visible together. With `write_mutex`."""
    cdef Memtable* table = lsm.active
    cdef uint64_t position = lsm.present.position
    cdef bint good = True
    cdef bint sets_clock = False
    cdef bint due
    cdef Entry entry
    while source < end and good:
        mutex_lock(&table.mutex)
        for _count in range(ENTRIES_PER_LOCK):
            entry_read(source, &entry)
            source += entry.whole.size
            position += 1
            good = memtable_add(table, &entry, position)
            if entry.key.size == STORE_SIZE:
                sets_clock = True
            if source == end or not good:
                break
        mutex_unlock(&table.mutex)
    if not good:
        error_set(&lsm.broken, E_POISONED, "no more writes: a batch has run out of memory. Open the stores again.")
        return no_memory(error)
    charge(&lsm.counters.memtable_bytes, table.arena.taken_bytes - table.charged_bytes)
    atomic_store64(&table.charged_bytes, table.arena.taken_bytes)
    mutex_lock(&lsm.mutex)
    if table.begun_ms == 0:
        table.begun_ms, table.journal_begun = now_ms(), atomic_load64(&lsm.env.journal.bytes_written)
        condition_broadcast(&lsm.sync_work)
    lsm.present.position, lsm.present.ranges = position, table.ranges
    if sets_clock:
        lsm.clock_position = position
        estimate_outdate(lsm)
    due = rotation_is_due(lsm)
    if lsm.present.view.frozen != NULL:
        pressure_update(lsm)
    mutex_unlock(&lsm.mutex)
    if due and lsm.thread_count:
        memtable_rotate(lsm)       # without memory the next write tries again
    return OK


# The log.

cdef inline uint64_t piece_limit(const Lsm* lsm) noexcept nogil:
    return min(max(lsm.options.flush_bytes // 2, <uint64_t>PIECE_LIMIT_BYTES_MIN), <uint64_t>PIECE_LIMIT_BYTES_MAX)


cdef int piece_write(Lsm* lsm, ErrorDetail* error) noexcept nogil:
    """Write the pending piece, or retry the one whose write has failed. The caller holds `sync_mutex`."""
    cdef int result
    if lsm.piece.size == 0:
        mutex_lock(&lsm.write_mutex)
        lsm.piece, lsm.pending = lsm.pending, lsm.piece
        lsm.piece_position = lsm.present.position
        atomic_store64(&lsm.pending_bytes, 0)
        mutex_unlock(&lsm.write_mutex)
    result = env_log_append(lsm.env, lsm.piece.data, lsm.piece.size, lsm.piece_position, error)
    if result != OK:
        return result
    atomic_add64(&lsm.counters.syncs, 1)
    atomic_add64(&lsm.counters.logged_bytes, lsm.piece.size)
    atomic_store64(&lsm.durable, lsm.piece_position)
    if lsm.piece.capacity > max(4 * lsm.piece.size, <size_t>PIECE_LIMIT_BYTES_MIN) \
            or lsm.piece.size > piece_limit(lsm):
        output_release(&lsm.piece)
    output_clear(&lsm.piece)
    return OK


cdef int sync_until(Lsm* lsm, uint64_t position, bint always_tells, ErrorDetail* error) noexcept nogil:
    cdef ErrorDetail outcome
    cdef bint writes
    error_clear(&outcome)
    mutex_lock(&lsm.sync_mutex)
    writes = lsm.durable < position
    while lsm.durable < position and piece_write(lsm, &outcome) == OK:
        pass
    if writes:
        note_outcome(lsm, WORK_SYNC, &outcome)
    if lsm.listener != NULL and (writes or always_tells):
        lsm.listener(lsm.listener_context, lsm.durable, &outcome)
    mutex_unlock(&lsm.sync_mutex)
    if outcome.code != OK:
        error[0] = outcome
    return outcome.code


cdef uint64_t present_position(Lsm* lsm) noexcept nogil:
    cdef uint64_t position
    mutex_lock(&lsm.mutex)
    position = lsm.present.position
    mutex_unlock(&lsm.mutex)
    return position


cdef int lsm_sync(Lsm* lsm, ErrorDetail* error) noexcept nogil:
    return sync_until(lsm, present_position(lsm), False, error)


cdef void lsm_sync_start(Lsm* lsm) noexcept nogil:
    mutex_lock(&lsm.mutex)
    lsm.sync_wanted = True
    mutex_unlock(&lsm.mutex)
    condition_broadcast(&lsm.sync_work)


cdef void lsm_listen(Lsm* lsm, LsmSynced listener, void* context) noexcept nogil:
    mutex_lock(&lsm.sync_mutex)
    lsm.listener, lsm.listener_context = listener, context
    mutex_unlock(&lsm.sync_mutex)


cdef uint64_t lsm_durable(Lsm* lsm) noexcept nogil:
    return atomic_load64(&lsm.durable)


cdef int piece_replay(void* context, const uint8_t* piece, uint64_t size, uint64_t* position,
                      ErrorDetail* error) noexcept nogil:
    """Apply a piece of the log during recovery, skipping the entries that the runs hold already."""
    cdef Lsm* lsm = <Lsm*>context
    cdef const uint8_t* end = piece + size
    cdef const uint8_t* source = piece + 8
    cdef const uint8_t* first = source
    cdef Entry entry
    position[0] = load64(piece) if size > 8 else 0
    if size <= 8 or position[0] > lsm.present.position:
        error_set(error, E_CORRUPT, "the journals lack the stores' writes after number %llu",
                  <unsigned long long>lsm.present.position)
        return E_CORRUPT
    while source < end:
        if not entry_check(source, end, &entry):
            error_set(error, E_CORRUPT, "the stores' write number %llu in the journal is intact, but malformed",
                      <unsigned long long>position[0] + 1)
            return E_CORRUPT
        source += entry.whole.size
        position[0] += 1
        if position[0] <= lsm.present.position:
            first = source
    return entries_apply(lsm, first, end, error) if first < end else OK


# Writing.

cdef uint32_t lsm_pressure(Lsm* lsm) noexcept nogil:
    return atomic_load32(&lsm.pressure)


cdef uint64_t wait_begin(Lsm* lsm) noexcept nogil:
    """Have failed work retried at once, and return the count for `wait_for_workers`. Needs Lsm.mutex."""
    lsm.retries_wanted += 1
    condition_broadcast(&lsm.changed)
    return lsm.failure_count


cdef int wait_for_workers(Lsm* lsm, uint64_t failure_count, ErrorDetail* error) noexcept nogil:
    """Wait once for a change, with Lsm.mutex. If the workers have failed again, return their error instead."""
    if lsm.failure_count != failure_count:
        error[0] = lsm.last_failure
        return error.code
    if lsm.damage.code != OK and not atomic_load64(&lsm.counters.jobs) and lsm.idle_at == lsm.present.view \
            and view_depth(lsm.present.view) >= lsm.options.runs_stall:
        error[0] = lsm.damage
        return error.code
    condition_wait(&lsm.changed, &lsm.mutex)
    return OK


cdef int throttle(Lsm* lsm, uint64_t pressure, uint64_t size_bytes, ErrorDetail* error) noexcept nogil:
    """Delay a writer. The delay per byte grows with the pressure; at the stall, wait until the pressure falls."""
    cdef uint64_t start_us = now_us()
    cdef uint64_t failure_count, owed_ns
    cdef int result = OK
    if pressure < LSM_PRESSURE_STALL:
        owed_ns = atomic_add64(&lsm.delay_ns,
                               size_bytes * DELAY_NS_PER_BYTE * pressure // (LSM_PRESSURE_STALL - pressure))
        if owed_ns < DELAY_US_MIN * 1000:
            return OK
        atomic_store64(&lsm.delay_ns, 0)
        sleep_us(min(owed_ns // 1000, <uint64_t>DELAY_US_MAX))
    else:
        mutex_lock(&lsm.mutex)
        failure_count = wait_begin(lsm)
        while result == OK and lsm_pressure(lsm) == LSM_PRESSURE_STALL:
            result = wait_for_workers(lsm, failure_count, error)
        mutex_unlock(&lsm.mutex)
    atomic_add64(&lsm.counters.throttled_us, now_us() - start_us)
    return result


cdef int refuse_unwritable(Lsm* lsm, ErrorDetail* error) noexcept nogil:
    cdef ErrorDetail failure
    if lsm.env.read_only:
        error_set(error, E_INVALID, "the environment is open for reading only")
        return E_INVALID
    if lsm.env.forked:
        return refuse_forked(error)
    env_failure(lsm.env, &failure)
    if failure.code != OK:
        error[0] = failure
    return failure.code


cdef int write_admit(Lsm* lsm, uint64_t size_bytes, int flags, ErrorDetail* error) noexcept nogil:
    """Throttle a writer who may wait. For a synced write, detect a full disk while the batch can be refused."""
    cdef uint64_t pending_bytes = atomic_load64(&lsm.pending_bytes)
    cdef uint64_t pressure = lsm_pressure(lsm)
    cdef uint64_t limit = piece_limit(lsm)
    cdef uint64_t free_bytes = limit // PIECE_THROTTLED_SHARE
    cdef int result
    if free_bytes < pending_bytes < limit:
        pressure = max(pressure, (pending_bytes - free_bytes) * LSM_PRESSURE_STALL // (limit - free_bytes))
    result = throttle(lsm, pressure, size_bytes, error) if pressure else OK
    if result == OK and pending_bytes >= limit:
        result = lsm_sync(lsm, error)
    if result == OK and flags & LSM_SYNC:
        result = env_log_prepare(lsm.env, 8 + atomic_load64(&lsm.pending_bytes) + size_bytes, error)
    return result


cdef int refuse_overfull(Lsm* lsm, ErrorDetail* error) noexcept nogil:
    cdef int work
    mutex_lock(&lsm.mutex)
    for work in range(WORK_KINDS):
        if lsm.failures[work].code != OK:
            error[0] = lsm.failures[work]
    mutex_unlock(&lsm.mutex)
    error_set(error, E_BUSY, "the stores take no writes until flushes and compaction have caught up")
    return error.code


cdef int write_locked(Lsm* lsm, const Output* entries, int flags, ErrorDetail* error) noexcept nogil:
    cdef uint64_t before = lsm.present.position
    cdef int result
    if lsm.broken.code != OK:
        error[0] = lsm.broken
        return error.code
    if lsm.pending.size >= LSM_BATCH_BYTES_MAX or (
            flags & LSM_NO_WAIT and lsm.active.charged_bytes >= OVERFULL_SHARE * lsm.options.flush_bytes):
        return refuse_overfull(lsm, error)
    if not output_reserve(&lsm.pending, 8 + entries.size):
        lsm.pending.failure = OK
        return no_memory(error)
    result = entries_apply(lsm, entries.data, entries.data + entries.size, error)
    if result != OK:
        return result
    if lsm.pending.size == 0:
        output_append(&lsm.pending, &before, 8)
    output_append(&lsm.pending, entries.data, entries.size)
    if lsm.pending_bytes < piece_limit(lsm) // PIECE_WRITTEN_SHARE <= lsm.pending.size and not flags & LSM_SYNC:
        lsm_sync_start(lsm)
    atomic_store64(&lsm.pending_bytes, lsm.pending.size)
    atomic_add64(&lsm.counters.written_bytes, entries.size)
    return OK


cdef int lsm_write(Lsm* lsm, const LsmBatch* batch, int flags, uint64_t* position, ErrorDetail* error) noexcept nogil:
    cdef ErrorDetail cause
    cdef uint64_t reached
    cdef int result
    if batch.entries.failure:
        return refuse_argument(batch.entries.failure, error)
    result = refuse_unwritable(lsm, error)
    if result == OK and (flags & LSM_SYNC or not flags & LSM_NO_WAIT):
        result = write_admit(lsm, batch.entries.size, flags, error)
    if result != OK:
        return result
    mutex_lock(&lsm.write_mutex)
    if batch.entries.size:
        result = write_locked(lsm, &batch.entries, flags, error)
    reached = lsm.present.position
    mutex_unlock(&lsm.write_mutex)
    if result != OK:
        return result
    cache_trim(lsm)
    if position != NULL:
        position[0] = reached
    if not flags & LSM_SYNC or sync_until(lsm, reached, False, &cause) == OK:
        return OK
    error_set(error, E_UNKNOWN_OUTCOME, "the batch is applied, but may not be durable: %.180s", cause.text)
    error.errno_ = cause.errno_
    return E_UNKNOWN_OUTCOME
