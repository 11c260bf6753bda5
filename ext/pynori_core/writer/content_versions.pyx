"""Tracks which version of a document last changed its content, as opposed to its extensions.

Adding a counter or an attachment writes a new version of the document, although its content stays the same. Such a
row remembers its *content version*: the change vector and time of the version that wrote the content. It is stored
in the row's name. A row without a name is its own content version. `documents/tables.pxd` describes the bytes.

When a rule merges two versions, the outcome keeps the content version of the winner. So neither a change of
extensions, nor a merge, counts as a change of the content.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t
from libc.string cimport memcpy

from pynori_core.documents cimport (
    ITEM_FROM_CLUSTER, VECTOR_ENTRIES_MAX, VECTOR_OLDER, ContentHeader, Item, VectorEntry, content_vector_count,
    item_vector, vector_compare, vector_merge,
)

cdef packed struct ContentVersion:     # begins with the name of a row
    ContentHeader header
    VectorEntry vector[VECTOR_ENTRIES_MAX]
    int count


cdef void content_of_row(Writer* writer, const Item* item, ContentVersion* content) noexcept nogil:
    content.count = content_vector_count(item.name_size)
    if content.count:
        memcpy(content, item.name, content_size(content))
    else:
        content.header = ContentHeader(item.header.last_modified, item.header.flags & ITEM_FROM_CLUSTER)
        content.count = item_vector(&writer.tables, item, content.vector)


cdef inline size_t content_size(const ContentVersion* content) noexcept nogil:
    return sizeof(ContentHeader) + content.count * sizeof(VectorEntry)


cdef void content_join(ContentVersion* content, const VectorEntry* vector, int count) noexcept nogil:
    """Merge a vector into the content version. It fits if the two full change vectors did, as they cover these."""
    content.count = max(0, vector_merge(content.vector, content.count, VECTOR_ENTRIES_MAX - 1, vector, count))


cdef void content_give(Writer* writer, Subject* subject, const ContentVersion* content,
                       int vector_count) noexcept nogil:
    """Store `content` as the new row's name if it is older than the row's own vector, which is in writer.vector."""
    subject.name = <const uint8_t*>content
    subject.name_size = 0
    if content.count and vector_compare(content.vector, content.count, writer.vector,
                                        vector_in_full(writer, subject.etag, vector_count)) == VECTOR_OLDER:
        subject.name_size = content_size(content)
