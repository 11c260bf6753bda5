"""The functions behind pynori_stores.h: an environment of its own around an Lsm, and errors in the C form."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcpy, memset, strcmp
from posix.stat cimport S_ISREG, stat, struct_stat

from pynori_core.base cimport (
    E_BUSY, E_CLOSED, E_INVALID, E_NOT_FOUND, E_NO_MEMORY, OK, ErrorDetail, Output, error_set, output_init,
)
from pynori_core.lsm cimport (
    Lsm, LsmBatch, LsmCursor, LsmIngest, LsmItem, LsmOptions, LsmSnapshot, LsmStatistics, lsm_batch_clear,
    lsm_batch_delete, lsm_batch_delete_range, lsm_batch_drop, lsm_batch_init, lsm_batch_put, lsm_batch_release,
    lsm_batch_set_clock, lsm_close, lsm_cursor_close, lsm_cursor_next, lsm_cursor_open, lsm_export_next,
    lsm_export_open, lsm_flush, lsm_get, lsm_ingest_add, lsm_ingest_close, lsm_ingest_finish, lsm_ingest_open,
    lsm_open, lsm_snapshot_close, lsm_snapshot_open, lsm_statistics, lsm_sync, lsm_write,
)
from pynori_core.storage cimport Env, EnvOptions, env_close, env_create, env_open

cdef struct OpenStores:
    Env* env
    Lsm* lsm


cdef inline ErrorDetail* cleared(ErrorDetail* detail) noexcept nogil:
    detail.code = detail.errno_ = detail.offset = detail.text[0] = 0
    return detail


cdef inline int outcome(int code, ErrorDetail* detail, pynori_error* error) noexcept nogil:
    if code == OK or (code == E_NOT_FOUND and detail.code == OK):
        return code
    detail.code = code
    return fail(error, detail)


cdef inline int stores_refuse(const OpenStores* stores, ErrorDetail* detail) noexcept nogil:
    """Clears the detail first."""
    cleared(detail)
    if stores == NULL:
        error_set(detail, E_INVALID, b"the handle is NULL")
    elif stores.env.forked:
        error_set(detail, E_CLOSED, b"the stores were opened before a fork, by the parent of this process")
    return detail.code


cdef bint is_data_directory(const char* path, const char* ancestor) noexcept nogil:
    """Return whether an ancestor of a folder has a server's marker. A folder `pynori` is none, even on macOS."""
    cdef char marker[PATH_BYTES_MAX]
    cdef struct_stat status
    snprintf(marker, sizeof(marker), b"%s/%s/PYNORI", path, ancestor)
    return stat(marker, &status) == 0 and S_ISREG(status.st_mode)


cdef bint are_stores_of_server(const char* path) noexcept nogil:
    """Return whether a folder has the Raft logs of a server: its state, its shards or its strong databases."""
    return is_data_directory(path, b"..") or is_data_directory(path, b"../..")


cdef int stores_open_env(const char* path, const pynori_stores_options* given, Env** env,
                         ErrorDetail* error) noexcept nogil:
    cdef EnvOptions options
    cdef char data_file[PATH_BYTES_MAX]
    memset(&options, 0, sizeof(EnvOptions))
    options.in_memory, options.allow_filesystem = strcmp(path, b"mem://") == 0, given.allow_filesystem
    if snprintf(data_file, sizeof(data_file), b"%s/data.pynori", path) >= PATH_BYTES_MAX:
        error_set(error, E_INVALID, b"a path must have at most %d bytes", PATH_BYTES_MAX - 16)
        return E_INVALID
    if options.in_memory or not (given.flags & PYNORI_MUST_EXIST or access(data_file, F_OK) == 0):
        return env_create(path, &options, env, error)
    if are_stores_of_server(path):
        error_set(error, E_INVALID, b"these stores are in a server's data directory, and only that server may change "
                  b"them. Use them through the server, or open a copy.")
        return E_INVALID
    return env_open(path, &options, env, error)


cdef int stores_open(const char* path, const pynori_stores_options* given, OpenStores** opened,
                     pynori_error* error) noexcept nogil:
    cdef pynori_stores_options chosen
    cdef LsmOptions options
    cdef ErrorDetail detail, ignored
    cdef OpenStores* stores
    cdef int code
    if opened == NULL or path == NULL:
        return fail_with(error, E_INVALID, b"the path and the pointer to the handle must not be NULL")
    opened[0] = stores = <OpenStores*>calloc(1, sizeof(OpenStores))
    if stores == NULL:
        return fail_with(error, E_NO_MEMORY, b"no memory for the stores")
    memset(&chosen, 0, sizeof(chosen))
    if given != NULL:
        memcpy(&chosen, given, min(given.size, sizeof(chosen)))
    options = LsmOptions(chosen.memory_bytes, chosen.flush_bytes, chosen.runs_throttle, chosen.runs_stall,
                         chosen.compaction_threads, chosen.compaction_bytes_per_s, chosen.garbage_percent)
    code = stores_open_env(path, &chosen, &stores.env, cleared(&detail)) \
        or lsm_open(stores.env, &options, &stores.lsm, &detail)
    if code != OK:
        if stores.env != NULL:
            env_close(stores.env, cleared(&ignored))
        free(stores)
        opened[0] = NULL
    return outcome(code, &detail, error)


cdef int stores_close(OpenStores* stores, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail, later
    cdef int code = stores_refuse(stores, &detail)
    if code == OK:
        code = lsm_close(stores.lsm, &detail)
        if code != E_BUSY:
            env_close(stores.env, cleared(&later) if code else &detail)
            code = detail.code
            free(stores)
    return outcome(code, &detail, error)


cdef int stores_counters(OpenStores* stores, pynori_stores_counters* counters, pynori_error* error) noexcept nogil:
    cdef pynori_stores_counters filled
    cdef LsmStatistics now
    cdef ErrorDetail detail
    if stores_refuse(stores, &detail) != OK:
        return fail(error, &detail)
    lsm_statistics(stores.lsm, &now)
    filled = pynori_stores_counters(
        min(counters.size, sizeof(filled)),
        now.counters.memtable_bytes + now.counters.index_bytes + now.counters.cache_bytes, now.runs, now.run_bytes,
        now.journal_bytes, now.debt_bytes, now.counters.jobs, now.pressure)
    memcpy(counters, &filled, filled.size)
    return OK


# Writing.

cdef LsmBatch* changes_begin() noexcept nogil:
    cdef LsmBatch* batch = <LsmBatch*>malloc(sizeof(LsmBatch))
    if batch != NULL:
        lsm_batch_init(batch)
    return batch


cdef void changes_end(LsmBatch* batch) noexcept nogil:
    if batch != NULL:
        lsm_batch_release(batch)
    free(batch)


cdef int stores_write(OpenStores* stores, const LsmBatch* batch, int flags, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    return outcome(stores_refuse(stores, &detail) or lsm_write(stores.lsm, batch, flags, NULL, &detail), &detail, error)


cdef int stores_sync(OpenStores* stores, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    return outcome(stores_refuse(stores, &detail) or lsm_sync(stores.lsm, &detail), &detail, error)


cdef int stores_flush(OpenStores* stores, int compact, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    return outcome(stores_refuse(stores, &detail) or lsm_flush(stores.lsm, compact != 0, &detail), &detail, error)


# Reading.

cdef int stores_view_begin(OpenStores* stores, LsmSnapshot** view, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    if stores_refuse(stores, &detail) != OK:
        return fail(error, &detail)
    view[0] = lsm_snapshot_open(stores.lsm)
    return OK if view[0] != NULL else fail_with(error, E_NO_MEMORY, b"no memory for a view")


cdef inline void item_lend(const pynori_item* item, Output* output) noexcept nogil:
    output_init(output, 0)
    output.data, output.capacity = <uint8_t*>item.memory, item.memory_size


cdef inline void item_fill(pynori_item* item, const Output* output) noexcept nogil:
    item.memory, item.memory_size = output.data, output.capacity
    item.key, item.key_size, item.value, item.value_size = NULL, 0, output.data, output.size


cdef void item_release(pynori_item* item) noexcept nogil:
    free(item.memory)
    memset(item, 0, sizeof(pynori_item))


cdef int stores_get(OpenStores* stores, LsmSnapshot* view, uint32_t store, const void* key, size_t key_size,
                    uint64_t now, int flags, pynori_item* item, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    cdef Output value
    cdef int code
    item_lend(item, &value)
    code = stores_refuse(stores, &detail) \
        or lsm_get(stores.lsm, view, store, key, key_size, now, flags, &value, &item.expires, &detail)
    item_fill(item, &value)
    return outcome(code, &detail, error)


cdef int stores_scan_begin(OpenStores* stores, LsmSnapshot* view, uint32_t store, const void* start, size_t start_size,
                           const void* end, size_t end_size, uint64_t now, int flags, LsmCursor** cursor,
                           pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    return outcome(stores_refuse(stores, &detail) or lsm_cursor_open(
        stores.lsm, view, store, start, start_size, end, end_size, now, flags, cursor, &detail), &detail, error)


cdef int stores_scan_next(LsmCursor* cursor, int flags, pynori_item* item, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    cdef LsmItem found
    cdef int code = lsm_cursor_next(cursor, flags, &found, cleared(&detail))
    if code == OK:
        item.key, item.key_size, item.value, item.value_size = found.key, found.key_size, found.value, found.value_size
        item.expires = found.expires
    return outcome(code, &detail, error)


# Export and ingest.

cdef int export_begin(OpenStores* stores, LsmSnapshot* view, uint32_t store, LsmCursor** cursor,
                      pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    return outcome(stores_refuse(stores, &detail) or lsm_export_open(stores.lsm, view, store, cursor, &detail), &detail,
                   error)


cdef int export_next(LsmCursor* cursor, size_t size, pynori_item* item, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    cdef Output chunk
    cdef int code
    item_lend(item, &chunk)
    code = lsm_export_next(cursor, size, &chunk, cleared(&detail))
    item_fill(item, &chunk)
    return outcome(code, &detail, error)


cdef int ingest_begin(OpenStores* stores, uint32_t store, LsmIngest** ingest, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    return outcome(stores_refuse(stores, &detail) or lsm_ingest_open(stores.lsm, store, ingest, &detail), &detail,
                   error)


cdef int ingest_add(LsmIngest* ingest, const void* chunk, size_t size, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    return outcome(lsm_ingest_add(ingest, chunk, size, cleared(&detail)), &detail, error)


cdef int ingest_finish(LsmIngest* ingest, pynori_error* error) noexcept nogil:
    cdef ErrorDetail detail
    return outcome(lsm_ingest_finish(ingest, cleared(&detail)), &detail, error)


# The table. Within one PYNORI_ABI it only grows at its end.

cdef pynori_stores_api stores_table
stores_table.open = <void*>stores_open
stores_table.close = <void*>stores_close
stores_table.counters = <void*>stores_counters
stores_table.changes_begin = <void*>changes_begin
stores_table.put = <void*>lsm_batch_put
stores_table.remove = <void*>lsm_batch_delete
stores_table.remove_range = <void*>lsm_batch_delete_range
stores_table.set_clock = <void*>lsm_batch_set_clock
stores_table.drop = <void*>lsm_batch_drop
stores_table.changes_clear = <void*>lsm_batch_clear
stores_table.changes_end = <void*>changes_end
stores_table.write = <void*>stores_write
stores_table.sync = <void*>stores_sync
stores_table.flush = <void*>stores_flush
stores_table.view_begin = <void*>stores_view_begin
stores_table.view_end = <void*>lsm_snapshot_close
stores_table.get = <void*>stores_get
stores_table.scan_begin = <void*>stores_scan_begin
stores_table.scan_next = <void*>stores_scan_next
stores_table.export_begin = <void*>export_begin
stores_table.export_next = <void*>export_next
stores_table.cursor_end = <void*>lsm_cursor_close
stores_table.item_release = <void*>item_release
stores_table.ingest_begin = <void*>ingest_begin
stores_table.ingest_add = <void*>ingest_add
stores_table.ingest_finish = <void*>ingest_finish
stores_table.ingest_end = <void*>lsm_ingest_close
