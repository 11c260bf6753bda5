"""Runs one reduction, and turns the results of the changed groups into index entries.

The reduce is either native (a `RowReduce`), or a Python function that is called with many jobs at once. `groups.pyx`
explains jobs and their levels.

`results_next` then goes through the groups in key order. If the reduce is native and a result is *plain*, meaning
small and made of simple values, its entry is written without the GIL. Every other group, including one that failed,
is returned as a `ReducedGroup` for Python to handle.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from pynori_core.base cimport E_INVALID, OK, Output, output_clear, output_init, output_release
from pynori_core.index cimport (
    FIELD_TEXT, FLUSH_BYTES, Feed, IndexWriter, batch_bytes, batch_document, batch_document_end,
    batch_entry, batch_flush, feed_emit,
)
from pynori_core.trees cimport Value, prefetch

cdef enum:
    ROWS_AT_ONCE = 4096                # after so many a function in Python is called
    PLAIN_SIZE_MAX = 65536             # of the key and the result of a group whose entry is put natively
    GROUPS_AHEAD = 8                   # for which memory is asked


@cython.final
cdef class ReducedGroup:
    """A group that changed."""
    cdef readonly str id
    cdef readonly str entry_id
    cdef readonly bytes key
    cdef readonly bytes result
    cdef readonly str error

    def __repr__(self):
        return f"ReducedGroup({self.id}, {self.key!r}, {self.result!r}, {self.error!r})"


@cython.final
cdef class Results:
    """Owns a reduction."""
    cdef Reduction reduction
    cdef IndexWriter writer
    cdef RowReduce native              # or None
    cdef list named                    # (name, number) of `fields`; keeps the names alive
    cdef ResultField* fields           # malloc'd; NULL: the interpreter gets all groups
    cdef size_t field_count
    cdef size_t done                   # groups, in the order of their keys
    cdef Output json

    def __dealloc__(self):
        reduction_release(&self.reduction)
        output_release(&self.json)
        free(self.fields)


cdef Results results_open(IndexWriter writer, ReduceState* state):
    cdef Results results = Results.__new__(Results)
    writer.live()
    results.writer = writer
    results.reduction.state = state
    output_init(&results.json, 0)
    return results


cdef int results_fields(Results results, list named) except -1:
    cdef ResultField* field
    cdef bytes name
    results.named = named
    results.fields = <ResultField*>calloc(len(named), sizeof(ResultField))
    if results.fields == NULL:
        raise MemoryError()
    for name, number in named:
        field = &results.fields[results.field_count]
        field.name, field.name_size, field.number = PyBytes_AS_STRING(name), len(name), number
        if (not 1 <= field.number <= results.writer.trees.state.fields
                or results.writer.trees.fields.records[field.number].flags & FIELD_TEXT):
            raise ValueError(f"there is no field {number} for whole values")
        results.field_count += 1
    return 0


cdef int results_reduce(Results results, object function) except -1:
    cdef RowReduce native = function if isinstance(function, RowReduce) else None
    cdef Reduction* reduction = &results.reduction
    cdef int code, level
    results.native = native
    with nogil:
        code = reduction_begin(reduction)
        if code == OK and native is not None:
            code = reduction_run(reduction, native) or reduction_end(reduction)
    if code == E_INVALID:
        raise ValueError("a row of the group is not a row of sums")
    if code == OK and native is None:
        for level in range(1, LEVEL_WHOLE + 1):
            level_by_python(results, level, function)
        with nogil:
            code = reduction_end(reduction)
    return results.writer.checked(code)


# ---- a function in Python

cdef int level_by_python(Results results, int level, object function) except -1:
    cdef Reduction* reduction = &results.reduction
    cdef Job job = Job(level, 0, 0, 0)
    cdef const ChangedGroup* group
    cdef list places = []
    cdef list jobs = []
    cdef size_t rows = 0
    while job_next(reduction, &job):
        results.writer.checked(job_rows(reduction, &job))
        if reduction.row_count == 0:
            results.writer.checked(job_end(reduction, &job, NULL, False))
            continue
        group = &reduction.groups[job.group]
        places.append((job.group, job.chunk))
        jobs.append((group.key[:group.key_size], rows_list(reduction)))
        rows += reduction.row_count
        if rows >= ROWS_AT_ONCE or len(jobs) == CHUNK:
            answers_take(results, level, places, function(jobs))
            places, jobs, rows = [], [], 0
    return answers_take(results, level, places, function(jobs)) if jobs else 0


cdef list rows_list(const Reduction* reduction):
    cdef size_t index
    return [reduction.rows[index].data[:reduction.rows[index].size] for index in range(reduction.row_count)]


cdef int answers_take(Results results, int level, list places, object answers) except -1:
    cdef bytes data
    cdef Value row
    cdef Job job
    cdef bint failed
    results.writer.live()
    if len(answers) != len(places):
        raise ValueError(f"a reduce function gave {len(answers)} rows for {len(places)} jobs")
    for place, answer in zip(places, answers):
        failed = isinstance(answer, BaseException)
        data = (str(answer) or type(answer).__name__).encode("utf-8", "replace") if failed else answer
        job = Job(level, place[0], place[1], 0)
        if data is not None:
            row = Value(data, len(data), 0)
        results.writer.checked(job_end(&results.reduction, &job, &row if data is not None else NULL, failed))
    return 0


# ---- entries

cdef ReducedGroup results_next(Results results):
    """Put entries up to the next group that is left to the interpreter, and return that; None in the end."""
    cdef uint8_t id[2 * GROUP_SIZE]
    cdef const ChangedGroup* group
    cdef ReducedGroup made
    cdef int code
    if results.fields != NULL and results.native is not None:
        results.writer.live()
        if next_is_plain(results):     # else giving up the interpreter's lock for each group would cost most
            with nogil:
                code = entries_put(results)
            results.writer.checked(code)
    if results.done == results.reduction.count:
        return None
    group = group_at(results, results.done)
    results.done += 1
    made = ReducedGroup.__new__(ReducedGroup)
    made.entry_id = (<char*>id)[:entry_id_write(results.reduction.state, group, id)].decode("ascii")
    key_hash(group.key, group.key_size, id)
    made.id = (<char*>id)[:GROUP_SIZE].hex()
    made.key = group.key[:group.key_size]
    if group.failed:
        made.error = (<const char*>group.result)[:group.result_size].decode("utf-8", "replace")
    elif group.result != NULL:
        made.result = group.result[:group.result_size]
    return made


cdef int results_list_ids(Results results, list entry_ids) except -1:
    cdef uint8_t id[2 * GROUP_SIZE]
    cdef size_t place, size
    for place in range(results.reduction.count):
        size = entry_id_write(results.reduction.state, group_at(results, place), id)
        entry_ids.append((<char*>id)[:size].decode("ascii"))
    return 0


cdef inline const ChangedGroup* group_at(Results results, size_t place) noexcept nogil:
    return &results.reduction.groups[results.reduction.by_key[place].index]


cdef bint next_is_plain(Results results) noexcept nogil:
    """Whether the entry of the next group can be put natively; then `fields` and `json` hold its result."""
    cdef const ChangedGroup* group
    if results.done == results.reduction.count:
        return False
    group = group_at(results, results.done)
    output_clear(&results.json)
    if group.failed or group.key_size + group.result_size > PLAIN_SIZE_MAX:
        return False
    return group.result == NULL or (
        results.native.result_read(group, results.fields, results.field_count, &results.json)
        and results.json.failure == OK)


cdef int entries_put(Results results) noexcept nogil:
    cdef uint8_t id[2 * GROUP_SIZE]
    cdef const ChangedGroup* group
    cdef Feed feed
    cdef size_t index
    cdef int code = OK
    memset(&feed, 0, sizeof(Feed))
    feed.batch = &results.writer.batch
    feed.trees = &results.writer.trees
    while code == OK and next_is_plain(results):
        groups_ask(results)
        group = group_at(results, results.done)
        results.done += 1
        code = batch_document(feed.batch, id, entry_id_write(results.reduction.state, group, id))
        if group.result != NULL:
            for index in range(results.field_count):
                code = code or feed_emit(&feed, results.fields[index].number, &results.fields[index].value)
            code = code or batch_entry(feed.batch, results.json.data, results.json.size)
        batch_document_end(feed.batch)
        if code == OK and (batch_bytes(feed.batch) > FLUSH_BYTES or feed.batch.count >= GATHERED_COUNT_MAX):
            code = batch_flush(feed.batch, feed.trees, &results.writer.counts)
    return code


cdef inline void groups_ask(Results results) noexcept nogil:
    """Prefetch the next groups, because their order in memory is not the order of their keys."""
    cdef const ChangedGroup* group
    if results.done + 2 * GROUPS_AHEAD < results.reduction.count:
        group = group_at(results, results.done + 2 * GROUPS_AHEAD)
        prefetch(group)
        prefetch(&group.failed)
        group = group_at(results, results.done + GROUPS_AHEAD)
        prefetch(group.key)
        prefetch(group.result)


cdef size_t entry_id_write(const ReduceState* state, const ChangedGroup* group, uint8_t* out) noexcept nogil:
    """Write the id of a group's index entry, which is the group's id in hexadecimal. Return its size."""
    cdef const char* digits = b"0123456789abcdef"
    cdef size_t size = GROUP_NUMBER_SIZE if state.next_group else GROUP_SIZE
    cdef size_t index
    for index in range(size):
        out[2 * index] = digits[group.id[index] >> 4]
        out[2 * index + 1] = digits[group.id[index] & 15]
    return 2 * size
