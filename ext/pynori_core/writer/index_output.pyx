"""Keeps the output documents of indexes apart from the agreed documents of a strong database.

Each member's indexes write their output in their own time, outside the sequence of commits. **Invariant:** that never
changes an agreed document, so all members have the same ones. A put that would take an id from an index is refused.
Deletions pass, since the output of a deleted index must be removable.
"""

from pynori_core.base cimport E_INVALID, OK, error_set
from pynori_core.documents cimport ITEM_FROM_INDEX, Command, CommandFailure, Item


cdef int output_check(Writer* writer, const Command* command, Subject* subject, bint* is_skipped,
                      CommandFailure* failure) noexcept nogil:
    """Decide whether a put or a deletion may replace what is stored. One of an index is skipped if it may not."""
    cdef bint is_from_index = command.header.flags & ITEM_FROM_INDEX
    cdef Item item
    is_skipped[0] = is_from_index and subject.conflicted
    if not subject.exists or not (is_from_index or subject.body_size):
        return OK
    cdef int code = subject_row(writer, subject, &item)
    if code != OK:
        return code
    if not item.header.flags & ITEM_FROM_INDEX:
        is_skipped[0] = is_from_index
    elif not is_from_index:
        error_set(&failure.detail, E_INVALID, b"document '%.*s' is the output of an index, which cannot be changed in "
                  b"a strong database", shown_size(subject.id, subject.id_size), subject.id)
        return E_INVALID
    return OK
