"""Takes a write transaction from its beginning to durability, and starts checkpoints when they are due.

- `env_begin_write` waits until no other write transaction is open, and until page images fit into their memory limit.
- `seal` finishes the transaction's pages, reserves room for its record in the journal, and queues it. The next write
  transaction may begin at once. (Sealing a transaction has nothing to do with the seals of encryption.)
- The *journal step* (`step_locked`) takes one queued transaction at a time, in order. It writes the record, *publishes*
  the transaction so that new readers see it, and reports the outcome. Whoever has set `journal_busy` runs it.

`env_commit` runs the journal step in the calling thread. `env_seal` leaves it to the journal thread and returns. An
index may also publish a transaction first and log it later (`unlogged.pyx`).

A *visitor* is a thread inside a call that may wait. Closing the environment waits until all visitors have left. A
failure of the journal step *poisons* the environment, which then refuses all writes.
"""

from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t
from libc.string cimport memset

from pynori_core.base cimport (
    E_ASSERTION, E_BUSY, E_CLOSED, E_INVALID, E_NO_MEMORY, E_POISONED, E_UNKNOWN_OUTCOME, OK, atomic_add64,
    atomic_load64, atomic_or32, atomic_store64, condition_broadcast, condition_wait, condition_wait_ms, error_clear,
    error_set, max64, mutex_lock, mutex_unlock, now_ms, slice_shorten, thread_join, thread_start,
)

cdef enum:
    SCRATCH_WAIT_STEP_MS = 2       # between two looks at whether readers have left
    SCRATCH_KEEP_BYTES = 4194304   # free memory of each buffer size that is kept
    STAMPS_PER_TXN = 4294967296    # more than one transaction uses up


# Writing.

cdef void collect(Env* env) noexcept nogil:
    """Free the page versions that no open snapshot sees, and set the memory use at which to do so again."""
    cdef uint64_t used
    scratch_collect(&env.scratch, atomic_load64(&env.published_txn))
    used = atomic_load64(&env.scratch.used_bytes)
    env.collect_bytes = max64(budget_allowance(env) // COLLECT_SHARE, used + used // COLLECT_SHARE)


cdef int wait_for_scratch(Env* env, ErrorDetail* error) noexcept nogil:
    """Too many page images in memory: the writer waits for the checkpoint, and for readers that hold old versions."""
    cdef uint64_t start_ms = now_ms()
    cdef uint64_t txn_id = 0
    cdef uint64_t reader = oldest_reader(env, &txn_id)
    cdef uint64_t reader_since_ms = start_ms
    cdef uint64_t oldest
    if spills(env):
        return OK
    atomic_add64(&env.writer_waits, 1)
    if env_make_durable(env, error) != OK:     # Without that, no checkpoint could end the wait.
        return error.code
    while atomic_load64(&env.scratch.used_bytes) > budget_allowance(env):
        checkpoint_start(env)
        mutex_lock(&env.mutex)
        if env.poison.code == OK:
            condition_wait_ms(&env.changed, &env.mutex, SCRATCH_WAIT_STEP_MS)
        else:
            error[0] = env.poison
        mutex_unlock(&env.mutex)
        if error.code != OK:
            return error.code
        scratch_reclaim(&env.scratch)
        scratch_collect(&env.scratch, atomic_load64(&env.published_txn))
        oldest = oldest_reader(env, &txn_id)
        if oldest != reader:
            reader, reader_since_ms = oldest, now_ms()
        elif reader != 0 and now_ms() - reader_since_ms > SPILL_AFTER_MS:
            env.scratch.spilling = True
            if spills(env):
                return OK
        if now_ms() - start_ms > SCRATCH_WAIT_MS_MAX:
            error_set(error, E_BUSY, "page versions fill %llu bytes of memory and %llu of disk: a read transaction of "
                      "snapshot %llu, %llu transactions ago, stays open", <unsigned long long>budget_allowance(env),
                      <unsigned long long>env.scratch.spill.reserved_bytes, <unsigned long long>txn_id,
                      <unsigned long long>(atomic_load64(&env.published_txn) - txn_id))
            return E_BUSY
    env.scratch.spilling = False
    return OK


cdef uint64_t oldest_reader(Env* env, uint64_t* txn_id) noexcept nogil:
    """Return the epoch of the oldest read transaction, or 0 if there is none. The checkpoint does not count."""
    cdef uint64_t epoch
    mutex_lock(&env.mutex)
    epoch = scratch_oldest_reader(&env.scratch, env.checkpoint_reader, txn_id)
    mutex_unlock(&env.mutex)
    return epoch


cdef bint spills(Env* env) noexcept nogil:
    """Whether the writer goes on although memory is full: a reader has made it spill, and the disk has room."""
    if not env.scratch.spilling or env.scratch.spill.full:
        return False
    env.scratch.spill_above = budget_allowance(env)
    checkpoint_start(env)
    return True


cdef void writer_give(Env* env) noexcept nogil:
    pager_transaction_ends(&env.pager, &env.scratch.writer_window_time)
    mutex_lock(&env.mutex)
    env.writer_active = False
    condition_broadcast(&env.changed)
    mutex_unlock(&env.mutex)


cdef void visit_end(Env* env) noexcept nogil:
    """The end of a visit, with the mutex held."""
    env.visitors -= 1
    if env.closing:
        condition_broadcast(&env.changed)


cdef int env_begin_write(Env* env, Txn* txn) noexcept nogil:
    return begin_write(env, txn, True)


cdef int begin_write(Env* env, Txn* txn, bint may_wait) noexcept nogil:
    """Begin a write transaction. Without `may_wait`, return E_BUSY where it or `env_publish` would have to wait."""
    clear_fast(&txn.error)
    txn.env = NULL
    if is_anothers(env, &txn.error):
        return E_CLOSED
    env_confirm(env, &txn.error)
    mutex_lock(&env.mutex)
    env.visitors += 1
    while may_wait and (env.writer_active or (<Member*>env).trimming) and not env.closing and env.poison.code == OK:
        condition_wait(&env.changed, &env.mutex)
    if env.poison.code != OK:
        txn.error = env.poison
    elif env.closing:
        error_set(&txn.error, E_CLOSED, "the environment is closing")
    elif env.read_only and not env.takes_private_commits:
        error_set(&txn.error, E_INVALID, "the environment is open for reading only")
    elif env.read_only and atomic_load64(&env.scratch.used_bytes) > env.scratch_bytes_max:
        error_set(&txn.error, E_BUSY, "more documents have expired than a reader can hide. Open it once for writing.")
    elif not may_wait and (env.writer_active or (<Member*>env).trimming or has_sealed(env)):
        txn.error.code = E_BUSY
    else:
        env.writer_active = True
    visit_end(env)
    mutex_unlock(&env.mutex)
    if txn.error.code != OK:
        return txn.error.code
    pager_transaction_begins(&env.pager, &env.scratch.writer_window_time)
    scratch_reclaim(&env.scratch)
    if atomic_load64(&env.scratch.used_bytes) > env.collect_bytes:
        collect(env)
    if env.read_only or atomic_load64(&env.scratch.used_bytes) <= budget_allowance(env):
        env.scratch.spilling = False
    elif not may_wait:
        checkpoint_start(env)
        writer_give(env)
        txn.error.code = E_BUSY
        return E_BUSY
    elif wait_for_scratch(env, &txn.error) != OK:
        writer_give(env)
        return txn.error.code
    budget_trim(env)
    memset(&env.writer, 0, sizeof(env.writer))
    env.writer.txn_id = env.sealed_txn + 1
    env.writer.allocation = env.sealed
    txn.env = env
    txn.id = env.writer.txn_id
    txn.map_base = env.pager.map.base
    txn.map_pages = env.pager.file_pages
    txn.slots = env.scratch.slots
    txn.writable = True
    txn.state = NULL
    env.stamp += STAMPS_PER_TXN
    txn.stamp = env.stamp
    txn.user_txn_first = 1
    txn.user_txn_last = 0
    return OK


cdef void env_abort(Txn* txn) noexcept nogil:
    cdef Env* env = <Env*>txn.env
    if env == NULL:
        return
    txn_undo(txn)
    txn.env = NULL
    txn.map_pages = 0
    writer_give(env)


cdef inline uint64_t log_pages(uint64_t log_size) noexcept nogil:
    """Return the number of pages that take as much room in a record as this piece of the stores' log."""
    return (log_size + PAGE_SIZE - 1) >> PAGE_SHIFT


cdef int seal_room(Txn* txn, uint64_t pages, SealedTxn* sealed) noexcept nogil:
    """Reserve room in the journal. After that, only a failing disk can keep the transaction from being durable."""
    cdef Env* env = <Env*>txn.env
    cdef int result = env_make_durable(env, &txn.error)
    if result != OK or env.read_only:
        return result
    sealed.bound_bytes = record_bound(pages + log_pages(sealed.log_size))
    result = reserve_in_own_journal(env, sealed.bound_bytes, &txn.error)
    if result == E_BUSY:
        result = env_flush(env, &txn.error)
        if result == OK:
            result = reserve_in_own_journal(env, sealed.bound_bytes, &txn.error)
    if result == OK and sealed.log_size == 0:
        draft_advance(env)
    return result


cdef void end_execution(Txn* txn, SealedTxn* sealed) noexcept nogil:
    """Describe a finished transaction in `sealed`, and close it. The caller is still the writer."""
    cdef Env* env = <Env*>txn.env
    sealed.txn_id = txn.id
    sealed.file_pages = env.writer.allocation.file_pages
    sealed.free_pages = env.writer.allocation.free_pages
    sealed.user_txn_first = txn.user_txn_first
    sealed.user_txn_last = txn.user_txn_last
    txn.env = NULL
    txn.map_pages = 0
    pager_transaction_ends(&env.pager, &env.scratch.writer_window_time)


cdef int seal(Txn* txn, SealedTxn* sealed) noexcept nogil:
    """End the transaction and queue it for the journal step. On failure, undo it and set `txn.error`."""
    cdef Env* env = <Env*>txn.env
    cdef SealedTxn* entry
    cdef uint64_t pages = 0
    if env == NULL:
        error_set(&txn.error, E_INVALID, "the transaction has ended")
        return txn.error.code
    env_confirm(env, &txn.error)
    if txn.error.code == OK and seal_room(txn, env.writer.touched_pages, sealed) == OK:
        if txn_finish(txn, &sealed.first, &pages) != OK:
            journal_unreserve(&env.journal, sealed.bound_bytes)
    if txn.error.code != OK:
        env_abort(txn)
        return txn.error.code
    sealed.pages = pages
    end_execution(txn, sealed)
    mutex_lock(&env.mutex)
    while env.queue_count + env.journal_busy >= SEALED_MAX - 1:
        condition_wait(&env.changed, &env.mutex)
    entry = &env.queue[(env.queue_first + env.queue_count) % SEALED_MAX]
    entry[0] = sealed[0]
    env.queue_count += 1
    env.sealed = env.writer.allocation
    env.sealed_txn = sealed.txn_id
    env.writer_active = False
    if sealed.done != NULL:
        env.visitors += 1          # env_commit goes on waiting in here
    condition_broadcast(&env.changed)
    journal_thread_call(env)
    mutex_unlock(&env.mutex)
    return OK


cdef int env_commit(Txn* txn, ErrorDetail* error) noexcept nogil:
    cdef Env* env = <Env*>txn.env
    cdef SealedTxn sealed
    cdef int result
    memset(&sealed, 0, sizeof(sealed))
    if env != NULL and nothing_to_write(txn):
        result = env_make_durable(env, error)
        env_abort(txn)
        return result
    return commit_sealed(txn, &sealed, error)


cdef int commit_sealed(Txn* txn, SealedTxn* sealed, ErrorDetail* error) noexcept nogil:
    cdef Env* env = <Env*>txn.env
    cdef ErrorDetail outcome
    cdef bint done = False
    error_clear(&outcome)
    sealed.done = &done
    sealed.outcome = &outcome
    if seal(txn, sealed) != OK:
        error[0] = txn.error
        return error.code
    mutex_lock(&env.mutex)
    while not done:
        if not env.journal_busy and env.queue_count != 0 and env.queue[env.queue_first].done == &done:
            step_locked(env)
        else:
            condition_wait(&env.changed, &env.mutex)
    visit_end(env)
    mutex_unlock(&env.mutex)
    if outcome.code != OK:
        error[0] = outcome
    return outcome.code


cdef bint nothing_to_write(Txn* txn) noexcept nogil:
    cdef Env* env = <Env*>txn.env
    env_confirm(env, &txn.error)
    return txn.error.code == OK and env.writer.touched == NULL and not env.writer.savepoint_active \
        and txn.user_txn_first > txn.user_txn_last


cdef int env_seal(Txn* txn, CommitCallback callback, void* context) noexcept nogil:
    cdef Env* env = <Env*>txn.env
    cdef SealedTxn sealed
    memset(&sealed, 0, sizeof(sealed))
    sealed.callback = callback
    sealed.context = context
    if env != NULL and txn.error.code == OK and journal_thread_ensure(env, &txn.error) != OK:
        env_abort(txn)
        return txn.error.code
    return seal(txn, &sealed)


cdef bint env_journal_idle(Env* env) noexcept nogil:
    cdef bint idle
    mutex_lock(&env.mutex)
    idle = not env.journal_busy and env.queue_count == 0
    mutex_unlock(&env.mutex)
    return idle


cdef int env_flush(Env* env, ErrorDetail* error) noexcept nogil:
    cdef int result
    if is_anothers(env, error):
        return E_CLOSED
    mutex_lock(&env.mutex)
    env.visitors += 1
    while env.queue_count != 0 or env.journal_busy:
        condition_wait(&env.changed, &env.mutex)
    result = env.poison.code
    if result != OK:
        error[0] = env.poison
    visit_end(env)
    mutex_unlock(&env.mutex)
    return result


# The journal step.

cdef void publish(Env* env, SealedTxn* sealed) noexcept nogil:
    """Make the transaction visible to new readers, and retire the page versions that it has superseded.

    The store to `published_txn` makes it visible. The old versions are retired in the epoch that begins after that.
    """
    cdef PageVersion* version = sealed.first
    cdef PageVersion* first = NULL
    cdef PageVersion* last = NULL
    cdef PageVersion* older
    while version != NULL:
        older = version.older
        if older != NULL:
            if last == NULL:
                last = older
            older.logged_whole = sealed.txn_id
            atomic_or32(&older.flags, VERSION_RETIRED)
            older.next = first
            first = older
        version = version.next
    atomic_store64(&env.published_file_pages, sealed.file_pages)
    atomic_store64(&env.published_free_pages, sealed.free_pages)
    if sealed.user_txn_last >= sealed.user_txn_first:
        atomic_store64(&env.published_user_txn, sealed.user_txn_last)
    atomic_store64(&env.published_txn, sealed.txn_id)
    env.published_epoch = scratch_retire(&env.scratch, first, last)


cdef int write_record(Env* env, SealedTxn* sealed, ErrorDetail* outcome) noexcept nogil:
    cdef RecordHeader header
    cdef ErrorDetail cause
    cdef uint8_t* record
    cdef int result
    error_clear(&cause)
    memset(&header, 0, sizeof(header))
    if record_reserve(&env.encoder, sealed.pages + log_pages(sealed.log_size)) != OK:
        error_set(outcome, E_NO_MEMORY, "no memory for the journal record of transaction %llu",
                  <unsigned long long>sealed.txn_id)
        return E_NO_MEMORY
    if place_new_pages(env, sealed, &cause) != OK:
        error_set(outcome, E_POISONED, "transaction %llu is not written: %.160s", <unsigned long long>sealed.txn_id,
                  cause.text)
        outcome.errno_ = cause.errno_
        return E_POISONED
    if sealed.log != NULL:
        record = record_encode_log(&env.encoder, sealed.log, sealed.log_size, &header)
    else:
        record = record_encode(&env.encoder, sealed.first, env.whole_limit, &header)
    if env_confirm(env, &cause) != OK or stamp_data_file(env, &cause) != OK:
        error_set(outcome, E_POISONED, "transaction %llu is not written: %.160s", <unsigned long long>sealed.txn_id,
                  cause.text)
        outcome.errno_ = cause.errno_
        return E_POISONED
    if record == NULL:
        error_set(outcome, E_ASSERTION, "the record of transaction %llu cannot be compressed to its end",
                  <unsigned long long>sealed.txn_id)
        return E_ASSERTION
    record_set_txn(&header, sealed.txn_id, (<Member*>env).logged_txn)
    header.user_txn_first = sealed.user_txn_first
    header.user_txn_last = sealed.user_txn_last
    header.file_pages = sealed.file_pages
    header.time_ms = env.disk.time_ms(env.disk)
    result = journal_append(&env.journal, &header, record, &cause) or confirm_files(env, &cause)
    if result != OK:
        error_set(outcome, E_UNKNOWN_OUTCOME, "transaction %llu may or may not be durable: %.160s",
                  <unsigned long long>sealed.txn_id, cause.text)
        outcome.errno_ = cause.errno_
        outcome.offset = cause.offset
        return E_UNKNOWN_OUTCOME
    atomic_store64(&(<Member*>env).logged_txn, sealed.txn_id)
    if sealed.log != NULL:
        log_note(&env.journal, sealed.txn_id, sealed.log_position)
    atomic_add64(&env.commits, 1)
    atomic_add64(&env.journal_plain_bytes, header.plain_size)
    atomic_add64(&env.pages_whole, env.encoder.pages_whole)
    atomic_add64(&env.pages_diff, env.encoder.pages_diff)
    if env.encoder.plain.capacity > RECORD_KEEP_BYTES_MAX or budget_is_tight(env, 2 * env.encoder.plain.capacity):
        record_release(&env.encoder)
    return OK


cdef void step_locked(Env* env) noexcept nogil:
    """Writes the first transaction of the queue. Called and left with the mutex held; journal_busy is False."""
    cdef SealedTxn sealed = env.queue[env.queue_first]
    cdef ErrorDetail outcome
    cdef bint due = False
    error_clear(&outcome)
    env.queue_first = (env.queue_first + 1) % SEALED_MAX
    env.queue_count -= 1
    env.journal_busy = True
    (<Member*>env).writes_sealed = True
    if env.poison.code != OK:
        outcome = env.poison
    mutex_unlock(&env.mutex)
    if outcome.code == OK and env.read_only:
        publish(env, &sealed)      # A private commit is not logged.
    elif outcome.code == OK:
        if write_record(env, &sealed, &outcome) == OK:
            budget_count(env, sealed.first)
            publish(env, &sealed)
            due = journal_calls_for_checkpoint(env) \
                or budget_is_tight(env, atomic_load64(&env.scratch.used_bytes)) or budget_has_grown(env)
        else:
            env_poison(env, &outcome)
            due = True             # if only a journal is lost, a last checkpoint saves what was in it
    journal_unreserve(&env.journal, sealed.bound_bytes)
    if sealed.callback != NULL:
        sealed.callback(sealed.context, sealed.txn_id, &outcome)
    if due:
        checkpoint_start(env)
    mutex_lock(&env.mutex)
    if sealed.done != NULL:
        sealed.outcome[0] = outcome
        sealed.done[0] = True
    env.journal_busy = False
    (<Member*>env).writes_sealed = False
    condition_broadcast(&env.changed)
    journal_thread_call(env)


cdef inline bint journal_thread_has_work(const Env* env) noexcept nogil:
    return not env.journal_busy and env.queue_count != 0 and env.queue[env.queue_first].done == NULL


cdef void journal_thread_call(Env* env) noexcept nogil:
    """Wake the journal thread only if needed, as it may take the caller's processor. The mutex is held."""
    if env.closing or journal_thread_has_work(env):
        condition_broadcast(&env.journal_work)


cdef void* journal_thread_main(void* argument) noexcept nogil:
    cdef Env* env = <Env*>argument
    slice_shorten()
    mutex_lock(&env.mutex)
    while True:
        if journal_thread_has_work(env):
            step_locked(env)
        elif env.closing and env.queue_count == 0:
            break
        elif not condition_wait_ms(&env.journal_work, &env.mutex, JOURNAL_THREAD_IDLE_MS) \
                and env.queue_count == 0 and not env.writer_active:
            break
    env.journal_thread_running = False
    mutex_unlock(&env.mutex)
    return NULL


cdef int journal_thread_ensure(Env* env, ErrorDetail* error) noexcept nogil:
    """Start the journal thread unless it is running. Only the writer calls this, and the thread outlasts it."""
    cdef int result = 0
    mutex_lock(&env.mutex)
    if not env.journal_thread_running:
        if env.journal_thread_started:
            thread_join(&env.journal_thread)
        result = thread_start(&env.journal_thread, journal_thread_main, env)
        env.journal_thread_started = result == 0
        env.journal_thread_running = result == 0
    mutex_unlock(&env.mutex)
    return OK if result == 0 else disk_error(error, result, b"start", b"the journal thread", 0)


# The checkpoint.

cdef void* checkpoint_thread_main(void* argument) noexcept nogil:
    cdef Env* env = <Env*>argument
    cdef ErrorDetail error
    error_clear(&error)
    checkpoint_run(env, UINT64_MAX, &error)
    if budget_is_tight(env, atomic_load64(&env.scratch.reserved_bytes)):
        budget_give_back(env, budget_allowance(env) // ALLOWANCE_KEPT_SHARE)
    checkpoint_end(env, &error)
    return NULL


cdef void checkpoint_end(Env* env, const ErrorDetail* error) noexcept nogil:
    mutex_lock(&env.mutex)
    env.checkpoint_running = False
    env.checkpoint_attempts += 1
    env.checkpoint_error = error[0]
    condition_broadcast(&env.changed)
    mutex_unlock(&env.mutex)


cdef void checkpoint_start(Env* env) noexcept nogil:
    """Start a checkpoint in a new thread unless one is running. If that fails, the next commit tries again."""
    mutex_lock(&env.mutex)
    checkpoint_start_locked(env)
    mutex_unlock(&env.mutex)


cdef void checkpoint_start_locked(Env* env) noexcept nogil:
    if not env.checkpoint_running and not env.closing and may_checkpoint(env):
        if env.checkpoint_thread_started:
            thread_join(&env.checkpoint_thread)
        env.checkpoint_thread_started = thread_start(&env.checkpoint_thread, checkpoint_thread_main, env) == 0
        env.checkpoint_running = env.checkpoint_thread_started


cdef int env_checkpoint(Env* env, ErrorDetail* error) noexcept nogil:
    return checkpoint_within(env, CHECKPOINT_READER_WAIT_MS, SCRATCH_KEEP_BYTES, error)


cdef int checkpoint_within(Env* env, uint64_t reader_wait_ms, uint64_t keep_bytes, ErrorDetail* error) noexcept nogil:
    """A checkpoint in the calling thread; then free memory goes, all but `keep_bytes` of each buffer size."""
    cdef uint64_t start_ms = now_ms()
    cdef ErrorDetail outcome
    error_clear(&outcome)
    if is_anothers(env, error):
        return E_CLOSED
    if env.read_only:
        error_set(error, E_INVALID, "the environment is open for reading only")
        return E_INVALID
    mutex_lock(&env.mutex)
    env.visitors += 1
    while env.checkpoint_running and not env.closing and now_ms() - start_ms < reader_wait_ms:
        condition_wait_ms(&env.changed, &env.mutex, reader_wait_ms)
    if env.checkpoint_running:
        error_set(&outcome, E_BUSY, "another checkpoint waits for older read transactions")
    elif env.closing:
        error_set(&outcome, E_CLOSED, "the environment is closing")
    else:
        env.checkpoint_running = True
    mutex_unlock(&env.mutex)
    if outcome.code == OK:
        if checkpoint_run(env, reader_wait_ms, &outcome) == OK:
            budget_give_back(env, keep_bytes)
        checkpoint_end(env, &outcome)
    mutex_lock(&env.mutex)
    visit_end(env)
    mutex_unlock(&env.mutex)
    if outcome.code != OK:
        error[0] = outcome
    return outcome.code
