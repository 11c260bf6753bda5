"""The manifest: the B+tree `stores`, which lists the runs and the position up to which they hold all writes.

Key 0 holds the list of runs. Files and runs are numbered from one sequence: a file's number is the key of its
FileRecord, and a run's number is the key of its deleted ranges. A change is an ordinary transaction, which is
committed only after its new files, their directory entries and all earlier writes are durable.

Each change has a new `stamp`, and marks the files that it keeps with it. The records of the other files are deleted.
"""

from libc.stdint cimport SIZE_MAX, UINT32_MAX, uint8_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport (
    E_CORRUPT, E_NOT_FOUND, E_POISONED, E_TOO_LARGE, E_UNKNOWN_OUTCOME, E_VERSION, OK, ErrorDetail, Output,
    atomic_load64, atomic_store32, error_set, load64, mutex_lock, mutex_unlock, output_append, output_clear,
    output_init, output_release,
)
from pynori_core.storage cimport (
    TREE_INTEGER, Txn, disk_error, env_abort, env_begin_read, env_begin_write, env_commit, env_confirm, env_end_read,
    env_log_release,
)
from pynori_core.trees cimport (
    PUT_UPSERT, Tree, Value, byteswap64, tree_create, tree_delete, tree_get64, tree_open, tree_put,
)

cdef enum:
    MANIFEST_VERSION = 1

cdef packed struct ManifestHeader:     # followed by the runs, newest first
    uint64_t version
    uint64_t flushed
    uint64_t next_number
    uint64_t runs

cdef packed struct RunRecord:          # followed by its floor, and the u64 number of each file
    uint64_t number
    uint64_t garbage_bytes
    uint64_t files

cdef const char* MANIFEST_NAME = "stores"


# Writing.

cdef int manifest_put(Tree* tree, uint64_t number, Key value) noexcept nogil:
    cdef uint64_t key = byteswap64(number)
    return tree_put(tree, &key, 8, value.data, value.size, PUT_UPSERT)


cdef int manifest_put_output(Tree* tree, uint64_t number, const Output* value) noexcept nogil:
    return no_memory(&tree.txn.error) if value.failure else manifest_put(tree, number, output_key(value))


cdef int manifest_delete(Tree* tree, uint64_t number) noexcept nogil:
    cdef uint64_t key = byteswap64(number)
    cdef int result = tree_delete(tree, &key, 8)
    return OK if result == E_NOT_FOUND else result


cdef size_t view_find(const View* view, uint64_t number) noexcept nogil:
    """The index of a run; the view's count if it is not there."""
    cdef size_t i = 0
    while i < view.count and view.runs[i].number != number:
        i += 1
    return i


cdef int manifest_add_new(Lsm* lsm, Tree* tree, const View* before, const Run* run, Output* buffer) noexcept nogil:
    cdef RunFile* file
    cdef size_t i
    cdef int result = OK
    if run.ranges.count and view_find(before, run.number) == before.count:
        result = manifest_put(tree, run.number, run.ranges.encoded)
    for i in range(run.count):
        file = run.files[i]
        file.stamp = lsm.stamp
        if result == OK and not file.listed:
            output_clear(buffer)
            output_append(buffer, &file.record, sizeof(FileRecord))
            sized_append(buffer, file.first)
            sized_append(buffer, file.last)
            result = manifest_put_output(tree, file.record.number, buffer)
    return result


cdef int manifest_remove_old(Lsm* lsm, Tree* tree, const View* view, const Run* run) noexcept nogil:
    cdef int result = manifest_delete(tree, run.number) if view_find(view, run.number) == view.count else OK
    cdef size_t i
    for i in range(run.count):
        if result == OK and run.files[i].stamp != lsm.stamp:
            result = manifest_delete(tree, run.files[i].record.number)
    return result


cdef void manifest_encode(Lsm* lsm, const View* view, uint64_t flushed, Output* buffer) noexcept nogil:
    cdef ManifestHeader header = ManifestHeader(MANIFEST_VERSION, flushed, atomic_load64(&lsm.next_number), view.count)
    cdef RunRecord record
    cdef const Run* run
    cdef size_t i, j
    output_clear(buffer)
    output_append(buffer, &header, sizeof(header))
    for i in range(view.count):
        run = view.runs[i]
        record = RunRecord(run.number, run.garbage_bytes, run.count)
        output_append(buffer, &record, sizeof(record))
        sized_append(buffer, run.floor)
        for j in range(run.count):
            output_append(buffer, <const uint8_t*>&run.files[j].record, 8)


cdef int manifest_commit(Lsm* lsm, const View* before, const View* view, uint64_t flushed,
                         ErrorDetail* error) noexcept nogil:
    cdef Output buffer
    cdef Tree tree
    cdef Txn txn
    cdef size_t i
    cdef int result = env_begin_write(lsm.env, &txn) or tree_create(&txn, MANIFEST_NAME, 6, TREE_INTEGER, &tree)
    output_init(&buffer, 0)
    lsm.stamp += 1
    for i in range(view.count):
        result = result or manifest_add_new(lsm, &tree, before, view.runs[i], &buffer)
    for i in range(before.count):
        result = result or manifest_remove_old(lsm, &tree, view, before.runs[i])
    manifest_encode(lsm, view, flushed, &buffer)
    result = result or manifest_put_output(&tree, 0, &buffer)
    output_release(&buffer)
    if result == OK:
        return env_commit(&txn, error)
    error[0] = txn.error
    error_set(error, result, "the tree `stores` cannot be written")
    env_abort(&txn)
    return result


cdef void manifest_mark(Lsm* lsm, const View* view) noexcept nogil:
    cdef size_t i, j
    for i in range(view.count):
        for j in range(view.runs[i].count):
            view.runs[i].files[j].listed = view.runs[i].files[j].stamp == lsm.stamp


cdef int manifest_replace(Lsm* lsm, uint64_t first, size_t removed, Run** runs, size_t count, Memtable* flushed,
                          ErrorDetail* error) noexcept nogil:
    """Commit `runs` in place of `removed` runs from number `first` on (or as the newest), and of table `flushed`."""
    cdef View* view = view_new()
    cdef View* before
    cdef View* replaced = NULL
    cdef LsmSnapshot snapshot
    cdef size_t index
    cdef int result = lsm.env.disk.sync_dir(lsm.env.disk)
    if result != 0:
        result = disk_error(error, result, b"sync", b"the directory of the environment", 0)
    result = result or (no_memory(error) if view == NULL else lsm_sync(lsm, error))
    mutex_lock(&lsm.manifest_mutex)
    snapshot_take(lsm, NULL, &snapshot)
    before = snapshot.view
    if result == OK and before.count - removed + count > RUNS_MAX:
        error_set(error, E_TOO_LARGE, "the stores have more than %d runs", <int>RUNS_MAX)
        result = E_TOO_LARGE
    if result == OK:
        index = view_find(before, first) if removed else 0
        view_extend(view, before.runs, index)
        view_extend(view, runs, count)
        view_extend(view, before.runs + index + removed, before.count - index - removed)
        result = manifest_commit(lsm, before, view, lsm.flushed if flushed == NULL else flushed.position, error)
    if result == E_UNKNOWN_OUTCOME or result == E_POISONED:
        atomic_store32(&lsm.keeps_files, True)
    if result == OK:
        manifest_mark(lsm, before)
        manifest_mark(lsm, view)
        if flushed != NULL:
            env_log_release(lsm.env, flushed.position)
        mutex_lock(&lsm.mutex)
        if flushed != NULL:
            lsm.flushed = flushed.position
        replaced = view_publish(lsm, view, lsm.present.view.active,
                                lsm.present.view.frozen if flushed == NULL else NULL)
        mutex_unlock(&lsm.mutex)
    mutex_unlock(&lsm.manifest_mutex)
    view_release(lsm, replaced if result == OK else view)
    view_release(lsm, before)
    return result


# Reading.

cdef int manifest_damaged(Tree* tree, uint64_t number) noexcept nogil:
    error_set(&tree.txn.error, E_CORRUPT, "the tree `stores` is damaged: entry %llu is missing or malformed",
              <unsigned long long>number)
    return tree.txn.error.code


cdef bint record_take(Key* rest, void* record, size_t size) noexcept nogil:
    if rest.size < size:
        return False
    memcpy(record, rest.data, size)
    rest[0] = Key(rest.data + size, rest.size - size)
    return True


cdef Key manifest_get(Tree* tree, uint64_t number) noexcept nogil:
    """Return the value under a number, or an empty one if it is missing or cannot be read."""
    cdef Value value
    return Key(value.data, value.size) if tree_get64(tree, number, &value) == OK else NO_KEY


cdef int manifest_read_file(Lsm* lsm, Tree* tree, uint64_t number, Run* run) noexcept nogil:
    cdef Key rest = manifest_get(tree, number)
    cdef Key first = NO_KEY
    cdef Key last = NO_KEY
    cdef FileRecord record
    cdef RunFile* file
    if not (record_take(&rest, &record, sizeof(record)) and sized_take(&rest, &first) and sized_take(&rest, &last)) \
            or not 0 < record.blocks <= record.index_offset < record.size_bytes <= UINT32_MAX \
            or record.number != number or record.filter_lines == 0 or record.plain_bytes == 0 \
            or key_compare(first, last) > 0 \
            or (run.count and key_compare(run.files[run.count - 1].last, first) >= 0):
        return manifest_damaged(tree, number)
    file = file_new(&record, first, last)
    if file == NULL:
        return no_memory(&tree.txn.error)
    file.listed = True
    run_extend(run, &file, 1)
    file_release(lsm, file)
    return OK


cdef int manifest_read_run(Lsm* lsm, Tree* tree, Key* rest, View* view) noexcept nogil:
    cdef RunRecord record
    cdef Key floor = NO_KEY
    cdef Key encoded
    cdef Ranges* ranges
    cdef Run* run
    cdef uint64_t number = 0
    cdef int result = OK
    if not (record_take(rest, &record, sizeof(record)) and sized_take(rest, &floor)) or record.files > rest.size // 8:
        return manifest_damaged(tree, 0)
    encoded = manifest_get(tree, record.number)
    if tree.txn.error.code != OK or ranges_count(encoded) == SIZE_MAX:
        return manifest_damaged(tree, record.number)
    ranges = ranges_make(encoded)
    run = NULL if ranges == NULL else run_new(record.number, floor, ranges, record.files)
    ranges_release(ranges)
    if run == NULL:
        return no_memory(&tree.txn.error)
    run.garbage_bytes = record.garbage_bytes
    while result == OK and run.count < record.files:
        record_take(rest, &number, 8)
        result = manifest_read_file(lsm, tree, number, run)
    view_extend(view, &run, 1)
    run_release(lsm, run)
    return result


cdef int manifest_read_runs(Lsm* lsm, Tree* tree, View* view) noexcept nogil:
    cdef Key rest = manifest_get(tree, 0)
    cdef ManifestHeader header
    cdef int result = OK
    if rest.size >= 8 and load64(rest.data) != MANIFEST_VERSION:
        error_set(&tree.txn.error, E_VERSION, "the stores have format version %llu; this build supports %d",
                  <unsigned long long>load64(rest.data), <int>MANIFEST_VERSION)
        return E_VERSION
    if not record_take(&rest, &header, sizeof(header)) or header.runs > RUNS_MAX:
        return manifest_damaged(tree, 0)
    lsm.flushed = lsm.present.position = header.flushed
    lsm.next_number = header.next_number
    while result == OK and view.count < header.runs:
        result = manifest_read_run(lsm, tree, &rest, view)
    return result or (manifest_damaged(tree, 0) if rest.size else OK)


cdef int manifest_read(Lsm* lsm, View* view, ErrorDetail* error) noexcept nogil:
    cdef Tree tree
    cdef Txn txn
    cdef int result = env_begin_read(lsm.env, &txn) or tree_open(&txn, MANIFEST_NAME, 6, &tree) \
        or manifest_read_runs(lsm, &tree, view)
    if result != OK:
        error[0] = txn.error
        error_set(error, E_CORRUPT, "the tree `stores` is missing")
    result = env_confirm(lsm.env, error) or result
    env_end_read(&txn)
    return OK if result == OK else error.code
