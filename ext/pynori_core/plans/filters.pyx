"""Tests stored documents and groups against a `filter` clause, without a Python object for any of them.

The condition is a program of `pynori_core.expressions`. A `DocumentFilter` holds it with the parameters of one request,
and never changes. A `Filtering` is the memory that one thread needs to evaluate it. A filter without a program is
that of `pynori.holds()`, and has the plan for `pynori_core.conditions` in place of parameters.

The filter of native stages may also have a simple script, which decides about the matches that meet the condition.
A test fails with E_BUSY where that script needs the script engine. Any other script runs in batches
(script_batches.pyx).
"""

cimport cython
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint64_t
from libc.stdlib cimport calloc, free, malloc
from libc.string cimport memcmp, memset

from pynori_core.base cimport (
    E_BUSY, E_CONFLICT, E_NO_MEMORY, E_NOT_FOUND, OK, Output, atomic_store64, compare_swap64, error_clear,
    output_append, output_byte, output_clear, output_init, output_release, raise_error,
)
from pynori_core.conditions cimport filter_passes
from pynori_core.documents cimport (
    FORM_FULL, ID_KEY_SIZE_MAX, ID_SIZE_MAX, DocumentSnapshot, Item, Snapshot, SnapshotScan, Text, Walk, identifier_key,
    item_write, snapshot_exception, snapshot_find, snapshot_view, stored_document_again, walk_next,
)
from pynori_core.encoding cimport (
    FIELD_TRUE, BlittableValue, Builder, FieldValue, blittable_root, builder_init, builder_release, document_view,
    json_parse,
)
from pynori_core.expressions cimport (
    Evaluation, Program, document_input, evaluation_close, evaluation_open, program_value, set_blittable,
)
from pynori_core.index cimport (
    EntryView, IdList, IndexSnapshot, IndexTrees, Ordered, View, entry_read, ids_add, ids_init, ids_of, ids_release,
    ordered_take,
)
from pynori_core.trees cimport Cursor, cursor_init

cdef Text EMPTY_GROUP = Text(<const uint8_t*>b"{}", 2)

cdef struct Filtering:
    Evaluation evaluation              # `evaluation.work.error` has a code if the condition has failed
    FieldValue parameters
    const BlittableValue* plan         # NULL if the filter has a program
    bint reads_metadata
    Output json                        # a document with the metadata that the server adds
    Builder* builder                   # turns JSON into a binary document; NULL until it is needed
    Scripting scripting
    Filtering* inner                   # the conditions within the script, whose outcomes it is given as an array
    size_t inner_count

cdef struct Batch:                     # the outcome of testing some consecutive matches
    size_t tested_count
    IdList positions                   # of those that have passed, ascending
    int index_code                     # a failure of the index


@cython.final
cdef class DocumentFilter:
    """A condition with its parameters. Any thread may use it."""
    cdef Program program               # or None
    cdef object parameters             # a Document, which owns the bytes of `parameters_root`
    cdef BlittableValue parameters_root
    cdef bint reads_metadata
    cdef BoundScript script            # or None
    cdef object open_batches           # or None; returns what runs a script that is not simple on a snapshot
    cdef tuple inner                   # a DocumentFilter for each condition within the script

    def __cinit__(self, Program program, parameters not None, bint reads_metadata, BoundScript script=None,
                  tuple inner not None=(), open_batches=None):
        if program is not None and program.is_map:
            raise TypeError("a filter needs the program of a condition, got that of a map")
        document_view(parameters, &self.parameters_root)
        self.program = program
        self.parameters = parameters
        self.reads_metadata = reads_metadata
        self.script = script
        self.inner = inner
        self.open_batches = open_batches

    def test_entries(self, IndexSnapshot index not None, DocumentSnapshot documents not None, ids not None,
                     bint are_groups):
        cdef const uint64_t* entries = NULL
        cdef size_t entry_count = 0
        cdef Filtering filtering
        cdef Batch batch
        cdef Snapshot view
        cdef View index_view
        cdef int code
        ids_of(ids, &entries, &entry_count)
        memset(&filtering, 0, sizeof(Filtering))
        batch_init(&batch)
        documents.enter()
        try:
            filtering_open(&filtering, self)
            snapshot_view(&documents.snapshot, &view)
            index.enter(&index_view)
            with nogil:
                code = entries_test(&filtering, &index_view.trees, &view, entries, entry_count, are_groups, &batch)
            if batch.index_code == E_NOT_FOUND:
                index.exit()
                raise IndexError(f"the index has no entry {entries[batch.tested_count]}")
            index.leave(&index_view, batch.index_code)
            batch_check(&batch, &filtering, &view, code)
            return batch_positions(&batch), batch_entries(&batch, ids, entries)
        finally:
            ids_release(&batch.positions)
            filtering_close(&filtering)
            documents.leave()

    def test_scan(self, SnapshotScan scan not None, size_t count_max):
        cdef Filtering filtering
        cdef Batch batch
        cdef Output items
        cdef int code
        if scan.ended:
            return [], [], 0
        scan.owner.enter()
        if scan.gives_items or not compare_swap64(&scan.busy, 0, 1):
            scan.owner.leave()
            raise ValueError("this scan returns no documents, or another thread is using it")
        memset(&filtering, 0, sizeof(Filtering))
        batch_init(&batch)
        output_init(&items, 0)
        try:
            filtering_open(&filtering, self)
            with nogil:
                code = walk_test(&filtering, &scan.walk, count_max, &batch, &items)
            batch_check(&batch, &filtering, &scan.view, code)
            documents = [
                stored_document_again(scan.owner.store, &scan.view, (<const Item*>items.data)[number])
                for number in range(batch.positions.count)
            ]
            return batch_positions(&batch), documents, batch.tested_count
        finally:
            output_release(&items)
            ids_release(&batch.positions)
            filtering_close(&filtering)
            atomic_store64(&scan.busy, 0)
            scan.owner.leave()


# ---- one test

cdef int filtering_open(Filtering* filtering, DocumentFilter condition) except -1:
    """Set up a Filtering that is all zero. The caller keeps the condition alive, and closes it even after an error."""
    output_init(&filtering.json, 0)
    if condition.program is None:
        filtering.plan = &condition.parameters_root
        return 0
    set_blittable(&filtering.parameters, &condition.parameters_root)
    filtering.reads_metadata = condition.reads_metadata
    if evaluation_open(&filtering.evaluation, &condition.program.code) != OK:
        raise MemoryError()
    if condition.script is not None:
        scripting_open(&filtering.scripting, condition.script)
    if not condition.inner:
        return 0
    filtering.inner = <Filtering*>calloc(len(condition.inner), sizeof(Filtering))
    if filtering.inner == NULL:
        raise MemoryError()
    for inner in condition.inner:
        filtering.inner_count += 1
        filtering_open(&filtering.inner[filtering.inner_count - 1], <DocumentFilter?>inner)
    return 0


cdef void filtering_limit_steps(Filtering* filtering, uint64_t steps_max) noexcept nogil:
    """Limit the work of each condition for one document."""
    cdef size_t index
    filtering.evaluation.steps_max = steps_max
    for index in range(filtering.inner_count):
        filtering_limit_steps(&filtering.inner[index], steps_max)


cdef void filtering_close(Filtering* filtering) noexcept nogil:
    cdef size_t index
    for index in range(filtering.inner_count):
        filtering_close(&filtering.inner[index])
    free(filtering.inner)
    scripting_close(&filtering.scripting)
    evaluation_close(&filtering.evaluation)
    output_release(&filtering.json)
    builder_free(filtering.builder)


cdef int body_test(Filtering* filtering, Snapshot* documents, Text id, Text body, bint* passes) noexcept nogil:
    """Evaluate the condition over a binary document."""
    cdef BlittableValue root
    cdef FieldValue document, value
    cdef int code = blittable_root(body.data, body.size, &root)
    if code != OK:
        return code
    if filtering.plan != NULL:
        passes[0] = filter_passes(filtering.plan, id, root)
        return OK
    document_input(&document, &root, id.data, id.size, 0)
    code = program_value(&filtering.evaluation, &document, &filtering.parameters, documents, &value)
    if code != OK:
        filtering.evaluation.work.error.code = code
        return code
    passes[0] = value.kind == FIELD_TRUE
    return OK


cdef Builder* builder_provide(Builder** kept) noexcept nogil:
    """Return the kept builder, which is made at its first use. Return NULL if there is no memory."""
    if kept[0] == NULL:
        kept[0] = <Builder*>malloc(sizeof(Builder))
        if kept[0] != NULL and builder_init(kept[0]) != OK:
            free(kept[0])
            kept[0] = NULL
    return kept[0]


cdef void builder_free(Builder* builder) noexcept nogil:
    if builder != NULL:
        builder_release(builder)
        free(builder)


cdef int json_test(Filtering* filtering, Snapshot* documents, Text id, Text json, bint* passes) noexcept nogil:
    """Evaluate the condition over a JSON object."""
    cdef Builder* builder = builder_provide(&filtering.builder)
    cdef int code
    if builder == NULL:
        return E_NO_MEMORY
    code = json_parse(builder, json.data, json.size, 0, NULL, &filtering.evaluation.work.error)
    return code or body_test(filtering, documents, id, Text(builder.data, builder.size), passes)


cdef int condition_test(Filtering* filtering, Snapshot* documents, Text id, const Item* item, Text group,
                        bint* passes) noexcept nogil:
    """Evaluate the condition over a stored document, or over a group if `item` is NULL.

    Part of a document's metadata exists only in its JSON.
    """
    cdef Output* json = &filtering.json
    cdef int code
    if item == NULL:
        return json_test(filtering, documents, id, group, passes)
    if not filtering.reads_metadata:
        return body_test(filtering, documents, id, Text(item.body, item.body_size), passes)
    output_clear(json)
    code = item_write(&documents.tables, item, FORM_FULL, json, NULL, NULL) or json.failure
    return code or json_test(filtering, documents, id, Text(json.data, json.size), passes)


cdef int inner_test(Filtering* filtering, Snapshot* documents, Text id, const Item* item, Text group) noexcept nogil:
    """Evaluate the conditions within the script, and write the array of their outcomes to `filtering.json`."""
    cdef Output* outcomes = &filtering.json
    cdef bint holds = False
    cdef size_t index
    output_clear(outcomes)
    output_byte(outcomes, c'[')
    for index in range(filtering.inner_count):
        if condition_test(&filtering.inner[index], documents, id, item, group, &holds) != OK:
            return E_BUSY
        if index:
            output_byte(outcomes, c',')
        if holds:
            append(outcomes, b"true")
        else:
            append(outcomes, b"false")
    output_byte(outcomes, c']')
    return OK if outcomes.failure == OK else E_NO_MEMORY


cdef int match_test(Filtering* filtering, Snapshot* documents, Text id, const Item* item, Text group,
                    bint* passes) noexcept nogil:
    """As `condition_test`, but a match that meets the condition also has to pass the simple script."""
    cdef const Output* value = &filtering.scripting.value
    cdef const Output* outcomes = &filtering.json
    cdef int code = condition_test(filtering, documents, id, item, group, passes)
    if code != OK or not passes[0] or filtering.scripting.script == NULL:
        return code
    code = inner_test(filtering, documents, id, item, group)
    if code != OK:
        return code
    if not scripting_run(&filtering.scripting, documents, item, group, Text(outcomes.data, outcomes.size)):
        return E_BUSY
    passes[0] = value.size == 4 and memcmp(value.data, b"true", 4) == 0
    return OK


cdef inline int document_test(Filtering* filtering, Snapshot* documents, Text id, const Item* item,
                              bint* passes) noexcept nogil:
    return match_test(filtering, documents, id, item, Text(NULL, 0), passes)


cdef int entry_test(Filtering* filtering, Snapshot* documents, const EntryView* entry, bint is_group,
                    bint* passes) noexcept nogil:
    """Evaluate the condition over an entry's group or document. A document that is gone or in conflict fails it."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Text group = EMPTY_GROUP
    cdef Item item
    cdef int code = E_NOT_FOUND
    if is_group:
        if entry.stored != NULL and entry.stored_size:
            group = Text(entry.stored, entry.stored_size)
        return match_test(filtering, documents, Text(<const uint8_t*>b"", 0), NULL, group, passes)
    if 0 < entry.id_size <= ID_SIZE_MAX:
        code = snapshot_find(documents, key, identifier_key(entry.id, entry.id_size, key), &item)
    if code == E_NOT_FOUND or code == E_CONFLICT:
        error_clear(&documents.txn.error)
        passes[0] = False
        return OK
    return code or document_test(filtering, documents, Text(entry.id, entry.id_size), &item, passes)


# ---- batches, for the Python form

cdef void batch_init(Batch* batch) noexcept nogil:
    batch.tested_count = 0
    batch.index_code = OK
    ids_init(&batch.positions)


cdef int entries_test(Filtering* filtering, IndexTrees* trees, Snapshot* documents, const uint64_t* entries,
                      size_t entry_count, bint are_groups, Batch* batch) noexcept nogil:
    cdef Cursor cursor
    cdef EntryView entry
    cdef bint passes = False
    cdef int code
    cursor_init(&cursor, &trees.entries)
    while batch.tested_count < entry_count:
        batch.index_code = entry_read(trees, &cursor, entries[batch.tested_count], &entry)
        if batch.index_code != OK:
            break
        code = entry_test(filtering, documents, &entry, are_groups, &passes)
        if code != OK:
            return code
        if passes:
            ids_add(&batch.positions, batch.tested_count)
        batch.tested_count += 1
    return OK


cdef int walk_test(Filtering* filtering, Walk* walk, size_t count_max, Batch* batch, Output* items) noexcept nogil:
    """Test the next documents of a walk, and append the Item of each one that passes to `items`."""
    cdef const Item* item = &walk.item
    cdef bint passes = False
    cdef int code
    while batch.tested_count < count_max:
        code = walk_next(walk)
        if code == E_NOT_FOUND:
            break
        code = code or document_test(filtering, walk.snapshot, Text(item.id, item.header.id_size), item, &passes)
        if code != OK:
            return code
        if passes:
            ids_add(&batch.positions, batch.tested_count)
            output_append(items, item, sizeof(Item))
        batch.tested_count += 1
    return items.failure


cdef int batch_check(const Batch* batch, Filtering* filtering, Snapshot* documents, int code) except -1:
    """Raise the error that has ended a batch, if there is one."""
    if code != OK and filtering.evaluation.work.error.code != OK:
        raise_error(&filtering.evaluation.work.error)
    if code != OK:
        raise snapshot_exception(documents, code)
    if batch.positions.failed:
        raise MemoryError()
    return 0


cdef list batch_positions(const Batch* batch):
    return [batch.positions.ids[number] for number in range(batch.positions.count)]


cdef Ordered batch_entries(const Batch* batch, ids, const uint64_t* entries):
    """Return the entries that have passed, with their scores if `ids` has any."""
    cdef const double* scores = (<Ordered>ids).values if type(ids) is Ordered else NULL
    cdef double* kept_scores = NULL
    cdef IdList kept
    cdef size_t number
    ids_init(&kept)
    for number in range(batch.positions.count):
        ids_add(&kept, entries[batch.positions.ids[number]])
    if scores != NULL:
        kept_scores = <double*>malloc((kept.count + 1) * sizeof(double))
    if kept.failed or (scores != NULL and kept_scores == NULL):
        ids_release(&kept)
        free(kept_scores)
        raise MemoryError()
    if scores != NULL:
        for number in range(kept.count):
            kept_scores[number] = scores[batch.positions.ids[number]]
    return ordered_take(&kept, kept_scores, batch.positions.count)
