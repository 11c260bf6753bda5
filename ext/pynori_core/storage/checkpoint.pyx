"""Writes committed pages to the data file, so that their memory and their journals can be reused.

The steps are in the order that the crash argument in FORMAT.md requires. L is the last published transaction.

- Step 1, between two commits: note L, and log the unlogged commits up to it (`unlogged.pyx`). Note the offset in the
  journal and the hash chain there. Raise `whole_limit` to L, so that the next change of any page is logged whole.
- Step 2: wait for readers older than L, which may be reading the pages that are about to be overwritten.
- Step 3: write the newest version <= L of every dirty page, in page order. Sync. Read back the catalog and the roots.
- Step 4: write both copies of the header, one after the other. Sync each and read it back.
- Step 5: point the pages' slots at the mapped file again, retire the versions (`scratch.pxd`), and recycle journals.

No version or journal may be discarded before step 4 is complete. While commits go on, step 3 syncs in small
portions, so that they wait less (`pace.pyx`).

After a failed sync the environment is *poisoned*: it refuses all further writes (`env_poison`).
"""

from libc.errno cimport EIDRM
from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport (
    E_BUSY, E_CLOSED, E_POISONED, OK, atomic_add64, atomic_load32, atomic_load64, atomic_load_pointer, atomic_or32,
    atomic_store64, compare_swap_pointer, condition_broadcast, condition_wait, error_clear, error_set, mutex_lock,
    mutex_unlock, now_ms, raise_error, sleep_us,
)

cdef enum:
    READER_POLL_US = 500           # readers take no lock, so nobody tells when the last old one leaves
    SYNC_STEP_PAGES = 1024         # between two syncs beside large commits, which smaller steps would slow
    BYTES_PER_CHECKPOINTED_BYTE = 4  # journal bytes before the next checkpoint, per byte that the last one wrote

cdef struct PageBatch:             # versions on their way to the data file
    PagerWrite writes[PAGER_WRITE_PAGES_MAX]
    PageVersion* versions[PAGER_WRITE_PAGES_MAX]
    int count
    uint64_t written               # pages of the batches before


cdef void journal_acquire(Env* env) noexcept nogil:
    mutex_lock(&env.mutex)
    while env.journal_busy:
        condition_wait(&env.changed, &env.mutex)
    env.journal_busy = True
    mutex_unlock(&env.mutex)


cdef void journal_give(Env* env) noexcept nogil:
    mutex_lock(&env.mutex)
    env.journal_busy = False
    condition_broadcast(&env.changed)
    journal_thread_call(env)
    mutex_unlock(&env.mutex)


cdef inline bint may_checkpoint(const Env* env) noexcept nogil:
    return env.poison.code == OK or (<const Member*>env).needs_last_checkpoint


cdef void env_poison(Env* env, const ErrorDetail* cause) noexcept nogil:
    if cause.errno_ == EIDRM:
        stop_reads_of_damaged_file(env)
    mutex_lock(&env.mutex)
    (<Member*>env).needs_last_checkpoint = may_checkpoint(env) and calls_for_last_checkpoint(env, cause)
    if env.poison.code == OK:
        error_set(&env.poison, E_POISONED, "no more writes after a failure: %.180s", cause.text)
        env.poison.errno_ = cause.errno_
        env.poison.offset = cause.offset
    condition_broadcast(&env.changed)
    mutex_unlock(&env.mutex)


cdef int env_confirm(Env* env, ErrorDetail* error) noexcept nogil:
    if not atomic_load64(&env.pager.loss.happened):
        return OK
    error[0] = env.pager.loss.cause
    env_poison(env, error)
    return error.code


cdef int env_confirm_or_raise(Env* env) except -1:
    cdef ErrorDetail error
    return 0 if env_confirm(env, &error) == OK else raise_error(&error)


cdef void env_failure(Env* env, ErrorDetail* failure) noexcept nogil:
    """Report why writes have stopped. A lost data file is left out, because callers would try to reopen it."""
    env_confirm(env, failure)
    mutex_lock(&env.mutex)
    failure[0] = env.poison
    mutex_unlock(&env.mutex)
    if failure.errno_ == EIDRM:
        error_clear(failure)


cdef inline uint64_t committed_bytes(Env* env) noexcept nogil:
    """What commits have written, to the journal or in place. For the journal step."""
    return env.journal.bytes_written + (<Member*>env).placed_bytes


cdef inline bint journal_calls_for_checkpoint(Env* env) noexcept nogil:
    """Whether commits have written enough since the last checkpoint began. For the journal step."""
    return committed_bytes(env) - env.checkpoint_journal_bytes >= atomic_load64(&env.checkpoint_threshold)


cdef PageVersion* version_at(Env* env, uint64_t page, uint64_t limit) noexcept nogil:
    """The newest version with txn_id <= limit, NULL when the page has none."""
    cdef PageVersion* version = <PageVersion*>atomic_load_pointer(scratch_slot(&env.scratch, page))
    if <uint64_t>version <= SLOT_VERIFIED:
        return NULL
    while version != NULL and version.txn_id > limit:
        version = <PageVersion*>atomic_load_pointer(<void**>&version.older)
    return version


cdef bint batch_add(Env* env, PageBatch* batch, PageVersion* version) noexcept nogil:
    """Add a version to the batch, and return whether the batch is now full."""
    cdef const PageHeader* header = <const PageHeader*>version.data
    cdef PagerWrite* write = &batch.writes[batch.count]
    write.page = version.page
    write.data = version.data
    write.raw = atomic_load32(&version.flags) & VERSION_RAW != 0
    if not write.raw:
        write.hash = pager_hash(&env.pager, version.page, version.data,
                                header.run_pages if page_traits(header.type).run else 1)
    batch.versions[batch.count] = version
    batch.count += 1
    if batch.count * PAGE_SIZE == SHARED_STEP_BYTES and takes_small_steps(env.disk):
        return True
    return batch.count == PAGER_WRITE_PAGES_MAX


cdef int batch_write(Env* env, PageBatch* batch, ErrorDetail* error) noexcept nogil:
    cdef int result = pager_write(&env.pager, batch.writes, batch.count, error)
    cdef int i
    if result != OK:
        return result
    for i in range(batch.count):
        atomic_or32(&batch.versions[i].flags, VERSION_FLUSHED)
    batch.written += <uint64_t>batch.count
    batch.count = 0
    return OK


cdef int sync_step(Env* env, ErrorDetail* error) noexcept nogil:
    """Sync the data file. A failure poisons the environment, because pages marked as written may be lost."""
    cdef int result = pager_sync(&env.pager, error)
    if result != OK:
        env_poison(env, error)
    return result


cdef int flush_versions(Env* env, uint64_t limit, uint64_t* pages, ErrorDetail* error) noexcept nogil:
    cdef PageBatch batch
    cdef PageVersion* version
    cdef uint64_t page = scratch_next_dirty(&env.scratch, 0)
    cdef uint64_t commits = atomic_load64(&env.commits)
    cdef uint64_t synced = 0
    cdef int result = OK
    batch.count = batch.written = 0
    while page != UINT64_MAX and result == OK:
        version = version_at(env, page, limit)
        if version != NULL and not atomic_load32(&version.flags) & (VERSION_FLUSHED | VERSION_FREED) \
                and batch_add(env, &batch, version):
            result = batch_write(env, &batch, error)
            # A commit would wait behind all that one large sync gives to the disk.
            if result == OK and (takes_small_steps(env.disk) or (
                    batch.written - synced >= SYNC_STEP_PAGES and atomic_load64(&env.commits) != commits)):
                synced = batch.written
                result = sync_step(env, error)
        page = scratch_next_dirty(&env.scratch, page + 1)
    result = result or batch_write(env, &batch, error)
    pages[0] += batch.written
    return result


cdef void release_flushed(Env* env, uint64_t limit) noexcept nogil:
    """Slots whose newest version is in the data file point to the map again; the first reader verifies the page."""
    cdef PageVersion* first = NULL
    cdef PageVersion* last = NULL
    cdef PageVersion* version
    cdef uint64_t page = scratch_next_dirty(&env.scratch, 0)
    mutex_lock(&(<Member*>env).dirty_mutex)    # Clearing a bit hides a newer version of the page for a moment.
    while page != UINT64_MAX:
        version = version_at(env, page, limit)
        if version == NULL:
            scratch_clear_dirty(&env.scratch, page)        # undone meanwhile, or newer than the limit
        elif atomic_load32(&version.flags) & (VERSION_FLUSHED | VERSION_FREED) \
                and compare_swap_pointer(scratch_slot(&env.scratch, page), version, NULL):
            if last == NULL:
                last = version
            version.next = first
            first = version
            scratch_clear_dirty(&env.scratch, page)
        page = scratch_next_dirty(&env.scratch, page + 1)
    mutex_unlock(&(<Member*>env).dirty_mutex)
    scratch_retire(&env.scratch, first, last)


cdef int begin(Env* env, FileHeader* header, uint64_t* epoch, ErrorDetail* error) noexcept nogil:
    """Fill in the new header between two commits, and register the checkpoint as a reader of that snapshot."""
    cdef JournalCut cut
    cdef int result = OK
    journal_acquire(env)
    mutex_lock(&env.mutex)
    env.checkpoint_reader = scratch_register(&env.scratch)
    if env.checkpoint_reader != NULL:
        cut = take_cut(env, env.checkpoint_reader)
        epoch[0] = env.published_epoch
    mutex_unlock(&env.mutex)
    if env.checkpoint_reader == NULL:
        error_set(error, E_BUSY, "too many readers for a checkpoint")
        result = E_BUSY
    else:
        result = log_cut(env, &cut, error)
        if result != OK and env.poison.code != OK and may_checkpoint(env):
            error_clear(error)     # The last checkpoint does without the journal.
            result = OK
    if result == OK:
        memcpy(header, &env.header, sizeof(FileHeader))
        header.checkpoint_txn = cut.txn_id
        header.user_txn = env.published_user_txn
        header.file_pages = cut.file_pages
        header.journal_first = env.journal.current.number
        header.journal_offset = env.journal.offset
        header.journal_chain = env.journal.chain
        header.features_incompatible |= atomic_load32(&env.features_wanted)
        header.log_journal, header.log_txn = log_oldest(&env.journal)
        env.whole_limit = cut.txn_id
        env.checkpoint_journal_bytes = committed_bytes(env)
    journal_give(env)
    return result


cdef void unregister_checkpoint(Env* env) noexcept nogil:
    mutex_lock(&env.mutex)
    if env.checkpoint_reader != NULL:
        scratch_unregister(env.checkpoint_reader)
    env.checkpoint_reader = NULL
    mutex_unlock(&env.mutex)


cdef bint is_closing(Env* env) noexcept nogil:
    cdef bint closing
    mutex_lock(&env.mutex)
    closing = env.closing
    mutex_unlock(&env.mutex)
    return closing


cdef int wait_for_readers(Env* env, uint64_t epoch, uint64_t reader_wait_ms, ErrorDetail* error) noexcept nogil:
    cdef uint64_t start_ms = now_ms()
    while scratch_oldest_epoch(&env.scratch) < epoch:
        if reader_wait_ms != UINT64_MAX and now_ms() - start_ms >= reader_wait_ms:
            error_set(error, E_BUSY, "the checkpoint cannot begin: a read transaction is older than it")
            return E_BUSY
        if reader_wait_ms == UINT64_MAX and is_closing(env):
            error_set(error, E_CLOSED, "the environment is closing")
            return E_CLOSED
        sleep_us(READER_POLL_US)
    return OK


cdef int read_back(Env* env, uint64_t page, uint64_t limit, const uint8_t** image, ErrorDetail* error) noexcept nogil:
    """Compares a page that was just written with its image, which is left in `image`; NULL when it was not written."""
    cdef PageVersion* version
    image[0] = NULL
    if page >= atomic_load64(&env.pager.file_pages) or scratch_slot(&env.scratch, page) == NULL:
        return OK
    version = version_at(env, page, limit)
    if version == NULL or not atomic_load32(&version.flags) & VERSION_FLUSHED or version.data == NULL:
        return OK
    image[0] = version.data
    return pager_read_back(&env.pager, page, version.data, error)


cdef int read_back_roots(Env* env, uint64_t limit, ErrorDetail* error) noexcept nogil:
    """Read back the catalog and each root. A lost write leaves an old page whose checksum is still valid."""
    cdef const uint8_t* catalog
    cdef const uint8_t* root
    cdef uint64_t page = PAGE_CATALOG
    cdef uint32_t place
    cdef int result = OK
    while page != 0 and result == OK:
        result = read_back(env, page, limit, &catalog, error)
        page = 0
        if catalog == NULL:
            break                  # not written by this checkpoint
        for place in range(CATALOG_TREES):
            if result == OK and catalog_tree(catalog, place).root != 0:
                result = read_back(env, catalog_tree(catalog, place).root, limit, &root, error)
        page = (<const PageHeader*>catalog).link
    return result


cdef int write_all(Env* env, FileHeader* header, uint64_t* pages, ErrorDetail* error) noexcept nogil:
    cdef uint64_t began_us = timing_now_us()
    cdef int result = flush_versions(env, header.checkpoint_txn, pages, error)
    if result != OK:
        return result              # pages are in memory and in the journal: the next checkpoint writes them again
    result = pager_sync(&env.pager, error)
    if result == OK:
        result = read_back_roots(env, header.checkpoint_txn, error)
    if result == OK:
        result = pager_store_header(&env.pager, header, error)
    if result != OK:
        env_poison(env, error)
    timing_add(TIMED_CHECKPOINT, began_us)
    return result


cdef int checkpoint_run(Env* env, uint64_t reader_wait_ms, ErrorDetail* error) noexcept nogil:
    cdef FileHeader header
    cdef uint64_t pages = 0
    cdef uint64_t threshold
    cdef uint64_t epoch = 0
    cdef int result
    if not may_checkpoint(env):
        memcpy(error, &env.poison, sizeof(ErrorDetail))
        return error.code
    result = begin(env, &header, &epoch, error)
    if result != OK:
        unregister_checkpoint(env)
        return result
    if header.checkpoint_txn != env.header.checkpoint_txn or header.log_journal != env.header.log_journal \
            or header.features_incompatible != env.header.features_incompatible or env.poison.code != OK:
        result = wait_for_readers(env, epoch, reader_wait_ms, error)
        if result == OK:
            result = write_all(env, &header, &pages, error)
        if result == OK:
            memcpy(&env.header, &header, sizeof(FileHeader))
            atomic_store64(&env.checkpoint_txn, header.checkpoint_txn)
            release_flushed(env, header.checkpoint_txn)
            journal_recycle(&env.journal, header.log_journal or header.journal_first)
            threshold = pages * 8192 * BYTES_PER_CHECKPOINTED_BYTE
            threshold = threshold if threshold < CHECKPOINT_BYTES_MAX else CHECKPOINT_BYTES_MAX
            atomic_store64(&env.checkpoint_threshold,
                           threshold if threshold > env.checkpoint_bytes else env.checkpoint_bytes)
            atomic_add64(&env.checkpoints, 1)
            atomic_add64(&env.checkpoint_pages, pages)
    else:
        release_flushed(env, header.checkpoint_txn)    # those that lay below a transaction which was undone since
    unregister_checkpoint(env)
    return result
