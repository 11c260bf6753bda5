"""Point reads and cursors over a snapshot.

A point read looks in the active memory table, the frozen one, and then the runs from newest to oldest. It stops at
the first entry or deleted range for its key. A cursor merges the same sources; see merge.pyx.

An entry that is found is then *judged*: it counts as absent if it is a deletion, or has expired by the caller's
`now` or by its store's clock. With LSM_NO_WAIT, a call returns E_BUSY instead of waiting for the disk, and may be
repeated.
"""

from libc.stdint cimport UINT32_MAX, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc

from pynori_core.base cimport (
    E_BUSY, E_NOT_FOUND, OK, ErrorDetail, Output, atomic_add64, load32_be, load64, output_append,
)

cdef enum:
    NEAR_KEY_BYTES = 512           # a key up to this size is put together on the stack
    SKIPS_WITHOUT_WAITING = 4096   # deleted and expired entries that one call passes on an event loop

cdef struct Found:
    Entry entry
    Block* block                   # holds the entry, and is the finder's to release; NULL: a memory table does
    RunFile* file

cdef struct Clock:                 # of the store that was asked for last
    uint32_t store
    uint64_t time

cdef struct LsmCursor:             # its two bounds follow
    LsmSnapshot snapshot
    Merge merge
    uint64_t now
    Clock clock
    Source* held                   # has an entry that could not be judged yet
    uint32_t chunks                # that an export has made
    bint exported


cdef int runs_get(Lsm* lsm, Run** runs, size_t count, Key key, uint64_t hash, int flags, Found* found,
                  ErrorDetail* error) noexcept nogil:
    """The newest entry of the key; E_NOT_FOUND also if a range has deleted it."""
    cdef const Run* run
    cdef size_t i, index
    cdef int result
    for i in range(count):
        run = runs[i]
        if key_compare(key, run.floor) < 0:
            continue
        index = run_search(run, key)
        if index < run.count and key_compare(run.files[index].first, key) <= 0:
            found.file = run.files[index]
            result = file_get(lsm, found.file, key, hash, flags, &found.block, &found.entry, error)
            if result != E_NOT_FOUND:
                return result
        if run.ranges.root != NULL and cover_find(run.ranges.root, key).position:
            break
    return E_NOT_FOUND


cdef int snapshot_get(const LsmSnapshot* snapshot, Key key, int flags, Found* found, ErrorDetail* error) noexcept nogil:
    cdef View* view = snapshot.view
    cdef uint64_t hash = key_hash(key)
    cdef Memtable* table = view.active
    cdef const Boundary* ranges = snapshot.ranges
    cdef const Record* record
    found.block = NULL
    while True:
        record = memtable_get(table, key, hash, snapshot.position)
        if ranges != NULL and cover_find(ranges, key).position > (0 if record == NULL else record.position):
            return E_NOT_FOUND
        if record != NULL:
            entry_read(record_entry(record), &found.entry)
            return OK
        if view.frozen == NULL or table == view.frozen:
            return runs_get(snapshot.lsm, view.runs, view.count, key, hash, flags, found, error)
        table, ranges = view.frozen, view.frozen.ranges


cdef int clock_read(Clock* clock, const LsmSnapshot* snapshot, uint32_t store, int flags,
                    ErrorDetail* error) noexcept nogil:
    cdef uint8_t key[STORE_SIZE]
    cdef Found found
    cdef int result
    if clock.store == store:
        return OK
    result = snapshot_get(snapshot, key_write(key, store, NULL, 0), flags, &found, error)
    if result != OK and result != E_NOT_FOUND:
        return result
    clock.store = store
    clock.time = load64(found.entry.value.data) if result == OK and found.entry.value.size == 8 else 0
    block_release(found.block)
    return OK


cdef inline int entry_judge(const Entry* entry, Clock* clock, const LsmSnapshot* snapshot, uint64_t now, int flags,
                            ErrorDetail* error) noexcept nogil:
    """OK if it has a value that has not expired, else E_NOT_FOUND."""
    if entry.kind == ENTRY_PUT:
        return OK
    if entry.kind != ENTRY_EXPIRING or entry.expires <= now:
        return E_NOT_FOUND
    return clock_read(clock, snapshot, load32_be(entry.key.data), flags, error) \
        or (E_NOT_FOUND if entry.expires <= clock.time else OK)


cdef int lsm_get(Lsm* lsm, LsmSnapshot* snapshot, uint32_t store, const void* key, size_t key_size, uint64_t now,
                 int flags, Output* value, uint64_t* expires, ErrorDetail* error) noexcept nogil:
    cdef uint8_t near[NEAR_KEY_BYTES]
    cdef uint8_t* whole_key = near
    cdef Clock clock = Clock(UINT32_MAX, 0)
    cdef LsmSnapshot own
    cdef Found found
    cdef int result = argument_failure(store, key_size, 1)
    if result != OK:
        return refuse_argument(result, error)
    if STORE_SIZE + key_size > sizeof(near):
        whole_key = <uint8_t*>malloc(STORE_SIZE + key_size)
        if whole_key == NULL:
            return no_memory(error)
    snapshot_take(lsm, snapshot, &own)
    result = snapshot_get(&own, key_write(whole_key, store, key, key_size), flags, &found, error) \
        or entry_judge(&found.entry, &clock, &own, now, flags, error)
    if result == OK and expires != NULL:
        expires[0] = found.entry.expires
    if result == OK and value != NULL:
        output_append(value, found.entry.value.data, found.entry.value.size)
        result = no_memory(error) if value.failure else OK
    block_release(found.block)
    view_release(lsm, own.view)
    if whole_key != near:
        free(whole_key)
    return result


# Cursors.

cdef int cursor_open(Lsm* lsm, const LsmSnapshot* snapshot, uint32_t first_store, Key start, uint32_t last_store,
                     Key end, uint64_t now, int flags, LsmCursor** made, ErrorDetail* error) noexcept nogil:
    cdef int result = argument_failure(first_store, max(start.size, end.size), 0)
    cdef LsmCursor* cursor
    cdef View* view
    cdef size_t i
    made[0] = NULL
    if result != OK:
        return refuse_argument(result, error)
    cursor = <LsmCursor*>malloc(sizeof(LsmCursor) + 2 * STORE_SIZE + start.size + end.size)
    if cursor == NULL:
        return no_memory(error)
    start = key_write(<uint8_t*>(cursor + 1), first_store, start.data, start.size)
    end = key_write(<uint8_t*>start.data + start.size, last_store + (end.size == 0), end.data, end.size)
    if flags & LSM_REVERSE:
        start, end = end, start
    cursor.now, cursor.clock, cursor.held, cursor.chunks, cursor.exported = now, Clock(UINT32_MAX, 0), NULL, 0, False
    atomic_add64(&lsm.counters.snapshots, 1)
    snapshot_take(lsm, snapshot, &cursor.snapshot)
    view = cursor.snapshot.view
    if not merge_init(&cursor.merge, lsm, view.count + 2, cursor.snapshot.position, -1 if flags & LSM_REVERSE else 1,
                      end):
        lsm_cursor_close(cursor)
        return no_memory(error)
    merge_add(&cursor.merge, view.active, NULL, cursor.snapshot.ranges, start)
    if view.frozen != NULL:
        merge_add(&cursor.merge, view.frozen, NULL, view.frozen.ranges, start)
    for i in range(view.count):
        merge_add(&cursor.merge, NULL, view.runs[i], view.runs[i].ranges.root, start)
    made[0] = cursor
    return OK


cdef int lsm_cursor_open(Lsm* lsm, LsmSnapshot* snapshot, uint32_t store, const void* start, size_t start_size,
                         const void* end, size_t end_size, uint64_t now, int flags, LsmCursor** cursor,
                         ErrorDetail* error) noexcept nogil:
    cdef uint8_t lowest = 0        # the lowest user key, so that the scan omits the store's clock
    return cursor_open(lsm, snapshot, store, Key(<const uint8_t*>start, start_size) if start_size else Key(&lowest, 1),
                       store, Key(<const uint8_t*>end, end_size), now, flags, cursor, error)


cdef void lsm_cursor_close(LsmCursor* cursor) noexcept nogil:
    if cursor != NULL and not cursor.snapshot.lsm.env.forked:
        merge_release(&cursor.merge)
        view_release(cursor.snapshot.lsm, cursor.snapshot.view)
        atomic_add64(&cursor.snapshot.lsm.counters.snapshots, <uint64_t>-1)
        free(cursor)


cdef int cursor_next(LsmCursor* cursor, int flags, const Entry** entry, ErrorDetail* error) noexcept nogil:
    cdef uint64_t skipped = 0
    cdef int result
    if cursor.snapshot.lsm.env.forked:
        return refuse_forked(error)
    while skipped < SKIPS_WITHOUT_WAITING or not flags & LSM_NO_WAIT:
        if cursor.held == NULL:
            result = merge_next(&cursor.merge, flags, &cursor.held, error)
            if result != OK:
                return result
        entry[0] = &cursor.held.entry
        result = entry_judge(entry[0], &cursor.clock, &cursor.snapshot, cursor.now, flags, error)
        if result == OK or result == E_NOT_FOUND:
            cursor.held = NULL
        if result != E_NOT_FOUND:
            return result
        skipped += 1
    return E_BUSY


cdef int lsm_cursor_next(LsmCursor* cursor, int flags, LsmItem* item, ErrorDetail* error) noexcept nogil:
    cdef const Entry* entry = NULL
    cdef int result = cursor_next(cursor, flags, &entry, error)
    if result == OK:
        item[0] = LsmItem(entry.key.data + STORE_SIZE, entry.key.size - STORE_SIZE, entry.value.data, entry.value.size,
                          entry.expires)
    return result


cdef int lsm_next_store(Lsm* lsm, LsmSnapshot* snapshot, uint32_t first, uint32_t* store,
                        ErrorDetail* error) noexcept nogil:
    cdef LsmCursor* cursor = NULL
    cdef const Entry* entry = NULL
    cdef int result
    if first > LSM_STORE_MAX:
        return E_NOT_FOUND
    result = cursor_open(lsm, snapshot, first, NO_KEY, LSM_STORE_MAX, NO_KEY, 0, 0, &cursor, error) \
        or cursor_next(cursor, 0, &entry, error)
    if result == OK:
        store[0] = load32_be(entry.key.data)
    lsm_cursor_close(cursor)
    return result
