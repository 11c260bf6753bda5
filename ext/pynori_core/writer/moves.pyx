"""Lets a put *move* a document to another collection, with its extensions (`pynori/parts/collections/`).

Such a put expects a change vector, and the list `@former-collections` in its metadata ends with the name of the
collection that the document is in. Nothing is deleted. Other instances receive ordinary versions.

The row of an extension names a collection too, by which indexes and ETL select it. On every instance, that is the
collection which its document has there:

- A move writes the rows again. They keep their times, and therefore lose against concurrent changes.
- A row that arrives takes the collection of its document (`extension_receive`).
- A document that arrives *relabels* the rows of another collection. They keep their change vectors, so instances that
  disagree about the document for a while do not send them back and forth.

Revisions stay as they are. The moved version becomes a revision before it is replaced, if there are older ones, since
its mark tells where those belong (`pynori/documents/renamed_revisions.py`).
"""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcpy

from pynori_core.base cimport E_NOT_FOUND, OK, output_append, output_clear
from pynori_core.conditions cimport element_of
from pynori_core.documents cimport (
    COLLECTION_NAME_SIZE_MAX, EXPECT_VECTOR, ID_KEY_SIZE_MAX, ITEM_ATTACHMENT, ITEM_COUNTER, ITEM_RESOLVED,
    ITEM_SEGMENT, VECTOR_ENTRIES_MAX, CollectionRecord, Command, ExtensionWalk, Item, VectorEntry, collection_read,
    extension_next, extension_resume, identifier_key, item_vector, key_order, metadata_get,
)
from pynori_core.encoding cimport BlittableValue, blittable_count, blittable_string

ctypedef int (*RowMove)(Writer* writer, Owner* owner, const Item* row) noexcept nogil


cdef bint is_move(Writer* writer, const Command* command, const Subject* subject, uint32_t collection) noexcept nogil:
    cdef CollectionRecord record
    cdef BlittableValue names
    cdef const uint8_t* stored_name
    cdef const uint8_t* given_name
    cdef size_t stored_size, given_size
    if not subject.exists or subject.cover.collection == collection or command.header.expected != EXPECT_VECTOR:
        return False
    if not metadata_get(subject.body, subject.body_size, "@former-collections", &names) or not blittable_count(&names):
        return False
    cdef BlittableValue last = element_of(&names, blittable_count(&names) - 1)
    return blittable_string(&last, &given_name, &given_size) == OK \
        and collection_read(&writer.tables, subject.cover.collection, &record, &stored_name, &stored_size) == OK \
        and names_one_collection(given_name, given_size, stored_name, stored_size)


cdef bint names_one_collection(const uint8_t* first, size_t first_size, const uint8_t* second,
                               size_t second_size) noexcept nogil:
    cdef uint8_t first_key[ID_KEY_SIZE_MAX]
    cdef uint8_t second_key[ID_KEY_SIZE_MAX]
    if not first_size or max(first_size, second_size) > COLLECTION_NAME_SIZE_MAX:
        return False
    return key_order(first_key, identifier_key(first, first_size, first_key),
                     second_key, identifier_key(second, second_size, second_key)) == 0


cdef int extensions_move(Writer* writer, const Command* command) noexcept nogil:
    """Bring the extensions of a document that has moved into its new collection."""
    cdef Owner owner
    return owner_open(writer, &owner, command.id, command.header.id_size) or rows_move(writer, &owner, row_renew)


cdef int extensions_relabel(Writer* writer, Owner* owner) noexcept nogil:
    """Give the extensions the collection of a version that was made elsewhere. Restores writer.vector."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    memcpy(vector, writer.vector, sizeof(vector))
    cdef int code = rows_move(writer, owner, row_relabel)
    memcpy(writer.vector, vector, sizeof(vector))
    return code


cdef int rows_move(Writer* writer, Owner* owner, RowMove move) noexcept nogil:
    return kind_move(writer, owner, ITEM_ATTACHMENT, move) or kind_move(writer, owner, ITEM_COUNTER, move) \
        or kind_move(writer, owner, ITEM_SEGMENT, move)


cdef int kind_move(Writer* writer, Owner* owner, uint8_t kind, RowMove move) noexcept nogil:
    cdef ExtensionWalk walk
    owner_walk(writer, owner, kind, &walk)
    cdef int code = extension_next(&walk)
    while code == OK:
        if walk.item.header.collection != owner.collection:
            extension_resume(&walk)
            code = move(writer, owner, &walk.item)
        code = code or extension_next(&walk)
    return OK if code == E_NOT_FOUND else code


cdef int row_renew(Writer* writer, Owner* owner, const Item* row) noexcept nogil:
    return extension_renew(writer, owner, row, NULL, 0)


cdef int row_relabel(Writer* writer, Owner* owner, const Item* row) noexcept nogil:
    """Store a row again. As after a merge, ITEM_RESOLVED says that its vector does not tell of this write."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef int count = item_vector(&writer.tables, row, vector)
    output_clear(&writer.listed)
    output_append(&writer.listed, row.body, row.body_size)
    cdef Arrival copy = Arrival(row.header.kind, row.name, row.name_size, writer.listed.data, writer.listed.size,
                                &vector[0], count, row.header.last_modified, row.header.flags | ITEM_RESOLVED)
    return writer.listed.failure or extension_store(writer, owner, &copy)
