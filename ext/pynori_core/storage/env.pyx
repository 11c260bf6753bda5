"""Creates, opens and closes an environment, and begins and ends its read transactions.

An *environment* is one directory with a data file, journals and a lock. Opening it takes the lock, loads the file
header, maps the data file and replays the journals (`recovery.pyx`). Closing it waits for queued commits and runs a
last checkpoint.

A read transaction takes no lock. It registers in `scratch.pyx`, so that the page versions it needs are kept, and
notes the last published transaction as its snapshot. Write transactions are in `commit.pyx`.
"""

from libc.errno cimport EAGAIN
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from pynori_core.base cimport (
    E_BUSY, E_CLOSED, E_CORRUPT, E_NO_MEMORY, E_VERSION, OK, atomic_load64, atomic_load_pointer, atomic_store64,
    condition_broadcast, condition_destroy, condition_init, condition_wait, error_clear, error_set, fence, fork_forget,
    fork_watch, mutex_destroy, mutex_init, mutex_lock, mutex_unlock, thread_join,
)

cdef enum:
    FILE_PAGES_FIRST = 128         # 1 MB
    COLLECT_SHARE = 8              # collecting starts at this part of the memory limit, and after growth by this part


# Opening and closing.

cdef void release(Env* env) noexcept nogil:
    """Close and free whatever has been opened so far. The environment may be only half open."""
    cdef ErrorDetail ignored
    error_clear(&ignored)
    budget_leave(env)
    fork_forget(&env.fork_mark)
    journal_close(&env.journal)
    pager_close_window(&env.pager)         # it changes slots
    if env.scratch.slots != NULL:
        scratch_close(&env.scratch, env.published_txn)
    if env.pager.disk != NULL:
        pager_close(&env.pager, &ignored)
    record_release(&env.encoder)
    if env.own_disk and env.disk != NULL:
        env.disk.release(env.disk)
    elif env.locked:
        env.disk.unlock(env.disk)
    condition_destroy(&env.journal_work)
    condition_destroy(&env.changed)
    mutex_destroy(&env.mutex)
    mutex_destroy(&(<Member*>env).dirty_mutex)
    free(env.largest_free)
    free(env)


cdef void refuse_in_child(void* argument) noexcept nogil:
    """After a fork: the threads are gone and the locks are as they were, so everything is refused, closing too."""
    (<Env*>argument).forked = True
    (<Env*>argument).closing = True


cdef bint is_anothers(const Env* env, ErrorDetail* error) noexcept nogil:
    """Whether the environment was inherited by a fork. Check this first: its locks may be held by absent threads."""
    if env.forked:
        error_set(error, E_CLOSED, "the environment was opened before a fork, by the parent of this process")
    return env.forked


cdef Env* env_new(const EnvOptions* options, ErrorDetail* error) noexcept nogil:
    cdef Env* env = <Env*>calloc(1, sizeof(Member))
    if env == NULL:
        error_set(error, E_NO_MEMORY, "no memory for an environment")
        return NULL
    mutex_init(&env.mutex)
    mutex_init(&(<Member*>env).dirty_mutex)
    condition_init(&env.changed)
    condition_init(&env.journal_work)
    env.own_disk = options.disk == NULL
    env.disk = options.disk
    env.read_only = options.read_only
    env.scratch_bytes_max = options.scratch_bytes_max if options.scratch_bytes_max else SCRATCH_BYTES_DEFAULT
    env.collect_bytes = budget_allowance(env) // COLLECT_SHARE
    env.spill_bytes_max = options.spill_bytes_max if options.spill_bytes_max else SPILL_BYTES_DEFAULT
    env.checkpoint_bytes = options.checkpoint_bytes if options.checkpoint_bytes else CHECKPOINT_BYTES_DEFAULT
    env.checkpoint_threshold = env.checkpoint_bytes
    fork_watch(&env.fork_mark, refuse_in_child, env)
    return env


cdef int take_lock(Env* env, const char* directory, ErrorDetail* error) noexcept nogil:
    cdef char holder[128]
    cdef int result
    if env.read_only and env.disk.lock == real_lock and (<RealDisk*>env.disk.extra).lock < 0:
        result = real_lock_shared(env.disk, b"lock", holder, sizeof(holder))
    else:
        result = env.disk.lock(env.disk, b"lock", holder, sizeof(holder))
    if result == EAGAIN:
        error_set(error, E_BUSY, "%s is open already, by %s", directory, holder)
        return E_BUSY
    env.locked = result == 0
    return OK if result == 0 else disk_error(error, result, b"lock", directory, 0)


cdef int write_first_pages(Env* env, ErrorDetail* error) noexcept nogil:
    """Catalog, bitmap and both headers of an empty environment. One sync for all of it follows."""
    cdef uint8_t pages[PAGE_SIZE * 2]
    cdef PagerWrite writes[2]
    cdef PageHeader* header
    cdef int i, result
    memset(pages, 0, sizeof(pages))
    for i in range(2):
        header = <PageHeader*>(pages + i * PAGE_SIZE)
        header.page = PAGE_CATALOG + i
        header.env_id_short = env.pager.env_id_short
        header.type = PAGE_TYPE_CATALOG if i == 0 else PAGE_TYPE_BITMAP
        header.run_pages = 1
        header.lower = sizeof(PageHeader)
        header.upper = PAGE_SIZE
    bitmap_change(pages + PAGE_SIZE, 0, PAGE_BITMAP_FIRST + 1, True)
    bitmap_change(pages + PAGE_SIZE, PAGE_HEADER_B, 1, True)
    for i in range(2):
        writes[i].page = PAGE_CATALOG + i
        writes[i].data = pages + i * PAGE_SIZE
        writes[i].raw = False
        writes[i].hash = pager_hash(&env.pager, PAGE_CATALOG + i, writes[i].data, 1)
    result = pager_write(&env.pager, writes, 2, error)
    if result == OK:
        result = pager_store_seals(&env.pager, error)
    if result == OK:
        result = pager_write_header(&env.pager, &env.header, PAGE_HEADER_A, error)
    if result == OK:
        env.header.sequence += 1
        result = pager_write_header(&env.pager, &env.header, PAGE_HEADER_B, error)
    return result


cdef int open_pager(Env* env, int flags, const uint8_t* key, ErrorDetail* error) noexcept nogil:
    cdef int result = pager_open(&env.pager, env.disk, flags, error)
    env.pager.scratch = &env.scratch
    return result or pager_take_key(&env.pager, key, error)


cdef int create_files(Env* env, const uint8_t* key, ErrorDetail* error) noexcept nogil:
    cdef int result = open_pager(env, DISK_CREATE, key, error)
    cdef int failed
    if result == OK:
        result = pager_open_seals(&env.pager, DISK_CREATE, error)
    if result == OK:
        result = pager_grow(&env.pager, FILE_PAGES_FIRST, error)
    if result != OK:
        return result
    failed = env.disk.random(env.disk, env.header.env_id, 16)
    if failed != 0:
        return disk_error(error, failed, b"get random bytes for", b"the environment's id", 0)
    pager_identify(&env.pager, env.header.env_id)
    env.header.journal_first = 1
    env.header.file_pages = env.pager.file_pages
    env.header.created_ms = env.disk.time_ms(env.disk)
    result = write_first_pages(env, error)
    if result == OK:
        failed = env.disk.sync(env.pager.file, DISK_SYNC_FULL)
        if failed != 0:
            return disk_error(error, failed, b"sync", b"data.pynori", 0)
        result = journal_open(&env.journal, env.disk, env.header.env_id, error)
    if result == OK:
        result = journal_start(&env.journal, 1, JOURNAL_BYTES_FIRST, True, error)
    return result


cdef int env_settle(Env* env, ErrorDetail* error) noexcept nogil:
    cdef int failed = env.disk.settle(env.disk)
    if failed != 0:
        return disk_error(error, failed, b"create", b"the directory of the environment", 0)
    return OK


cdef int env_create(const char* directory, const EnvOptions* options, Env** env, ErrorDetail* error) noexcept nogil:
    cdef Env* made = env_new(options, error)
    cdef int result
    env[0] = NULL
    if made == NULL:
        return E_NO_MEMORY
    result = OK
    if made.disk != NULL:
        result = take_lock(made, b"the given disk", error)
    elif options.in_memory:
        result = disk_open_memory(&made.disk, error)
    else:
        result = disk_create_real(directory, options.allow_filesystem, &made.disk, error)
    if result == OK:
        result = create_files(made, options.key, error)
    if result == OK and not options.settles_later:
        result = env_settle(made, error)
    if result == OK:
        result = scratch_open(&made.scratch, error)
    if result == OK:
        result = pager_map(&made.pager, error)
    if result == OK:
        result = set_state(made, error)
    if result != OK:
        release(made)
        return result
    env[0] = made
    return OK


cdef int env_open(const char* directory, const EnvOptions* options, Env** env, ErrorDetail* error) noexcept nogil:
    cdef Env* made = env_new(options, error)
    cdef int result
    env[0] = NULL
    if made == NULL:
        return E_NO_MEMORY
    result = OK
    if made.disk == NULL:
        result = disk_open_real(directory, options.allow_filesystem, &made.disk, error)
    if result == OK:
        result = take_lock(made, directory, error) or refuse_marked_folder(made, error)
    if result == OK:
        result = open_pager(made, DISK_READ_ONLY if made.read_only else 0, options.key, error)
    if result == OK:
        result = pager_load_header(&made.pager, &made.header, error)
    if result == OK:
        pager_identify(&made.pager, made.header.env_id)
        result = pager_check_key(&made.pager, &made.header, error) or check_header(made, error)
    if result == OK:
        result = pager_open_seals(&made.pager, DISK_READ_ONLY if made.read_only else 0, error)
    if result == OK:
        result = scratch_open(&made.scratch, error)
    if result == OK:
        result = pager_map(&made.pager, error)
    if result == OK:
        result = journal_open(&made.journal, made.disk, made.header.env_id, error)
    if result == OK:
        result = recovery_run(made, options.accept_loss_after, error) or stamp_data_file(made, error)
    if result == OK:
        result = set_state(made, error)
    if result != OK:
        release(made)
        return result
    env[0] = made
    return OK


cdef int check_header(Env* env, ErrorDetail* error) noexcept nogil:
    """Check that this build may use the file, and that it is as long as its header says, before it is mapped."""
    if env.header.features_read_only != 0 and not env.read_only:
        error_set(error, E_VERSION, "data.pynori uses features 0x%x, with which this build may only read it",
                  env.header.features_read_only)
        return E_VERSION
    if env.header.file_pages > env.pager.file_pages or env.header.file_pages <= PAGE_HEADER_B:
        error_set(error, E_CORRUPT, "data.pynori has %llu whole pages, its header says %llu",
                  <unsigned long long>env.pager.file_pages, <unsigned long long>env.header.file_pages)
        error.offset = env.pager.file_pages << PAGE_SHIFT
        return E_CORRUPT
    return OK


cdef int set_state(Env* env, ErrorDetail* error) noexcept nogil:
    """Initialize the state of the writer and the journal step after creation or recovery, and count free pages."""
    cdef Txn txn
    cdef const uint8_t* page
    cdef uint64_t index, end
    if env.published_txn < env.header.checkpoint_txn or env.published_txn == 0:
        env.published_txn = env.header.checkpoint_txn
        env.published_user_txn = env.header.user_txn
        env.published_file_pages = env.header.file_pages
    env.journal.cipher = env.pager.cipher
    env.scratch.spill.cipher = env.pager.cipher
    env.scratch.spill.loss = &env.pager.loss
    env.scratch.spill.disk = env.disk
    env.scratch.spill.bytes_max = env.spill_bytes_max
    env.checkpoint_txn = env.header.checkpoint_txn
    env.whole_limit = env.published_txn
    env.sealed_txn = env.published_txn
    (<Member*>env).logged_txn = env.published_txn
    env.sealed.file_pages = (<Member*>env).unused_from = env.published_file_pages
    env.bitmap_count = (env.sealed.file_pages + BITMAP_PAGES - 1) // BITMAP_PAGES
    env.largest_free = <uint32_t*>calloc(env.bitmap_count, sizeof(uint32_t))
    if env.largest_free == NULL:
        error_set(error, E_NO_MEMORY, "no memory for allocation hints")
        return E_NO_MEMORY
    memset(env.largest_free, 0xFF, env.bitmap_count * sizeof(uint32_t))
    env_begin_read(env, &txn)
    for index in range(env.bitmap_count):
        page = txn_page(&txn, bitmap_page(index))
        if page == NULL:
            error[0] = txn.error
            env_end_read(&txn)
            return error.code
        end = env.sealed.file_pages - index * BITMAP_PAGES
        end = end if end < BITMAP_PAGES else BITMAP_PAGES
        env.sealed.free_pages += end - bitmap_count_used(page, <uint32_t>end)
    env_end_read(&txn)
    env.published_free_pages = env.sealed.free_pages
    budget_join(env)
    return OK


cdef int env_close(Env* env, ErrorDetail* error) noexcept nogil:
    cdef ErrorDetail closing
    cdef int result = E_CLOSED
    if is_anothers(env, error):
        return result
    result = close_begin(env, error)
    if result != OK:
        return result
    error_clear(&closing)
    if env.journal_thread_started:
        thread_join(&env.journal_thread)
    if env.checkpoint_thread_started:
        thread_join(&env.checkpoint_thread)
    if has_named_files(env) and has_data_file(env):    # a program may delete a folder before it closes it
        confirm_idle_files(env)
    if may_checkpoint(env) and not env.read_only and env.disk.lasting \
            and (env.published_txn != env.header.checkpoint_txn or env.poison.code != OK):
        result = checkpoint_run(env, 0, &closing)
        if result != OK:
            error[0] = closing
    if confirm_not_overwritten(env, error) != OK:
        result = error.code
    if env.poison.code == OK:      # After a failure, the current journal may already name the next one.
        draft_delete(&env.journal, &(<Member*>env).draft)
    release(env)
    return result


cdef int close_begin(Env* env, ErrorDetail* error) noexcept nogil:
    """Refuse new transactions and wait for the queued ones. Return E_BUSY if something is still open."""
    cdef int result = OK
    mutex_lock(&env.mutex)
    if env.closing:
        result = E_CLOSED
        error_set(error, E_CLOSED, "the environment is already closing")
    elif atomic_load_pointer(&env.stores) != NULL:
        result = E_BUSY
        error_set(error, E_BUSY, "its log-structured stores are still open")
    elif env.writer_active:
        result = E_BUSY
        error_set(error, E_BUSY, "a write transaction is still open")
    else:
        env.closing = True
        fence()                    # pairs with env_begin_read
        if readers(env) != 0:
            env.closing = False
            result = E_BUSY
            error_set(error, E_BUSY, "%u read transactions are still open", readers(env))
    if result == OK:
        condition_broadcast(&env.changed)
        journal_thread_call(env)
        while env.queue_count != 0 or env.journal_busy or env.checkpoint_running or env.visitors != 0:
            condition_wait(&env.changed, &env.mutex)
    mutex_unlock(&env.mutex)
    return result


cdef uint32_t readers(Env* env) noexcept nogil:
    """Count the read transactions, without the checkpoint's own registration. The mutex is held."""
    return scratch_readers(&env.scratch) - (env.checkpoint_reader != NULL)


# Reading.

cdef inline void clear_fast(ErrorDetail* error) noexcept nogil:
    """Clear only the fields that callers inspect, because the whole struct spans several cache lines."""
    error.code = OK
    error.errno_ = 0
    error.offset = 0
    error.text[0] = 0


cdef int env_begin_read(Env* env, Txn* txn) noexcept nogil:
    cdef ReaderSlot* reader = scratch_register(&env.scratch)
    clear_fast(&txn.error)
    txn.env = NULL
    if reader == NULL:
        error_set(&txn.error, E_BUSY, "too many read transactions are open")
        return E_BUSY
    if env.closing:
        scratch_unregister(reader)
        error_set(&txn.error, E_CLOSED, "the environment is closing")
        return E_CLOSED
    if env_confirm(env, &txn.error) != OK:
        scratch_unregister(reader)
        return txn.error.code
    pager_transaction_begins(&env.pager, &reader.window_time)
    # The order matters: a map taken after the transaction number is long enough for it.
    txn.id = atomic_load64(&env.published_txn)
    txn.map_pages = atomic_load64(&env.pager.file_pages)
    txn.map_base = (<PagerMap*>atomic_load_pointer(<void**>&env.pager.map)).base
    txn.env = env
    txn.slots = env.scratch.slots
    txn.writable = False
    txn.stamp = 0
    txn.state = reader
    atomic_store64(&reader.txn_id, txn.id)
    return OK


cdef void env_end_read(Txn* txn) noexcept nogil:
    if txn.env != NULL:
        pager_transaction_ends(&(<Env*>txn.env).pager, &(<ReaderSlot*>txn.state).window_time)
        txn.env = NULL
        txn.map_pages = 0          # whoever still looks for a page gets an error
        scratch_unregister(<ReaderSlot*>txn.state)


# Looking at it.

cdef void env_statistics(Env* env, EnvStatistics* out) noexcept nogil:
    out.published_txn = atomic_load64(&env.published_txn)
    out.checkpoint_txn = atomic_load64(&env.checkpoint_txn)
    out.oldest_reader_txn = scratch_oldest_txn(&env.scratch, out.published_txn)
    out.commits = atomic_load64(&env.commits)
    out.syncs = atomic_load64(&env.journal.syncs)
    out.journal_bytes = atomic_load64(&env.journal.bytes_written)
    out.journal_plain_bytes = atomic_load64(&env.journal_plain_bytes)
    out.pages_whole = atomic_load64(&env.pages_whole)
    out.pages_diff = atomic_load64(&env.pages_diff)
    out.checkpoints = atomic_load64(&env.checkpoints)
    out.checkpoint_pages = atomic_load64(&env.checkpoint_pages)
    out.scratch_bytes = atomic_load64(&env.scratch.used_bytes)
    out.scratch_reserved_bytes = atomic_load64(&env.scratch.reserved_bytes)
    mutex_lock(&env.mutex)
    out.readers = readers(env)
    mutex_unlock(&env.mutex)
    out.file_pages = atomic_load64(&env.published_file_pages)
    out.free_pages = atomic_load64(&env.published_free_pages)
    out.writer_waits = atomic_load64(&env.writer_waits)
    out.spilled_bytes = atomic_load64(&env.scratch.spill.used_bytes)


cdef const uint8_t* env_id(Env* env) noexcept nogil:
    return env.pager.env_id


cdef uint64_t env_last_txn(Env* env) noexcept nogil:
    return atomic_load64(&env.published_txn)


cdef uint64_t env_user_txn(Env* env) noexcept nogil:
    return atomic_load64(&env.published_user_txn)


cdef const uint8_t* env_key(Env* env) noexcept nogil:
    return NULL if env.pager.cipher == NULL else &env.pager.cipher.given[0]
