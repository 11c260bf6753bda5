"""Puts the documents that a script has changed into a batch, each with the change vector that was read.

A document that the script has left as it was must not be written again. So `change_parse` compares the old and the
new JSON, first as text, and then as parsed values. The change vector in each put makes it fail if somebody else has
changed the document since it was read.
"""

from libc.stdlib cimport calloc, free

from pynori_core.documents cimport VECTOR_ENTRIES_MAX, DocumentTables, Item, StoredDocument, item_vector
from pynori_core.encoding cimport blittable_equal, blittable_get

cdef enum Difference:
    NOT_A_DOCUMENT, SAME, DIFFERENT

cdef struct Change:
    const DocumentTables* tables
    const Item* item
    Span before                    # the item's JSON
    Span after


def put_changed(Batch batch not None, tuple documents not None, tuple texts not None):
    """Add a put for each StoredDocument that differs from its new JSON. False: one cannot be put; drop the batch."""
    cdef Py_ssize_t count = min(len(documents), len(texts))
    cdef Py_ssize_t index
    cdef Builders builders
    cdef StoredDocument document
    cdef bytes before, after
    cdef Change* changes = <Change*>calloc(count + 1, sizeof(Change))
    if changes == NULL:
        raise MemoryError
    try:
        batch.check_handed_over()
        for index in range(count):
            document, after = documents[index], texts[index]
            before = document.json  # which the document keeps
            if document.form != FORM_FULL:
                return False
            changes[index] = Change(&document.store.tables, &document.item, Span(before, len(before)),
                                    Span(after, len(after)))
        builders_borrow(&builders)
        index = 0
        with nogil:
            while index < count and change_put(batch, &changes[index], &builders):
                index += 1
        builders_return(&builders)
        return index == count
    finally:
        free(changes)


cdef bint change_put(Batch batch, const Change* change, Builders* builders) noexcept nogil:
    cdef VectorEntry entries[VECTOR_ENTRIES_MAX]
    cdef char vector[VECTOR_TEXT_MAX]
    cdef CommandParts parts
    cdef Difference difference = change_parse(change, builders)
    if difference != DIFFERENT:
        return difference == SAME
    memset(&parts, 0, sizeof(CommandParts))
    parts.kind = COMMAND_PUT
    parts.id, parts.id_size = change.item.id, change.item.header.id_size
    parts.expected = vector
    parts.expected_size = vector_format(entries, item_vector(change.tables, change.item, entries), vector)
    return batch_add(batch, &parts, builders.document)


cdef Difference change_parse(const Change* change, Builders* builders) noexcept nogil:
    """Compare the old and the new JSON. If the result is DIFFERENT, `builders.document` has the new document."""
    cdef BlittableValue before, after
    if spells(change.before, <const char*>change.after.data, change.after.size):
        return SAME
    if not parses(builders.document, change.after, JSON_DOCUMENT | JSON_FINITE, &after):
        return NOT_A_DOCUMENT
    if surely_differs(change.item, &after):
        return DIFFERENT
    if not (parses(builders.other, change.before, 0, &before) and parses(builders.document, change.after, 0, &after)):
        return NOT_A_DOCUMENT
    if blittable_equal(&before, &after):
        return SAME
    return DIFFERENT if parses(builders.document, change.after, JSON_DOCUMENT | JSON_FINITE, &after) else NOT_A_DOCUMENT


cdef bint parses(Builder* builder, Span text, uint32_t flags, BlittableValue* root) noexcept nogil:
    if json_parse(builder, text.data, text.size, flags, NULL, NULL) != OK:
        return False
    return blittable_root(builder.data, builder.size, root) == OK


cdef bint surely_differs(const Item* item, const BlittableValue* after) noexcept nogil:
    """Test cheaply whether the stored body differs. If not, the caller compares the JSON with all its metadata."""
    cdef BlittableValue stored, metadata
    if item.header.flags != 0 or blittable_root(item.body, item.body_size, &stored) != OK:
        return False
    return blittable_get(&stored, "@metadata", 9, &metadata) == OK and not blittable_equal(&stored, after)
