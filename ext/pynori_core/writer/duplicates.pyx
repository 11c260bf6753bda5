"""Reports the documents that share a unique value, from the marks that `unique_entries.pyx` keeps."""

from libc.stdint cimport uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_NOT_FOUND, OK, Output, hash64, output_init, output_release
from pynori_core.documents cimport DocumentSnapshot, Item, Snapshot, snapshot_exception, snapshot_view
from pynori_core.encoding cimport BlittableValue
from pynori_core.trees cimport Cursor, cursor_next

from pynori_core.encoding import blittable_bytes

cdef enum:
    REPORT_READS_MAX = 1000            # documents that a report reads for one rule, since it may run on an event loop


def first_duplicate(DocumentSnapshot snapshot not None, bytes rule_json not None, uint64_t now):
    """Return the ids of two documents that have the same value under a rule, or None.

    Documents that have expired by `now` do not count. That is in ticks, or 0 while expiration is disabled.
    """
    cdef bytes encoded = blittable_bytes(rule_json)
    cdef BlittableValue rule = root_of(encoded, len(encoded))
    cdef int reads_left = REPORT_READS_MAX
    cdef list ids = []
    cdef Snapshot view
    cdef EntryKey key
    cdef Cursor marks
    cdef int code
    entry_key_start(&key, &rule, NULL)
    key.kind = ENTRY_MARK
    snapshot.enter()
    try:
        snapshot_view(&snapshot.snapshot, &view)
        code = seek_within(&marks, &view.tables.database, &key, KIND_KEY_SIZE)
        while code == OK and len(ids) < 2 and reads_left > 0:
            ids = marked_ids(&view, &rule, &marks, now, &reads_left)
            code = stay_within(cursor_next(&marks), &marks, &key, KIND_KEY_SIZE)
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
    finally:
        snapshot.leave()
    return tuple(ids) if len(ids) == 2 else None


cdef list marked_ids(Snapshot* view, const BlittableValue* rule, const Cursor* mark, uint64_t now, int* reads_left):
    """Return the ids of up to two documents whose values have the hash of a mark."""
    cdef list ids = []
    cdef BlittableValue document
    cdef EntryKey key
    cdef Cursor cursor
    cdef Output value
    cdef Item item
    entry_key_start(&key, rule, NULL)
    memcpy(&key, mark.key, min(mark.key_size, <size_t>VALUE_KEY_SIZE))
    key.kind = ENTRY_OF_DOCUMENT
    cdef int code = seek_within(&cursor, &view.tables.database, &key, VALUE_KEY_SIZE)
    output_init(&value, 0)
    try:
        while code == OK and len(ids) < 2 and reads_left[0] > 0:
            reads_left[0] -= 1
            code = entry_document(&view.tables, &cursor, &item)
            document = root_of(item.body, item.body_size) if code == OK else root_of(NULL, 0)
            if unique_value_read(rule, &document, &value) == HOLDS_VALUE and not has_expired(&document, now):
                if hash64(value.data, value.size, 0) == key.value_hash:
                    ids.append((<const char*>item.id)[:item.header.id_size].decode())
            if code == OK or code == E_NOT_FOUND:
                code = stay_within(cursor_next(&cursor), &cursor, &key, VALUE_KEY_SIZE)
    finally:
        output_release(&value)
    if code != OK and code != E_NOT_FOUND:
        raise snapshot_exception(view, code)
    return ids


def suspected_ids(DocumentSnapshot snapshot not None, bytes rule_json not None, Py_ssize_t count_max):
    """Return the ids of the documents whose entries share a hash, or None if there are more such entries."""
    cdef bytes encoded = blittable_bytes(rule_json)
    cdef BlittableValue rule = root_of(encoded, len(encoded))
    cdef list ids = []
    cdef Snapshot view
    cdef EntryKey key
    cdef Cursor marks
    cdef int code
    entry_key_start(&key, &rule, NULL)
    key.kind = ENTRY_MARK
    snapshot.enter()
    try:
        snapshot_view(&snapshot.snapshot, &view)
        code = seek_within(&marks, &view.tables.database, &key, KIND_KEY_SIZE)
        while code == OK and len(ids) <= count_max:
            code = entry_keys_append(&view, &marks, ids, count_max)
            code = code or stay_within(cursor_next(&marks), &marks, &key, KIND_KEY_SIZE)
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
    finally:
        snapshot.leave()
    return ids if len(ids) <= count_max else None


cdef int entry_keys_append(Snapshot* view, const Cursor* mark, list ids, Py_ssize_t count_max) except -1:
    """Append the lower-case ids in the entries of a mark, without reading their documents. Return an error code."""
    cdef EntryKey key
    cdef Cursor cursor
    memset(&key, 0, VALUE_KEY_SIZE)
    memcpy(&key, mark.key, min(mark.key_size, <size_t>VALUE_KEY_SIZE))
    key.kind = ENTRY_OF_DOCUMENT
    cdef int code = seek_within(&cursor, &view.tables.database, &key, VALUE_KEY_SIZE)
    while code == OK and len(ids) <= count_max:
        ids.append((<const char*>cursor.key)[VALUE_KEY_SIZE:cursor.key_size].decode())
        code = stay_within(cursor_next(&cursor), &cursor, &key, VALUE_KEY_SIZE)
    return OK if code == E_NOT_FOUND else code
