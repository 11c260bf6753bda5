"""Opening and closing the stores of an environment.

Opening fills in and checks the options, reads the manifest (or creates it the first time), and replays the log into
a new memory table. Unless the environment is read-only, it then removes the run files that the manifest does not
list, and starts the threads. Closing syncs the log and stops the threads; it does not flush.
"""

from libc.stdint cimport UINT64_MAX, uint64_t
from libc.stdlib cimport bsearch, calloc, free, qsort

from pynori_core.base cimport (
    E_BUSY, E_INVALID, E_IO, E_NOT_FOUND, OK, ErrorDetail, Output, atomic_load64, atomic_store32,
    atomic_store_pointer, codec_check, compare_swap_pointer, condition_broadcast, condition_destroy, condition_init,
    error_set, mutex_destroy, mutex_init, mutex_lock, mutex_unlock, output_append, output_init, output_release,
    thread_join, thread_start,
)
from pynori_core.storage cimport (
    FEATURE_STORES, Env, Txn, budget_share, disk_error, env_begin_read, env_end_read, env_log_enable, env_log_release,
    env_log_replay,
)
from pynori_core.trees cimport Tree, tree_open

cdef enum:
    MEMORY_BYTES_DEFAULT = 268435456
    MEMORY_BYTES_MIN = 1048576
    FLUSH_BYTES_DEFAULT = 67108864
    FLUSH_BYTES_MIN = 4096
    FLUSH_BYTES_MAX = 1073741824
    RUNS_THROTTLE_DEFAULT = 16
    RUNS_STALL_MAX = 200
    COMPACTION_THREADS_DEFAULT = 2
    GARBAGE_PERCENT_DEFAULT = 30


cdef int option_check(const char* name, uint64_t given, uint64_t low, uint64_t high, ErrorDetail* error) noexcept nogil:
    if low <= given <= high:
        return OK
    error_set(error, E_INVALID, "%s must be between %llu and %llu, got %llu", name, <unsigned long long>low,
              <unsigned long long>high, <unsigned long long>given)
    return E_INVALID


cdef int options_complete(LsmOptions* options, ErrorDetail* error) noexcept nogil:
    """Replace each option that is 0 by a default that suits the given ones, and check the limits of all."""
    options.memory_bytes = options.memory_bytes or max(
        min(<uint64_t>MEMORY_BYTES_DEFAULT, budget_share(0)), 4 * min(options.flush_bytes, <uint64_t>FLUSH_BYTES_MAX),
        <uint64_t>MEMORY_BYTES_MIN)
    options.flush_bytes = options.flush_bytes or min(options.memory_bytes // 4, <uint64_t>FLUSH_BYTES_DEFAULT)
    options.runs_throttle = options.runs_throttle or (
        max(options.runs_stall * 2 // 3, 2) if options.runs_stall else RUNS_THROTTLE_DEFAULT)
    options.runs_stall = options.runs_stall or min(options.runs_throttle * 3 // 2, <uint64_t>RUNS_STALL_MAX)
    options.compaction_threads = options.compaction_threads or COMPACTION_THREADS_DEFAULT
    options.garbage_percent = options.garbage_percent or GARBAGE_PERCENT_DEFAULT
    return option_check(b"memory_bytes", options.memory_bytes, MEMORY_BYTES_MIN, <uint64_t>1 << 46, error) \
        or option_check(b"flush_bytes", options.flush_bytes, FLUSH_BYTES_MIN,
                        min(options.memory_bytes // 2, <uint64_t>FLUSH_BYTES_MAX), error) \
        or option_check(b"runs_stall", options.runs_stall, 3, RUNS_STALL_MAX, error) \
        or option_check(b"runs_throttle", options.runs_throttle, 2, options.runs_stall - 1, error) \
        or option_check(b"compaction_threads", options.compaction_threads, 1, COMPACTION_THREADS_MAX, error) \
        or option_check(b"garbage_percent", options.garbage_percent, 5, 1000, error)


# Files that a crash has left.

cdef void leftovers_note(void* context, const char* name) noexcept nogil:
    cdef uint64_t number = file_number(name)
    if number:
        output_append(<Output*>context, &number, 8)


cdef int numbers_compare(const void* a, const void* b) noexcept nogil:
    return ((<const uint64_t*>a)[0] > (<const uint64_t*>b)[0]) - ((<const uint64_t*>a)[0] < (<const uint64_t*>b)[0])


cdef int leftovers_remove(Lsm* lsm, ErrorDetail* error) noexcept nogil:
    cdef const View* view = lsm.present.view
    cdef Output found, listed
    cdef uint64_t number = UINT64_MAX
    cdef size_t i, j
    cdef int result
    output_init(&found, 0)
    output_init(&listed, 0)
    output_append(&listed, &number, 8)     # never empty
    for i in range(view.count):
        for j in range(view.runs[i].count):
            number = view.runs[i].files[j].record.number
            output_append(&listed, &number, 8)
    result = lsm.env.disk.list(lsm.env.disk, leftovers_note, &found)
    if result != 0:
        result = disk_error(error, result, b"list", b"the directory of the environment", 0)
    elif found.failure or listed.failure:
        result = no_memory(error)
    else:
        qsort(listed.data, listed.size // 8, 8, numbers_compare)
        for i in range(found.size // 8):
            if bsearch(found.data + 8 * i, listed.data, listed.size // 8, 8, numbers_compare) == NULL:
                file_remove(lsm, (<uint64_t*>found.data)[i])
    output_release(&found)
    output_release(&listed)
    return result


# Opening and closing.

cdef int refuse_database(Lsm* lsm, ErrorDetail* error) noexcept nogil:
    """Refuse an environment that holds a database of documents, whose backups and compactions would omit stores."""
    cdef Tree tree
    cdef Txn txn
    cdef bint found = env_begin_read(lsm.env, &txn) == OK and tree_open(&txn, b"database", 8, &tree) == OK
    env_end_read(&txn)
    if found:
        error_set(error, E_INVALID, "the folder holds a database of documents. Give the stores a folder of their own.")
    return E_INVALID if found else OK


cdef int lsm_recover(Lsm* lsm, ErrorDetail* error) noexcept nogil:
    cdef View* view = lsm.present.view
    cdef int result
    if lsm.env.header.features_incompatible & FEATURE_STORES:
        result = manifest_read(lsm, view, error)
    elif lsm.env.read_only:
        error_set(error, E_NOT_FOUND, "the environment has no log-structured stores")
        result = E_NOT_FOUND
    else:
        result = refuse_database(lsm, error) or manifest_commit(lsm, view, view, 0, error) \
            or env_log_enable(lsm.env, error)
    if result == OK and not memtable_rotate(lsm):
        result = no_memory(error)
    result = result or env_log_replay(lsm.env, piece_replay, lsm, error)
    lsm.durable = lsm.present.position
    if result != OK or lsm.env.read_only:
        return result
    env_log_release(lsm.env, lsm.flushed)
    return leftovers_remove(lsm, error)


cdef int lsm_start_threads(Lsm* lsm, ErrorDetail* error) noexcept nogil:
    cdef int result = 0
    cdef int i
    lsm.estimate_is_stale = True
    for i in range(2 + lsm.options.compaction_threads):
        result = thread_start(&lsm.threads[i], sync_main if i == 0 else flush_main if i == 1 else compaction_main, lsm)
        if result != 0:
            return disk_error(error, result, b"start", b"a thread of the stores", 0)
        lsm.thread_count += 1
    return OK


cdef void lsm_release(Lsm* lsm) noexcept nogil:
    cdef int i
    mutex_lock(&lsm.mutex)
    atomic_store32(&lsm.closing, True)
    condition_broadcast(&lsm.changed)
    condition_broadcast(&lsm.sync_work)
    mutex_unlock(&lsm.mutex)
    for i in range(lsm.thread_count):
        thread_join(&lsm.threads[i])
    view_release(lsm, lsm.present.view)
    trash_empty(lsm)
    output_release(&lsm.pending)
    output_release(&lsm.piece)
    condition_destroy(&lsm.changed)
    condition_destroy(&lsm.sync_work)
    mutex_destroy(&lsm.mutex)
    mutex_destroy(&lsm.write_mutex)
    mutex_destroy(&lsm.sync_mutex)
    mutex_destroy(&lsm.manifest_mutex)
    mutex_destroy(&lsm.cache_mutex)
    atomic_store_pointer(&lsm.env.stores, NULL)
    free(lsm)


cdef int lsm_open(Env* env, const LsmOptions* options, Lsm** lsm, ErrorDetail* error) noexcept nogil:
    cdef LsmOptions complete = options[0]
    cdef int result = options_complete(&complete, error) or codec_check(error)
    cdef Lsm* made = NULL if result != OK else <Lsm*>calloc(1, sizeof(Lsm))
    lsm[0] = NULL
    if made == NULL:
        return result or no_memory(error)
    if not compare_swap_pointer(&env.stores, NULL, made):
        free(made)
        error_set(error, E_BUSY, "the stores of this environment are open already")
        return E_BUSY
    made.env, made.options, made.keeps_files = env, complete, env.read_only
    mutex_init(&made.mutex)
    mutex_init(&made.write_mutex)
    mutex_init(&made.sync_mutex)
    mutex_init(&made.manifest_mutex)
    mutex_init(&made.cache_mutex)
    condition_init(&made.changed)
    condition_init(&made.sync_work)
    output_init(&made.pending, 0)
    output_init(&made.piece, 0)
    made.present = LsmSnapshot(made, view_new(), 0, NULL)
    result = no_memory(error) if made.present.view == NULL else lsm_recover(made, error)
    if result == OK and not env.read_only:
        result = lsm_start_threads(made, error)
    if result != OK:
        lsm_release(made)
        return result
    lsm[0] = made
    return OK


cdef int lsm_close(Lsm* lsm, ErrorDetail* error) noexcept nogil:
    cdef uint64_t snapshots = atomic_load64(&lsm.counters.snapshots)
    cdef int result
    if lsm.env.forked:
        return refuse_forked(error)
    if snapshots:
        error_set(error, E_BUSY, "%llu snapshots, scans or ingests are still open", <unsigned long long>snapshots)
        return E_BUSY
    result = lsm_sync(lsm, error)
    lsm_release(lsm)
    if result == E_BUSY:
        error.code = result = E_IO     # E_BUSY would say that they are still open
    return result
