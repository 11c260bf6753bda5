"""Reduces the groups whose rows have changed, and drops those that have become empty.

A *reduction* begins with the list of dirty chunks, where a *chunk* is 256 consecutively numbered rows of one group.
A *job* reduces some rows to one. There are three levels, and all jobs of a level run before those of the next:

- Level 1 reduces a dirty chunk to a partial result. A group that has never outgrown one chunk skips this.
- Level 2 reduces 256 partial results of level 1 to one. A group that has never outgrown 65,536 rows skips this.
- Level 3 reduces the group's highest level to its final result.

If a job fails, the group's result is the error message, and the group is marked as *broken*. Its partial results are
then out of date, so its next reduction recomputes all of them.
"""

from libc.stdint cimport SIZE_MAX
from libc.stdlib cimport free, malloc
from libc.string cimport memcmp, memcpy

from pynori_core.base cimport (
    E_EXPRESSION, E_INVALID, E_NOT_FOUND, OK, arena_init, arena_release, arena_take, load64_be, store64_be,
)
from pynori_core.index cimport sort_bytes
from pynori_core.trees cimport (
    PUT_UPSERT, Cursor, cursor_init, cursor_next, cursor_seek, cursor_value, finger_delete, finger_get, tree_delete,
    tree_put,
)

cdef enum:
    LEVEL_WHOLE = 3
    PARTIAL_KEY_SIZE = 25              # group, level, chunk

cdef struct Job:                       # rows that become one row
    int level
    size_t group                       # index in the reduction
    uint64_t chunk
    size_t step                        # how many of the group's chunks were looked at


cdef class RowReduce:
    """A reduce without the interpreter."""

    cdef int reduce_rows(self, Reduction* reduction, bint whole, Value* out) noexcept nogil:
        return E_INVALID

    cdef bint result_read(self, const ChangedGroup* group, ResultField* fields, size_t count,
                          Output* json) noexcept nogil:
        return False


cdef int reduction_begin(Reduction* reduction) noexcept nogil:
    """Take the dirty chunks from the state and list their groups. All fields but `state` must be zero."""
    cdef ReduceState* state = reduction.state
    cdef size_t count = state.dirty_count
    cdef SortItem* chunks = <SortItem*>malloc(count * sizeof(SortItem) + 1)
    cdef size_t start = 0
    cdef size_t index
    cdef int code = OK
    if chunks == NULL:
        return reduce_no_memory(state)
    arena_init(&reduction.arena, SIZE_MAX >> 1)
    reduction.chunks = chunks
    reduction.dirty = state.dirty
    state.dirty = NULL
    state.dirty_count = state.dirty_capacity = 0
    for index in range(count):
        chunks[index] = SortItem(0, <const uint8_t*>&reduction.dirty[index], sizeof(DirtyChunk), 0)
    if sort_bytes(chunks, count, 0) != OK:
        return reduce_no_memory(state)
    for index in range(1, count + 1):
        if code == OK and (index == count or memcmp(chunks[index].data, chunks[start].data, GROUP_SIZE) != 0):
            code = changed_add(reduction, chunks + start, index - start)
            start = index
    return code


cdef void reduction_release(Reduction* reduction) noexcept nogil:
    arena_release(&reduction.arena)
    free(reduction.dirty)
    free(reduction.chunks)
    free(reduction.groups)
    free(reduction.by_key)
    free(reduction.rows)


cdef int changed_add(Reduction* reduction, const SortItem* chunks, size_t count) noexcept nogil:
    cdef ChangedGroup group
    cdef Value key
    cdef int code = group_read(reduction.state, chunks.data, &group.record, &key)
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    memcpy(group.id, chunks.data, GROUP_SIZE)
    group.chunks = chunks
    group.chunk_count = count
    group.key = bytes_keep(reduction, &key)
    group.key_size = key.size
    group.result = NULL
    group.result_size = 0
    group.failed = False
    if group.key == NULL or (reduction.count == reduction.capacity and not grow(
            <void**>&reduction.groups, &reduction.capacity, sizeof(ChangedGroup))):
        return reduce_no_memory(reduction.state)
    reduction.groups[reduction.count] = group
    reduction.count += 1
    return OK


cdef const uint8_t* bytes_keep(Reduction* reduction, const Value* value) noexcept nogil:
    cdef void* copy = arena_take(&reduction.arena, value.size, 8)
    return <const uint8_t*>memcpy(copy, value.data, value.size) if copy != NULL else NULL


# ---- jobs

cdef int reduction_run(Reduction* reduction, RowReduce function) noexcept nogil:
    cdef Value row
    cdef Job job
    cdef int level
    cdef int code = OK
    for level in range(1, LEVEL_WHOLE + 1):
        job = Job(level, 0, 0, 0)
        while code == OK and job_next(reduction, &job):
            code = job_rows(reduction, &job)
            if code == OK and reduction.row_count:
                code = function.reduce_rows(reduction, level == LEVEL_WHOLE, &row)
            if code == OK or code == E_EXPRESSION:
                code = job_end(reduction, &job, &row if reduction.row_count else NULL, code != OK)
    return code


cdef inline int levels_of(const ChangedGroup* group) noexcept nogil:
    """How many levels of partial results the group has."""
    return <int>(group.record.next_row > CHUNK) + <int>(group.record.next_row > CHUNK_OF_CHUNKS)


cdef bint job_next(const Reduction* reduction, Job* job) noexcept nogil:
    """Go to the next job of the level. A group that has failed takes no further part."""
    cdef const ChangedGroup* group
    cdef uint64_t chunk, count
    while job.group < reduction.count:
        group = &reduction.groups[job.group]
        count = ((group.record.next_row - 1) >> CHUNK_SHIFT) + 1 if group.record.broken else group.chunk_count
        if group.failed or group.record.rows == 0 or levels_of(group) < job.level < LEVEL_WHOLE:
            count = 0
        elif job.level == LEVEL_WHOLE:
            count = 1
        while job.step < count:
            chunk = job.step if group.record.broken else load64_be(group.chunks[job.step].data + GROUP_SIZE)
            chunk >>= CHUNK_SHIFT * (job.level - 1)
            job.step += 1
            if job.step == 1 or chunk != job.chunk:
                job.chunk = chunk
                return True
        job.group += 1
        job.step = 0
    return False


cdef int job_rows(Reduction* reduction, const Job* job) noexcept nogil:
    cdef const ChangedGroup* group = &reduction.groups[job.group]
    cdef Value count = Value(<const uint8_t*>&group.record, sizeof(group.record.rows), 0)  # a row of no sums
    if reduction.state.only_counts:
        reduction.row_count = 0
        return row_add(reduction, &count)
    if job.level == LEVEL_WHOLE:
        return rows_collect(reduction, group.id, levels_of(group), 0, group.record.next_row)
    return rows_collect(reduction, group.id, job.level - 1, job.chunk * CHUNK, (job.chunk + 1) * CHUNK)


cdef int rows_collect(Reduction* reduction, const uint8_t* group, int level, uint64_t low,
                      uint64_t high) noexcept nogil:
    """The rows of a group (level 0) or its partial results, from number `low` to below `high`, into reduction.rows."""
    cdef ReduceState* state = reduction.state
    cdef uint8_t key[PARTIAL_KEY_SIZE]
    cdef size_t size = level_key(key, group, level, low)
    cdef Cursor cursor
    cdef Value value
    cdef int code
    reduction.row_count = 0
    if level == 0 and high == 1:
        code = finger_get(&state.rows, key, size, &value) or row_add(reduction, &value)
        return OK if code == E_NOT_FOUND else code
    cursor_init(&cursor, &state.trees.partials if level else &state.trees.rows)
    code = cursor_seek(&cursor, key, size)
    while (code == OK and cursor.key_size == size and memcmp(cursor.key, key, size - 8) == 0
           and load64_be(cursor.key + size - 8) < high):
        code = cursor_value(&cursor, &value) or row_add(reduction, &value) or cursor_next(&cursor)
    return OK if code == E_NOT_FOUND else code


cdef inline int row_add(Reduction* reduction, const Value* row) noexcept nogil:
    if reduction.row_count == reduction.row_capacity:
        if not grow(<void**>&reduction.rows, &reduction.row_capacity, sizeof(Value)):
            return reduce_no_memory(reduction.state)
    reduction.rows[reduction.row_count] = row[0]
    reduction.row_count += 1
    return OK


cdef inline size_t level_key(uint8_t* key, const uint8_t* group, int level, uint64_t number) noexcept nogil:
    """The key of a row (level 0) or of a partial result; its size."""
    cdef size_t size = PARTIAL_KEY_SIZE if level else ROW_KEY_SIZE
    memcpy(key, group, GROUP_SIZE)
    key[GROUP_SIZE] = <uint8_t>level
    store64_be(key + size - 8, number)
    return size


cdef int job_end(Reduction* reduction, const Job* job, const Value* row, bint failed) noexcept nogil:
    """Store a job's result. `row` is NULL if the job had no rows, and is an error message if it `failed`."""
    cdef ChangedGroup* group = &reduction.groups[job.group]
    cdef uint8_t key[PARTIAL_KEY_SIZE]
    cdef int code
    if group.failed or (row == NULL and job.level == LEVEL_WHOLE):
        return OK
    if failed or job.level == LEVEL_WHOLE:
        group.failed = failed
        group.result = bytes_keep(reduction, row)
        group.result_size = row.size
        return OK if group.result != NULL else reduce_no_memory(reduction.state)
    level_key(key, group.id, job.level, job.chunk)
    if row != NULL:
        return tree_put(&reduction.state.trees.partials, key, sizeof(key), row.data, row.size, PUT_UPSERT)
    code = tree_delete(&reduction.state.trees.partials, key, sizeof(key))
    return OK if code == E_NOT_FOUND else code


# ---- the end

cdef int reduction_end(Reduction* reduction) noexcept nogil:
    """Drop the groups without rows, note which are broken, and sort all by key. Each tree is walked in its order."""
    cdef ChangedGroup* group
    cdef size_t index
    cdef int code = OK
    reduction.by_key = <SortItem*>malloc(reduction.count * sizeof(SortItem) + 1)
    if reduction.by_key == NULL:
        return reduce_no_memory(reduction.state)
    for index in range(reduction.count):
        group = &reduction.groups[index]
        reduction.by_key[index] = SortItem(0, group.key, <uint32_t>group.key_size, <uint32_t>index)
        if group.record.rows == 0:
            code = ((partials_drop(reduction.state, group.id) if levels_of(group) else OK)
                    or finger_delete(&reduction.state.groups, group.id, GROUP_SIZE))
        elif group.record.broken != group.failed:
            group.record.broken = group.failed
            code = group_write(reduction.state, group.id, &group.record, group.key, group.key_size)
        if code != OK:
            return code
    if sort_bytes(reduction.by_key, reduction.count, 0) != OK:
        return reduce_no_memory(reduction.state)
    for index in range(reduction.count):
        group = &reduction.groups[reduction.by_key[index].index]
        if code == OK and group.record.rows == 0:
            code = key_drop(reduction.state, group.key, group.key_size)
    return code


cdef int partials_drop(ReduceState* state, const uint8_t* group) noexcept nogil:
    cdef uint8_t key[PARTIAL_KEY_SIZE]
    cdef Cursor cursor
    cdef int code = OK
    cursor_init(&cursor, &state.trees.partials)
    while code == OK:
        code = cursor_seek(&cursor, group, GROUP_SIZE)
        if code != OK or cursor.key_size != sizeof(key) or memcmp(cursor.key, group, GROUP_SIZE) != 0:
            break
        memcpy(key, cursor.key, sizeof(key))
        code = tree_delete(&state.trees.partials, key, sizeof(key))
    return OK if code == E_NOT_FOUND else code
