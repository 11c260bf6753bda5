"""Reports the documents that share a unique value, from the marks in the index of the rule (`values/entries.pyx`)."""

from libc.stdint cimport uint8_t, uint32_t

from pynori_core.base cimport E_NOT_FOUND, OK, Output, output_init, output_release
from pynori_core.documents cimport DocumentSnapshot, Item, Snapshot, Text, snapshot_exception, snapshot_view
from pynori_core.encoding cimport BlittableValue
from pynori_core.trees cimport Cursor, Tree, cursor_init, cursor_next, cursor_seek
from pynori_core.values cimport (
    ENTRY_PREFIX_SIZE, SECTION_MARKS, SECTION_REGULAR, IndexRecord, entry_document, entry_prefix_write, record_read,
    stay_within, values_open,
)

from pynori_core.encoding import blittable_bytes


def marked_documents(DocumentSnapshot snapshot not None, bytes collection_key not None, bytes rule_json not None,
                     Py_ssize_t count_max):
    cdef bytes encoded = blittable_bytes(rule_json)
    cdef BlittableValue rule = root_of(encoded, len(encoded))
    cdef uint8_t prefix[ENTRY_PREFIX_SIZE]
    cdef list documents = []
    cdef Snapshot view
    cdef Output record
    cdef Cursor marks
    cdef Tree tree
    cdef int code
    snapshot.enter()
    output_init(&record, 0)
    try:
        snapshot_view(&snapshot.snapshot, &view)
        code = values_open(&view.txn, &tree)
        code = code or record_read(&tree, Text(collection_key, len(collection_key)), 0, rule_id_of(&rule), &record)
        if code == OK:
            entry_prefix_write(prefix, (<const IndexRecord*>record.data).number, SECTION_MARKS)
            cursor_init(&marks, &tree)
            code = stay_within(cursor_seek(&marks, prefix, ENTRY_PREFIX_SIZE), &marks, prefix, ENTRY_PREFIX_SIZE)
        while code == OK and len(documents) < count_max:
            code = mark_read(&view, &marks, &rule, documents, count_max)
            code = code or stay_within(cursor_next(&marks), &marks, prefix, ENTRY_PREFIX_SIZE)
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
    finally:
        output_release(&record)
        snapshot.leave()
    return documents


cdef int mark_read(Snapshot* view, const Cursor* mark, const BlittableValue* rule, list documents,
                   Py_ssize_t count_max) except -1:
    """Append the id and the value of each document with the key of a mark. Return an error code."""
    cdef bytearray key = bytearray(mark.key[:mark.key_size])
    cdef BlittableValue document
    cdef Cursor cursor
    cdef Output value
    cdef Item item
    key[sizeof(uint32_t)] = <int>SECTION_REGULAR
    cdef const uint8_t* prefix = key
    cursor_init(&cursor, mark.tree)
    cdef int code = stay_within(cursor_seek(&cursor, prefix, len(key)), &cursor, prefix, len(key))
    output_init(&value, 0)
    try:
        while code == OK and len(documents) < count_max:
            code = entry_document(&view.tables, &cursor, &item)
            if code != OK:
                break
            document = root_of(item.body, item.body_size)
            is_owner = unique_value_read(rule, &document, &value) == HOLDS_VALUE
            documents.append((item.id[:item.header.id_size].decode(), value.data[:value.size] if is_owner else b""))
            code = stay_within(cursor_next(&cursor), &cursor, prefix, len(key))
    finally:
        output_release(&value)
    return OK if code == E_NOT_FOUND else code
