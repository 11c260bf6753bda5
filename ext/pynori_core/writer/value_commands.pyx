"""Executes the commands that define, fill and drop a value index (`pynori_core/values/builds.pyx`).

Each instance has indexes of its own, so these commands take no etag and reach no other instance. One for an index that
is gone does nothing.
"""

from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc

from pynori_core.base cimport E_NOT_FOUND, OK, Output
from pynori_core.documents cimport Command, Text
from pynori_core.trees cimport (
    SET_ALL, SET_BITMAP_SIZE, SET_GROUP_SHIFT, Finger, Table, finger_init, finger_put, set_contains, set_copy,
)
from pynori_core.values cimport (
    ACTION_DEFINE, ACTION_DROP, ACTION_FILL_SCHEDULE, ACTION_TOUCH, INDEX_BUILDING, Entry, EntryValue, IndexOrder,
    IndexRecord, entry_key, index_define, index_drop_step, record_read, record_write, schedule_fill,
)

cdef enum:
    DROP_STEP_ENTRIES = 8192           # which take a few milliseconds
    GROUPS_PER_LOOKUP = 4              # The bitmaps of so many groups of rows are copied in the time of one lookup.

cdef packed struct FillEntry:          # in the payload of ACTION_FILL; the entry's key follows
    uint64_t etag                      # of its row
    Entry entry

cdef struct LiveRows:                  # tells which rows of a fill have not been replaced
    Table* items
    uint64_t first_etag                # of the bitmap's first bit
    uint64_t* bitmap                   # NULL: each row is looked up


cdef int index_command_execute(Writer* writer, const Command* command, Output* results) noexcept nogil:
    cdef const IndexOrder* order = <const IndexOrder*>command.body
    cdef Text collection_key = Text(<const uint8_t*>(order + 1), order.collection_key_size)
    cdef Text payload = Text(collection_key.data + collection_key.size,
                             command.header.body_size - sizeof(IndexOrder) - collection_key.size)
    cdef ValueState* values = &writer.values
    if order.action == ACTION_FILL_SCHEDULE:
        return schedule_fill(&writer.schedule, &writer.tables) or result_nothing(command, results)
    cdef int code = values_tree_create(writer)
    if order.action == ACTION_DEFINE:
        code = code or index_define(&values.tree, collection_key, payload, 0, &values.record)
    else:
        code = code or record_read(&values.tree, collection_key, order.number, 0, &values.record)
        code = code or index_change(writer, order, collection_key, payload)
    return result_nothing(command, results) if code == OK or code == E_NOT_FOUND else code


cdef int index_change(Writer* writer, const IndexOrder* order, Text collection_key, Text payload) noexcept nogil:
    """Apply an order to the index in `writer.values.record`."""
    cdef IndexRecord* index = <IndexRecord*>writer.values.record.data
    cdef int code = OK
    if index.rule_id != 0:                 # It lives as long as its rule.
        return OK
    if order.action == ACTION_DROP:
        return index_drop_step(&writer.values.tree, collection_key, index, DROP_STEP_ENTRIES)
    if order.action == ACTION_TOUCH:
        index.used_hour = <uint32_t>order.position
    elif index.state == INDEX_BUILDING:
        code = index_fill(writer, payload)
        index.position = max(index.position, order.position)
        index.state = order.state
    return code or record_write(&writer.values.tree, collection_key, index)


cdef int index_fill(Writer* writer, Text entries) noexcept nogil:
    """Add sorted entries, each of which follows the etag of its row. A row that has been replaced gets none."""
    cdef const FillEntry* fill
    cdef LiveRows live_rows
    cdef Finger finger
    cdef size_t offset = 0
    cdef int code = live_rows_read(&live_rows, &writer.tables.items, entries)
    finger_init(&finger, &writer.values.tree)
    while code == OK and offset < entries.size:
        fill = <const FillEntry*>(entries.data + offset)
        if is_row_alive(&live_rows, fill.etag):
            code = finger_put(&finger, entry_key(&fill.entry), fill.entry.key_size, &fill.entry.value,
                              sizeof(EntryValue))
        offset += sizeof(FillEntry) + fill.entry.key_size
    free(live_rows.bitmap)
    return code or writer_txn(writer).error.code


cdef int live_rows_read(LiveRows* live_rows, Table* items, Text entries) noexcept nogil:
    """Copy the bitmap of the rows to which some entries belong, unless it is cheaper to look up each of them."""
    cdef const FillEntry* fill
    cdef uint64_t first_group = UINT64_MAX
    cdef uint64_t last_group = 0
    cdef size_t entry_count = 0
    cdef size_t offset = 0
    while offset < entries.size:
        fill = <const FillEntry*>(entries.data + offset)
        first_group = min(first_group, fill.etag >> SET_GROUP_SHIFT)
        last_group = max(last_group, fill.etag >> SET_GROUP_SHIFT)
        entry_count += 1
        offset += sizeof(FillEntry) + fill.entry.key_size
    live_rows[0] = LiveRows(items, first_group << SET_GROUP_SHIFT, NULL)
    cdef uint64_t group_count = last_group - first_group + 1
    if entry_count and group_count <= GROUPS_PER_LOOKUP * entry_count:
        live_rows.bitmap = <uint64_t*>malloc(group_count * SET_BITMAP_SIZE)
    if live_rows.bitmap == NULL:
        return OK
    return set_copy(items, SET_ALL, first_group, group_count, live_rows.bitmap)


cdef inline bint is_row_alive(const LiveRows* live_rows, uint64_t etag) noexcept nogil:
    cdef uint64_t bit = etag - live_rows.first_etag
    if live_rows.bitmap == NULL:
        return set_contains(live_rows.items, SET_ALL, etag)
    return (live_rows.bitmap[bit // 64] >> (bit % 64)) & 1
