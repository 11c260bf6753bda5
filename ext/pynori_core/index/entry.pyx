"""Splits the stored record of an index entry into its parts, without copying them.

A record is the document id and the fields, each preceded by its size as a varint, and then a byte that says whether
stored values follow. entry.pxd gives the full layout. A malformed record gives E_CORRUPT.
"""


cdef int entry_open(const uint8_t* data, size_t size, EntryView* view) noexcept nogil:
    cdef const uint8_t* here = data
    cdef const uint8_t* end = data + size
    cdef uint64_t length
    if not varint_read(&here, end, &length) or length > <uint64_t>(end - here):
        return E_CORRUPT
    view.id = here
    view.id_size = <size_t>length
    here += length
    if not varint_read(&here, end, &length) or length > <uint64_t>(end - here):
        return E_CORRUPT
    view.fields = here
    view.fields_end = here + length
    here += length
    if here == end or here[0] > 1:
        return E_CORRUPT
    view.stored = here + 1 if here[0] else NULL
    view.stored_size = end - here - 1
    return OK
