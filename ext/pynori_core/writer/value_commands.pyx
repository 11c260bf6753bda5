"""Executes the commands that define, fill and drop a value index (`pynori_core/values/builds.pyx`).

Each instance has indexes of its own, so these commands take no etag and reach no other instance. One for an index that
is gone does nothing.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport E_NOT_FOUND, OK, Output, load64
from pynori_core.documents cimport Command, Text
from pynori_core.trees cimport SET_ALL, set_contains
from pynori_core.values cimport (
    ACTION_DEFINE, ACTION_DROP, ACTION_FILL_SCHEDULE, ACTION_TOUCH, INDEX_BUILDING, Entry, IndexOrder, IndexRecord,
    entry_add, entry_key, index_define, index_drop_step, record_read, record_write, schedule_fill,
)

cdef enum:
    DROP_STEP_ENTRIES = 8192           # which take a few milliseconds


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
        code = index_fill(writer, index, payload)
        index.position = max(index.position, order.position)
        index.state = order.state
    return code or record_write(&writer.values.tree, collection_key, index)


cdef int index_fill(Writer* writer, const IndexRecord* index, Text entries) noexcept nogil:
    """Add some entries, each of which follows the etag of its row. A row that has been replaced gets none."""
    cdef const Entry* entry
    cdef bint is_shared = False
    cdef size_t offset = 0
    cdef int code = OK
    while code == OK and offset < entries.size:
        entry = <const Entry*>(entries.data + offset + sizeof(uint64_t))
        if set_contains(&writer.tables.items, SET_ALL, load64(entries.data + offset)):
            code = entry_add(&writer.values.tree, index, Text(entry_key(entry), entry.key_size), entry.value,
                             &is_shared)
        offset += sizeof(uint64_t) + sizeof(Entry) + entry.key_size
    return code or writer_txn(writer).error.code
