"""Lets a put *move* a document to another collection, with its extensions (`pynori/api/renaming.py`).

Such a put expects a change vector, and the list `@former-collections` in its metadata ends with the name of the
collection that the document is in. Nothing is deleted. Other instances receive ordinary versions.

The row of an extension names a collection too, by which indexes, ETL and exports select it. So it is written again. It
keeps its time, and therefore loses against a concurrent change of the row. Revisions stay as they are.
"""

from libc.stdint cimport uint8_t, uint32_t

from pynori_core.base cimport E_NOT_FOUND, OK
from pynori_core.conditions cimport element_of
from pynori_core.documents cimport (
    COLLECTION_NAME_SIZE_MAX, EXPECT_VECTOR, ID_KEY_SIZE_MAX, ITEM_ATTACHMENT, ITEM_COUNTER, ITEM_SEGMENT,
    CollectionRecord, Command, ExtensionWalk, collection_read, extension_next, extension_resume, identifier_key,
    key_order, metadata_get,
)
from pynori_core.encoding cimport BlittableValue, blittable_count, blittable_string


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
    return owner_open(writer, &owner, command.id, command.header.id_size) \
        or rows_move(writer, &owner, ITEM_ATTACHMENT) or rows_move(writer, &owner, ITEM_COUNTER) \
        or rows_move(writer, &owner, ITEM_SEGMENT)


cdef int rows_move(Writer* writer, Owner* owner, uint8_t kind) noexcept nogil:
    cdef ExtensionWalk walk
    owner_walk(writer, owner, kind, &walk)
    cdef int code = extension_next(&walk)
    while code == OK:
        extension_resume(&walk)
        code = extension_renew(writer, owner, &walk.item, NULL, 0) or extension_next(&walk)
    return OK if code == E_NOT_FOUND else code
