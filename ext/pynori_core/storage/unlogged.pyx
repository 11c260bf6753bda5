"""Publishes commits of an index without writing them, and logs them later in one record.

An *unlogged* commit is visible, but has no record in the journal yet. A *catch-up record* makes all of them durable up
to one transaction, the *cut*. It holds the whole image, as of the cut, of every page that they changed, and its header
counts the transaction numbers that it skips. The next logged change of such a page is whole too, because an unlogged
version has no `logged_whole`.

Three rules keep the journal as complete as if each commit had been logged:

- An unlogged commit waits until all sealed transactions are published.
- A transaction is sealed only after a catch-up record has covered the unlogged commits before it.
- A checkpoint begins with a catch-up record, and takes the cut as its limit.

So no room in the journal is reserved while there are unlogged commits, and whoever has set `journal_busy` may reserve
it in the writer's place. Unlogged commits do not need that flag. They change the published state under the mutex, and
go on while a catch-up record is written, whose thread is registered as a reader of the cut.
"""

from libc.stdint cimport UINT64_MAX, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from pynori_core.base cimport (
    E_ASSERTION, E_BUSY, E_CLOSED, E_INVALID, E_NO_MEMORY, OK, ErrorDetail, atomic_add64, atomic_load32, atomic_load64,
    atomic_store64, condition_broadcast, condition_wait, error_set, mutex_lock, mutex_unlock,
)

cdef enum:
    SKIPPED_TXNS_MAX = 0x7FFFFFFF  # A record's header counts them in 32 bits.
    UNLOGGED_PAGE_BYTES = 256      # what a record typically takes for a page of a small commit

cdef struct JournalCut:            # the published state at one moment
    uint64_t txn_id
    uint64_t file_pages
    uint64_t unlogged_pages        # at least as many as its catch-up record has


# Publishing.

cdef inline bint has_sealed(const Env* env) noexcept nogil:
    """Whether a sealed transaction is queued or being written. The mutex is held."""
    return env.queue_count != 0 or (<const Member*>env).writes_sealed


cdef inline bint has_unlogged(Env* env) noexcept nogil:
    return atomic_load64(&(<Member*>env).unlogged_txn) > atomic_load64(&(<Member*>env).logged_txn)


cdef bint outgrows_record(Env* env) noexcept nogil:
    """Whether one record could not hold the writer's transaction with the unlogged commits. The mutex is held."""
    cdef Member* member = <Member*>env
    return member.unlogged_pages + env.writer.touched_pages > TXN_PAGES_MAX \
        or env.writer.txn_id - atomic_load64(&member.logged_txn) > SKIPPED_TXNS_MAX


cdef bint publishing_waits(Env* env) noexcept nogil:
    """Whether `env_publish` may have to wait for the disk. For the writer."""
    cdef bint waits
    mutex_lock(&env.mutex)
    waits = has_sealed(env) or outgrows_record(env)
    mutex_unlock(&env.mutex)
    return waits


cdef int prepare_publishing(Env* env, ErrorDetail* error) noexcept nogil:
    """Wait for the sealed transactions, and log the unlogged commits if their record would become too large."""
    cdef bint is_full
    if not env.journal.allocates_only:
        error_set(error, E_INVALID, "only an index may publish a transaction that is not durable")
        return E_INVALID
    mutex_lock(&env.mutex)
    while has_sealed(env):
        condition_wait(&env.changed, &env.mutex)
    if env.poison.code != OK:
        error[0] = env.poison
    is_full = outgrows_record(env)
    mutex_unlock(&env.mutex)
    if error.code == OK and is_full:
        return env_make_durable(env, error)
    return error.code


cdef int env_publish(Txn* txn) noexcept nogil:
    """End the transaction and let new readers see it, without a record. On failure, undo it and set `txn.error`."""
    cdef Env* env = <Env*>txn.env
    cdef Member* member = <Member*>env
    cdef SealedTxn sealed
    cdef bint due
    memset(&sealed, 0, sizeof(sealed))
    env_confirm(env, &txn.error)
    if txn.error.code == OK and prepare_publishing(env, &txn.error) == OK:
        txn_finish(txn, &sealed.first, &sealed.pages)
    if txn.error.code != OK:
        env_abort(txn)
        return txn.error.code
    end_execution(txn, &sealed)
    atomic_add64(&member.unlogged_bytes, sealed.pages * UNLOGGED_PAGE_BYTES)
    mutex_lock(&env.mutex)
    count_unlogged(member, sealed.first)
    atomic_store64(&member.unlogged_txn, sealed.txn_id)
    publish(env, &sealed)
    env.sealed = env.writer.allocation
    env.sealed_txn = sealed.txn_id
    env.writer_active = False
    condition_broadcast(&env.changed)
    due = member.unlogged_pages * PAGE_SIZE >= atomic_load64(&env.checkpoint_threshold) \
        or budget_is_tight(env, atomic_load64(&env.scratch.used_bytes))
    if due:
        checkpoint_start_locked(env)
    mutex_unlock(&env.mutex)
    return OK


cdef void count_unlogged(Member* member, const PageVersion* version) noexcept nogil:
    """Count the pages of a transaction that no unlogged commit since the last cut has an image of."""
    cdef uint64_t counted_after = max(member.cut_txn, atomic_load64(&member.logged_txn))
    cdef PageVersion* older
    while version != NULL:
        older = version.older
        if version.data != NULL and (older == NULL or older.txn_id <= counted_after or older.data == NULL):
            member.unlogged_pages += 1
        version = version.next


# Catching up.

cdef JournalCut take_cut(Env* env, ReaderSlot* reader) noexcept nogil:
    """Note the published state, and make it the snapshot of a new reader. `journal_busy` and the mutex are held."""
    cdef Member* member = <Member*>env
    atomic_store64(&reader.txn_id, env.published_txn)
    member.cut_txn = env.published_txn
    return JournalCut(env.published_txn, env.published_file_pages, member.unlogged_pages)


cdef uint64_t list_unlogged(Env* env, const JournalCut* cut, PageVersion* copies) noexcept nogil:
    """Copy the cut's unlogged versions into a list in page order, and return their number, even if it is too high.

    The versions themselves cannot be linked, because a commit that supersedes one takes its `next`.
    """
    cdef Member* member = <Member*>env
    cdef uint64_t count = 0
    cdef uint64_t page
    cdef PageVersion* version
    mutex_lock(&member.dirty_mutex)
    page = scratch_next_dirty(&env.scratch, 0)
    while page != UINT64_MAX:
        version = version_at(env, page, cut.txn_id)
        if version != NULL and version.txn_id > member.logged_txn and version.data != NULL:
            if count < cut.unlogged_pages:
                copies[count].txn_id = cut.txn_id
                copies[count].page = page
                copies[count].data = version.data
                copies[count].run = version.run
                copies[count].flags = atomic_load32(&version.flags) & VERSION_RAW
            if 0 < count < cut.unlogged_pages:
                copies[count - 1].next = &copies[count]
            count += 1
        page = scratch_next_dirty(&env.scratch, page + 1)
    mutex_unlock(&member.dirty_mutex)
    return count


cdef int write_catch_up(Env* env, const JournalCut* cut, PageVersion* copies, ErrorDetail* error) noexcept nogil:
    """Write the record of a cut. A full disk leaves the commits unlogged. Other failures poison the environment."""
    cdef SealedTxn sealed
    cdef int result
    memset(&sealed, 0, sizeof(sealed))
    sealed.txn_id = cut.txn_id
    sealed.file_pages = cut.file_pages
    sealed.user_txn_first = 1
    sealed.pages = list_unlogged(env, cut, copies)
    sealed.first = copies if sealed.pages != 0 else NULL
    sealed.bound_bytes = record_bound(sealed.pages)
    if sealed.pages > cut.unlogged_pages:
        error_set(error, E_ASSERTION, "%llu pages are not logged, but only %llu were counted",
                  <unsigned long long>sealed.pages, <unsigned long long>cut.unlogged_pages)
        env_poison(env, error)
        return E_ASSERTION
    result = reserve_in_own_journal(env, sealed.bound_bytes, error)
    if result != OK:
        return result
    result = write_record(env, &sealed, error)
    journal_unreserve(&env.journal, sealed.bound_bytes)
    if result != OK:
        env_poison(env, error)
    return result


cdef int log_cut(Env* env, const JournalCut* cut, ErrorDetail* error) noexcept nogil:
    """Make the unlogged commits up to a cut durable, if there are any. `journal_busy` is held."""
    cdef Member* member = <Member*>env
    cdef PageVersion* copies
    cdef int result
    if cut.txn_id == member.logged_txn:
        return OK
    mutex_lock(&env.mutex)
    result = env.poison.code
    if result != OK:
        error[0] = env.poison
    mutex_unlock(&env.mutex)
    if result != OK:
        return result
    copies = <PageVersion*>calloc(cut.unlogged_pages + 1, sizeof(PageVersion))
    if copies == NULL:
        error_set(error, E_NO_MEMORY, "no memory for the list of pages that are not logged")
        return E_NO_MEMORY
    result = write_catch_up(env, cut, copies, error)
    free(copies)
    if result == OK:
        mutex_lock(&env.mutex)
        member.unlogged_pages -= cut.unlogged_pages
        mutex_unlock(&env.mutex)
    return result


cdef int env_make_durable(Env* env, ErrorDetail* error) noexcept nogil:
    """Log all unlogged commits."""
    cdef int result
    if is_anothers(env, error):
        return E_CLOSED
    if not has_unlogged(env):
        return OK
    mutex_lock(&env.mutex)
    env.visitors += 1
    mutex_unlock(&env.mutex)
    result = catch_up(env, error)
    mutex_lock(&env.mutex)
    visit_end(env)
    mutex_unlock(&env.mutex)
    return result


cdef int catch_up(Env* env, ErrorDetail* error) noexcept nogil:
    """Take a cut and log it. Start a checkpoint if one is due afterwards."""
    cdef ReaderSlot* reader
    cdef JournalCut cut
    cdef bint due
    cdef int result
    journal_acquire(env)
    mutex_lock(&env.mutex)
    reader = scratch_register(&env.scratch)
    if reader != NULL:
        cut = take_cut(env, reader)
    mutex_unlock(&env.mutex)
    if reader == NULL:
        journal_give(env)
        error_set(error, E_BUSY, "too many read transactions are open")
        return E_BUSY
    result = log_cut(env, &cut, error)
    scratch_unregister(reader)
    due = result != OK or journal_calls_for_checkpoint(env)    # A last checkpoint saves what a lost journal held.
    journal_give(env)
    if due:
        checkpoint_start(env)
    return result
