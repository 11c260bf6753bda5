"""Reads replication conflicts for Python: the ids that are in conflict, and the competing versions of one id.

Each call takes its own snapshot. conflicts.pyx stores the etags of an id's versions, and this file loads those rows.

Changing only a document's extensions gives it a new version with the same content. Such a row keeps the change vector
and time of its content in its name field, which become `content_vector` and `content_modified`. For any other row,
these equal its own change vector and modification time.
"""

cimport cython
from libc.stdint cimport uint8_t

from pynori_core.base cimport E_CORRUPT, E_NOT_FOUND, OK
from pynori_core.trees cimport Cursor, Value, tree_get64


@cython.final
cdef class Version:
    """One of the versions of an id in conflict."""

    def __repr__(self):
        return f"Version({self.id!r} {self.change_vector})"


cdef int row_of(Snapshot* snapshot, uint64_t etag, Item* item) noexcept nogil:
    cdef Value row
    cdef int code = tree_get64(&snapshot.tables.items.rows, etag, &row)
    if code == OK:
        code = item_decode(&snapshot.txn, etag, &row, item)
    return E_CORRUPT if code == E_NOT_FOUND else code


cdef Version version_of(DocumentStore store, Snapshot* snapshot, const Item* item):
    cdef StreamItem read = stream_item(store, snapshot, item, FORM_FULL)
    cdef Version made = Version.__new__(Version)
    cdef char text[VECTOR_TEXT_MAX]
    cdef int count = content_vector_count(item.name_size)
    made.id = read.id
    made.change_vector = made.content_vector = read.change_vector
    made.last_modified = made.content_modified = read.last_modified
    if count:
        made.content_vector = text[:vector_format(content_vector(item.name), count, text)].decode("ascii")
        made.content_modified = time_object((<const ContentHeader*>item.name).last_modified)
    made.collection = read.collection
    made.etag = read.etag
    made.flags = read.flags
    made.json = read.json if item.body_size else None
    return made


cdef int read_versions(DocumentStore store, Snapshot* snapshot, const uint8_t* key, size_t key_size,
                       list found) except? -1:
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef Item item
    cdef int count = 0
    cdef int index
    cdef int code = conflict_read(&snapshot.tables, key, key_size, etags, &count)
    if code == E_NOT_FOUND:
        return OK
    for index in range(count):
        if code == OK:
            code = row_of(snapshot, etags[index], &item)
        if code == OK:
            found.append(version_of(store, snapshot, &item))
    return code


cdef int read_ids(Snapshot* snapshot, const uint8_t* after, size_t after_size, uint64_t count,
                  list found) except? -1:
    """Append up to `count` conflicted ids whose keys sort after `after`, each spelled as in its newest version."""
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef uint8_t behind[ID_KEY_SIZE_MAX + 1]
    cdef Cursor cursor
    cdef Item item
    cdef int versions = 0
    cdef size_t index
    cdef int code
    for index in range(after_size):
        behind[index] = after[index]
    behind[after_size] = 0             # appending a zero byte gives the smallest key that is greater
    code = conflict_seek(&cursor, &snapshot.tables, behind, after_size + 1 if after_size else 0)
    while code == OK and <uint64_t>len(found) < count:
        code = conflict_at(&cursor, &snapshot.tables, etags, &versions)
        if code == OK:
            code = row_of(snapshot, etags[versions - 1], &item)
        if code == OK:
            found.append(item.id[:item.header.id_size].decode("utf-8", "replace"))
            code = conflict_step(&cursor)
    return OK if code == E_NOT_FOUND else code


cdef int read_collections(DocumentStore store, Snapshot* snapshot, dict first_ids) except? -1:
    """Set the first conflicted id of each collection that one of the competing versions is in."""
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef uint8_t first_key = 0
    cdef Cursor cursor
    cdef Item item
    cdef StreamItem version
    cdef int count = 0
    cdef int index
    cdef int code = conflict_seek(&cursor, &snapshot.tables, &first_key, 0)
    while code == OK:
        code = conflict_at(&cursor, &snapshot.tables, etags, &count)
        for index in range(count):
            if code == OK:
                code = row_of(snapshot, etags[index], &item)
            if code == OK:
                version = stream_item(store, snapshot, &item, FORM_FULL)
                first_ids.setdefault(version.collection, version.id)
        if code == OK:
            code = conflict_step(&cursor)
    return OK if code == E_NOT_FOUND else code


# With `of_one`, return the versions of the id `text`. Otherwise return up to `count` conflicted ids after `text`.
cdef list read_conflicts(DocumentStore store, str text, bint of_one, uint64_t count):
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Snapshot snapshot
    cdef Text id = text_of(text)
    cdef list found = []
    cdef size_t key_size
    cdef int code
    if id.size > ID_SIZE_MAX:
        return found
    key_size = identifier_key(id.data, id.size, key)
    store_enter_or_raise(store)
    code = snapshot_begin(store, &snapshot)
    try:
        if code == OK:
            code = (read_versions(store, &snapshot, key, key_size, found) if of_one
                    else read_ids(&snapshot, key, key_size, count, found))
        if code != OK:
            raise snapshot_exception(&snapshot, code)
    finally:
        snapshot_end(&snapshot)
        store_leave_or_raise(store)
    return found


def conflict_versions(DocumentStore store not None, str id not None) -> list:
    """The versions of an id in conflict, oldest arrival first; none when it is in no conflict."""
    return read_conflicts(store, id, True, 0)


def conflicted_ids(DocumentStore store not None, str after not None, uint64_t count) -> list:
    """Up to `count` ids in conflict behind `after`, in the order of their lower-cased spelling."""
    return read_conflicts(store, after, False, count)
