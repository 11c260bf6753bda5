"""Keeps the entries of the value indexes (`pynori_core.values`) in the transaction that writes a document.

**Invariant:** a built index has exactly the entries of its collection's documents. One that is being built has no
others, and has those of every document that was written since it was defined.
"""

from libc.stdint cimport uint8_t, uint32_t

from pynori_core.base cimport E_NOT_FOUND, OK, Output, likely, output_append, output_clear
from pynori_core.documents cimport ID_KEY_SIZE_MAX, Item, Text
from pynori_core.encoding cimport BlittableValue
from pynori_core.values cimport (
    INDEX_BUILT, INDEX_DROPPING, Entry, IndexedVersion, IndexRecord, RecordWalk, collection_key_read, entries_read,
    entry_add, entry_key, entry_remove, indexed_version, records_first, records_next, schedule_follow, values_create,
    values_open,
)


cdef inline IndexedVersion no_version() noexcept nogil:
    return IndexedVersion(Text(NULL, 0), Text(NULL, 0), 0)


cdef int values_tree_create(Writer* writer) noexcept nogil:
    """Open or create the tree, in order to change its records."""
    cdef int code = values_create(writer_txn(writer), &writer.values.tree)
    writer.values.presence = TREE_OPEN if code == OK else TREE_UNKNOWN
    writer.values.collection = 0
    return code


cdef int values_tree_open(Writer* writer) noexcept nogil:
    """Return E_NOT_FOUND if the database has never had a value index."""
    cdef int code
    if writer.values.presence == TREE_UNKNOWN:
        code = values_open(writer_txn(writer), &writer.values.tree)
        if code != OK and code != E_NOT_FOUND:
            return code
        writer.values.presence = TREE_OPEN if code == OK else TREE_MISSING
    return OK if writer.values.presence == TREE_OPEN else E_NOT_FOUND


cdef int records_load(Writer* writer, uint32_t collection) noexcept nogil:
    """Fill `writer.values.records` with the indexes of a collection."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Text collection_key = Text(&key[0], 0)
    cdef RecordWalk walk
    if likely(writer.values.collection == collection):
        return OK
    writer.values.collection = 0
    output_clear(&writer.values.records)
    cdef int code = values_tree_open(writer)
    code = code or collection_key_read(&writer.tables, collection, key, &collection_key.size)
    code = code or (records_first(&walk, &writer.values.tree, collection_key) if collection_key.size else E_NOT_FOUND)
    while code == OK:
        if walk.record.state != INDEX_DROPPING:
            output_append(&writer.values.records, walk.record, walk.record.size)
        code = records_next(&walk, collection_key)
    if code != E_NOT_FOUND or writer.values.records.failure != OK:
        return writer.values.records.failure or code
    writer.values.collection = collection
    return OK


cdef int values_release(Writer* writer, Subject* subject) noexcept nogil:
    """Remove the entries of the stored document, which is about to leave its collection."""
    cdef IndexedVersion before
    cdef bint is_shared = False
    if not subject.exists:
        return OK
    cdef int code = records_load(writer, subject.cover.collection)
    if code != OK or writer.values.records.size == 0:
        return code
    code = stored_version_read(writer, subject, &before)
    return code or entries_replace(writer, subject, before, no_version(), &is_shared)


cdef int values_follow(Writer* writer, Subject* subject, uint32_t collection, bint may_refuse) noexcept nogil:
    """Change the entries for a document or tombstone that is about to be written, and apply the unique rules to it."""
    cdef IndexedVersion before = no_version()
    cdef IndexedVersion after = IndexedVersion(Text(subject.body, subject.body_size), Text(subject.id, subject.id_size),
                                               subject.flags)
    cdef BlittableValue rules = root_of(NULL, 0)
    cdef bint stays = subject.exists and subject.cover.collection == collection
    cdef bint is_shared = False
    cdef int code = (OK if stays else values_release(writer, subject)) or records_load(writer, collection)
    if code == OK and writer.unique.rules.size != 0:
        code = unique_rules_of(writer, collection, &rules)
    if code != OK or likely(writer.values.records.size == 0 and rules.type == 0):
        return code
    if stays:
        code = stored_version_read(writer, subject, &before)
    code = code or entries_replace(writer, subject, before, after, &is_shared)
    return code or suspects_note(writer, subject, collection, &rules, root_of(before.body.data, before.body.size),
                                 is_shared, may_refuse)


cdef inline int stored_version_read(Writer* writer, Subject* subject, IndexedVersion* version) noexcept nogil:
    """Its body stays valid while entries are changed, since those are in another tree."""
    cdef Item item
    cdef int code = subject_row(writer, subject, &item)
    if code == OK:
        version[0] = indexed_version(&item)
    return code


cdef int entries_replace(Writer* writer, const Subject* subject, IndexedVersion before, IndexedVersion after,
                         bint* is_shared) noexcept nogil:
    """Change the entries of a document in each index of `writer.values.records`."""
    cdef ValueState* values = &writer.values
    cdef const IndexRecord* index
    cdef size_t offset = 0
    cdef int code = OK
    while code == OK and offset < values.records.size:
        index = <const IndexRecord*>(values.records.data + offset)
        offset += index.size
        code = (version_entries_read(values, &values.old_entries, index, subject, before)
                or version_entries_read(values, &values.new_entries, index, subject, after))
        if code == OK and not (index.state == INDEX_BUILT and are_same_bytes(&values.old_entries, &values.new_entries)):
            code = entries_write(values, index, is_shared)
    return code


cdef inline int version_entries_read(ValueState* values, Output* entries, const IndexRecord* index,
                                     const Subject* subject, IndexedVersion version) noexcept nogil:
    if version.body.size == 0:
        output_clear(entries)
        return OK
    return entries_read(entries, index, version, Text(subject.key, subject.key_size), &values.work)


cdef int entries_write(ValueState* values, const IndexRecord* index, bint* is_shared) noexcept nogil:
    cdef const Entry* entry
    cdef size_t offset = 0
    cdef int code = OK
    while code == OK and offset < values.old_entries.size:
        entry = <const Entry*>(values.old_entries.data + offset)
        offset += sizeof(Entry) + entry.key_size
        code = entry_remove(&values.tree, index, Text(entry_key(entry), entry.key_size), entry.value)
    offset = 0
    while code == OK and offset < values.new_entries.size:
        entry = <const Entry*>(values.new_entries.data + offset)
        offset += sizeof(Entry) + entry.key_size
        code = entry_add(&values.tree, index, Text(entry_key(entry), entry.key_size), entry.value, is_shared)
    return code


cdef inline int expiry_follow(Writer* writer, const Subject* subject, size_t body_size) noexcept nogil:
    """Change the schedule of expiries for a version that is about to be written. A conflict has the size 0."""
    return schedule_follow(&writer.schedule, Text(subject.key, subject.key_size), Text(subject.body, body_size))
