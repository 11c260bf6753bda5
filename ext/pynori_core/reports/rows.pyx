"""A *reader* turns the documents in a range of etags into a batch of rows. It knows nothing of groups.

A row is a `RowHead`, a cell for each key, and for each input its cells and then a missing one.
"""

from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy
from posix.time cimport CLOCK_THREAD_CPUTIME_ID, clock_gettime, timespec

from pynori_core.base cimport (
    E_NOT_FOUND, OK, Output, Thread, arena_init, arena_release, arena_reset, hash64, output_append, output_byte,
    output_clear, output_init, output_release,
)
from pynori_core.conditions cimport TEXT_BYTES_PER_STEP, Evaluation, condition_holds
from pynori_core.documents cimport ITEM_ARCHIVED, Item, Snapshot, Text, Walk, walk_collection_since, walk_next
from pynori_core.encoding cimport BLITTABLE_ARRAY, BlittableValue, blittable_root

cdef enum:
    # A step takes some nanoseconds. These bounds decide how soon a scan notices that it has been cancelled.
    DOCUMENT_STEPS_MAX = 4000000
    RANGE_STEPS_MAX = 2000000
    STEPS_PER_DOCUMENT = 16
    STEPS_PER_UNDECIDED = 256
    ROW_BYTES_PER_STEP = 2             # which bounds the size of a batch too
    BUFFER_SIZE_BYTES_MAX = 16777216

cdef struct RowHead:
    uint64_t etag                      # of its document
    uint64_t key_hash
    uint32_t size                      # of the whole row
    uint32_t key_size
    uint32_t list_slot                 # in a field expression, the slot that has an item of a list, or 0

cdef struct Reader:
    Evaluator evaluator
    Snapshot view
    Text collection
    Thread thread
    bint has_thread
    uint64_t after_etag                # The range begins after this etag.
    uint64_t last_etag
    uint64_t etag                      # of the current document
    # What it has made of the range.
    int code
    uint64_t next_etag                 # of the first document that it has not read; UINT64_MAX if there is none
    int64_t step_count
    double cpu_ms                      # of its own thread
    Output rows
    Output undecided_ids               # each followed by a zero byte


cdef void reader_init(Reader* reader, const Program* program, Text collection) noexcept nogil:
    reader.collection = collection
    reader.evaluator.program = program
    reader.evaluator.snapshot = &reader.view
    arena_init(&reader.evaluator.scratch, BUFFER_SIZE_BYTES_MAX)
    arena_init(&reader.evaluator.kept_arena, BUFFER_SIZE_BYTES_MAX)
    reader.evaluator.kept.key_offset = sizeof(Entry) + sizeof(Text)
    output_init(&reader.evaluator.text_scratch, 0)
    output_init(&reader.rows, BUFFER_SIZE_BYTES_MAX)
    output_init(&reader.undecided_ids, 0)


cdef void reader_release(Reader* reader) noexcept nogil:
    arena_release(&reader.evaluator.scratch)
    arena_release(&reader.evaluator.kept_arena)
    table_release(&reader.evaluator.kept)
    output_release(&reader.evaluator.text_scratch)
    output_release(&reader.rows)
    output_release(&reader.undecided_ids)


cdef void* reader_main(void* argument) noexcept nogil:
    cdef Reader* reader = <Reader*>argument
    cdef timespec used
    range_read(reader)
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used)
    reader.cpu_ms = used.tv_sec * 1e3 + used.tv_nsec / 1e6
    return NULL


cdef void range_read(Reader* reader) noexcept nogil:
    """Read the range, or as much of it as RANGE_STEPS_MAX allows."""
    cdef Walk walk
    cdef int code = walk_collection_since(&walk, &reader.view, reader.collection.data, reader.collection.size,
                                          reader.after_etag, UINT64_MAX)
    output_clear(&reader.rows)
    output_clear(&reader.undecided_ids)
    reader.step_count = 0
    while code == OK:
        code = walk_next(&walk)
        if code != OK or walk.item.etag > reader.last_etag or reader.step_count >= RANGE_STEPS_MAX:
            break
        document_read(reader, &walk.item)
    reader.next_etag = walk.item.etag if code == OK else UINT64_MAX
    reader.code = OK if code == E_NOT_FOUND else code


cdef void document_read(Reader* reader, const Item* item) noexcept nogil:
    cdef Evaluator* evaluator = &reader.evaluator
    cdef size_t size_before = reader.rows.size
    if item.header.flags & ITEM_ARCHIVED and not evaluator.program.is_python:  # as an automatic index does
        reader.step_count += STEPS_PER_DOCUMENT + item.body_size // TEXT_BYTES_PER_STEP
        return
    if evaluator.scratch.taken_bytes:
        arena_reset(&evaluator.scratch)
    reader.etag = item.etag
    evaluator.id = Text(item.id, item.header.id_size)
    evaluator.steps_left = DOCUMENT_STEPS_MAX
    evaluator.loaded_id = NULL
    evaluator.is_undecided = blittable_root(item.body, item.body_size, &evaluator.slots[0]) != OK
    if evaluator.program.has_loads:
        body_copy(evaluator, item, &evaluator.slots[0])
    if not evaluator.is_undecided and (not evaluator.program.is_python or object_matches(evaluator, item)):
        rows_write(reader, evaluator.program.loops, 1, 0)
    reader.step_count += STEPS_PER_DOCUMENT + item.body_size // TEXT_BYTES_PER_STEP
    reader.step_count += DOCUMENT_STEPS_MAX - evaluator.steps_left
    reader.step_count += (reader.rows.size - size_before) // ROW_BYTES_PER_STEP
    if evaluator.is_undecided or reader.rows.failure != OK:
        reader.rows.size = size_before
        reader.rows.failure = OK
        reader.step_count += STEPS_PER_UNDECIDED
        output_append(&reader.undecided_ids, evaluator.id.data, evaluator.id.size)
        output_byte(&reader.undecided_ids, 0)


cdef bint object_matches(Evaluator* evaluator, const Item* item) noexcept nogil:
    """Test the condition of a field expression, as the filter `pynori.holds()` does."""
    cdef const Program* program = evaluator.program
    cdef BlittableValue document = evaluator.slots[0]
    cdef bint has_class = program.type != NULL
    cdef Evaluation evaluation = Evaluation(document, evaluator.id, has_class, False, evaluator.steps_left)
    cdef bint fits = not has_class or value_fits(&evaluation, program.type, &document)
    cdef bint matches = program.condition.type == 0 or condition_holds(&evaluation, program.condition)
    evaluator.steps_left = evaluation.steps_left
    evaluator.is_undecided |= evaluation.is_undecided or not fits
    if matches and program.doubts_archived:
        evaluator.is_undecided |= item.header.flags & ITEM_ARCHIVED != 0
    return matches


cdef void rows_write(Reader* reader, const Node* loop, uint32_t slot, uint32_t list_slot) noexcept nogil:
    """Write a row for each combination of the items of the remaining loops, if it passes the condition."""
    cdef Evaluator* evaluator = &reader.evaluator
    cdef BlittableValue items
    cdef uint32_t index
    if loop == NULL:
        if holds(evaluator, evaluator.program.where):
            row_write(reader, list_slot)
        return
    locate(evaluator, loop, &items)
    if evaluator.program.is_python and items.type == BLITTABLE_ARRAY:
        evaluator.is_undecided |= list_slot != 0  # With two lists, an item could reach one group twice.
        list_slot = slot
    for index in range(item_count(&items)):
        if not item_bind(evaluator, slot, &items, index):
            return
        rows_write(reader, loop.next, slot + 1, list_slot)


cdef void row_write(Reader* reader, uint32_t list_slot) noexcept nogil:
    cdef Evaluator* evaluator = &reader.evaluator
    cdef const Program* program = evaluator.program
    cdef Output* rows = &reader.rows
    cdef size_t start = rows.size
    cdef RowHead head = RowHead(reader.etag, 0, 0, 0, list_slot)
    cdef const Node* key = program.keys
    cdef Cell cell
    cdef uint32_t index
    output_append(rows, &head, sizeof(RowHead))
    while key != NULL:
        evaluate(evaluator, key, &cell)
        evaluator.is_undecided |= cell.kind == CONTAINER
        if cell.kind == MISSING or cell.kind == CONTAINER:
            cell.kind = NULL_VALUE
        elif cell.kind == NUMBER and not program.is_python:
            number_normalize(&cell)
        cell_write(rows, &cell)
        key = key.next
    if rows.failure != OK:
        evaluator.is_undecided = True
        return
    head.key_size = <uint32_t>(rows.size - start - sizeof(RowHead))
    head.key_hash = hash64(rows.data + start + sizeof(RowHead), head.key_size, program.seed)
    for index in range(program.input_count):
        input_write(reader, program.inputs[index].node, program.inputs[index].reads_times)
        output_byte(rows, <uint8_t>MISSING)
    head.size = <uint32_t>(rows.size - start)
    memcpy(rows.data + start, &head, sizeof(RowHead))


cdef void input_write(Reader* reader, const Node* node, bint reads_times) noexcept nogil:
    cdef Evaluator* evaluator = &reader.evaluator
    cdef BlittableValue items
    cdef Cell cell
    cdef uint32_t index
    if node.operator == OP_EACH:
        locate(evaluator, node.first, &items)
        for index in range(item_count(&items)):
            if not item_bind(evaluator, node.numbers[0], &items, index):
                return
            input_write(reader, node.first.next, reads_times)
        return
    evaluate(evaluator, node, &cell)
    if reads_times:
        time_recognize(&cell)
        evaluator.is_undecided |= evaluator.program.is_python and cell.kind == STRING
    if cell.kind == CONTAINER:
        evaluator.is_undecided = True
    elif cell.kind > NULL_VALUE:
        cell_write(&reader.rows, &cell)
