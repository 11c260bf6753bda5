"""Deletes the documents whose ids begin with a prefix.

The writer finds them itself, so that the deletion also takes those that were written while its request waited.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint16_t
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport E_NOT_FOUND, OK, Output
from pynori_core.documents cimport (
    COMMAND_DELETE, ID_KEY_SIZE_MAX, INDEX_ID, ITEM_DOCUMENT, KEY_OF_VECTOR, Command, CommandFailure, CommandHeader,
    Cover, ResultHeader, kind_known,
)
from pynori_core.trees cimport Cursor, IndexEntry, Value, cursor_init, cursor_next, cursor_seek, cursor_value


cdef int delete_prefix(Writer* writer, const Command* command, Output* results, CommandFailure* failure) noexcept nogil:
    """Execute a COMMAND_DELETE_PREFIX. It has one result, which says whether there was a document."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef size_t key_size = command.header.body_size
    cdef size_t result_start = results.size
    cdef bint has_deleted = False
    cdef int code
    memcpy(key, command.body, key_size)
    while True:
        code = next_with_prefix(writer, command.body, command.header.body_size, key, &key_size)
        if code == E_NOT_FOUND:
            break
        if code == OK:
            code = delete_by_key(writer, key, key_size, results, failure)
        if code != OK:
            return code
        results.size = result_start
        has_deleted = True
    code = result_nothing(command, results)
    if code == OK:
        (<ResultHeader*>(results.data + result_start)).deleted = has_deleted
    return code


cdef int next_with_prefix(Writer* writer, const uint8_t* prefix, size_t prefix_size, uint8_t* key,
                          size_t* key_size) noexcept nogil:
    """Replace `key` by the first key from there on that is a document's and has the prefix. E_NOT_FOUND: none is.

    Each call seeks anew, because a write invalidates cursors.
    """
    cdef Cursor cursor
    cdef Value value
    cdef IndexEntry entry
    cdef uint8_t kind
    cdef int code
    cursor_init(&cursor, &writer.tables.items.indexes[INDEX_ID])
    code = cursor_seek(&cursor, key, key_size[0])
    while code == OK:
        if cursor.key_size < prefix_size or memcmp(cursor.key, prefix, prefix_size) or cursor.key[0] >= KEY_OF_VECTOR:
            return E_NOT_FOUND
        code = cursor_value(&cursor, &value)
        if code != OK:
            return code
        memcpy(&entry, value.data, sizeof(IndexEntry))
        kind = (<Cover*>entry.cover).kind
        if not kind_known(kind):
            return entry_refuse(writer_txn(writer), &entry)
        if kind == ITEM_DOCUMENT:
            if cursor.key_size > ID_KEY_SIZE_MAX:
                return broken(writer, b"the key of a document is too long")
            memcpy(key, cursor.key, cursor.key_size)
            key_size[0] = cursor.key_size
            return OK
        code = cursor_next(&cursor)
    return code


cdef int delete_by_key(Writer* writer, const uint8_t* key, size_t key_size, Output* results,
                       CommandFailure* failure) noexcept nogil:
    """Delete a document that exists. The key can stand for its id, since a deletion keeps the stored spelling."""
    cdef CommandHeader header
    cdef Command deletion
    memset(&header, 0, sizeof(CommandHeader))
    header.kind = COMMAND_DELETE
    header.id_size = <uint16_t>key_size
    header.key_size = <uint16_t>key_size
    memset(&deletion, 0, sizeof(Command))
    deletion.header = &header
    deletion.id = key
    deletion.key = key
    return delete(writer, &deletion, results, failure)
