"""Keeps an archived document archived when it is written again.

Only the archival sweep archives a document. It sets the flag ITEM_ARCHIVED, and puts "@archived": true into the
metadata. Later versions inherit the flag as long as they keep that property. The property alone does not archive a
document, because an application may use the same name.
"""

from libc.stdint cimport uint64_t

from pynori_core.base cimport OK
from pynori_core.documents cimport CONFLICT_VERSIONS_MAX, ITEM_ARCHIVED, Item, conflict_read, metadata_get
from pynori_core.encoding cimport BLITTABLE_TRUE, BlittableValue


cdef int document_stay_archived(Writer* writer, Subject* subject) noexcept nogil:
    """Give the new version the flag if one of the versions that it replaces has it."""
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef BlittableValue mark
    cdef Item item
    cdef int count = 1
    cdef int index
    cdef int code = OK
    if not (subject.exists or subject.conflicted) or subject.body_size == 0 \
            or not metadata_get(subject.body, subject.body_size, "@archived", &mark) or mark.type != BLITTABLE_TRUE:
        return OK
    etags[0] = subject.entry.row_id
    if subject.conflicted:
        code = conflict_read(&writer.tables, subject.key, subject.key_size, etags, &count)
    for index in range(count):
        if code == OK:
            code = version_row(writer, etags[index], &item)
        if code == OK:
            subject.flags |= item.header.flags & ITEM_ARCHIVED
    return extension_sound(writer, code)
