"""Records which deletions have been purged, in the transaction that purges them.

The *horizon* of a collection is the highest etag of its purged tombstones and departures, together with their merged
change vectors. Collection 0 has that of all tombstones. `pynori/documents/horizons.py` reads them.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf

from pynori_core.base cimport E_NOT_FOUND, OK
from pynori_core.documents cimport (
    DATABASE_ID_SIZE, VECTOR_ENTRIES_MAX, Departure, Item, PurgeOrder, VectorEntry, departure_next, identifier_key,
    item_vector, position_read, position_write,
)

cdef enum:
    HORIZON_NAME_SIZE_MAX = 64

cdef const char* HORIZON_DIGITS = "0123456789abcdef"


cdef int position_advance(Writer* writer, const char* name, size_t size, uint64_t value) noexcept nogil:
    cdef uint64_t stored = 0
    cdef int code = position_read(&writer.tables, <const uint8_t*>name, size, &stored)
    if code != OK and code != E_NOT_FOUND:
        return code
    if stored >= value:
        return OK
    return position_write(&writer.tables, <const uint8_t*>name, size, <const uint8_t*>&value)


cdef int horizon_advance(Writer* writer, uint32_t collection, uint64_t etag, const Item* item) noexcept nogil:
    """Make the horizon of a collection include an etag and the change vector of an item."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef char name[HORIZON_NAME_SIZE_MAX]
    cdef int count = item_vector(&writer.tables, item, vector)
    cdef int size = snprintf(name, sizeof(name), "purged/%u/", collection)
    cdef int code = position_advance(writer, name, size, etag)
    cdef int entry, i
    for entry in range(count):
        for i in range(DATABASE_ID_SIZE):
            name[size + 2 * i] = HORIZON_DIGITS[vector[entry].id[i] >> 4]
            name[size + 2 * i + 1] = HORIZON_DIGITS[vector[entry].id[i] & 15]
        code = code or position_advance(writer, name, size + 2 * DATABASE_ID_SIZE, vector[entry].etag)
    return code


cdef int horizon_note_tombstone(Writer* writer, const Item* item) noexcept nogil:
    return (horizon_advance(writer, item.header.collection, item.etag, item)
            or horizon_advance(writer, 0, item.etag, item))


cdef int horizon_note_departure(Writer* writer, const Departure* departure) noexcept nogil:
    """Note a departure as a change feed reports it: with the id's newest version, and not if the id has returned."""
    cdef Subject subject
    cdef Item newest
    subject.key = writer.key
    subject.key_size = identifier_key(departure.id, departure.id_size, writer.key)
    cdef int code = subject_find(writer, &subject)
    if code != OK or not subject.found:
        return code
    code = version_row(writer, subject.entry.row_id, &newest)
    if code != OK or newest.header.collection == departure.collection:
        return code
    return horizon_advance(writer, departure.collection, departure.etag, &newest)


cdef int horizon_note_departures(Writer* writer, const PurgeOrder* order) noexcept nogil:
    """Note the departures that `departures_purge` is about to drop."""
    cdef Departure departure
    cdef uint32_t collection = 0
    cdef uint64_t etag = 0
    cdef uint64_t count = 0
    cdef int code = OK
    while code == OK and count < order.count_max:
        code = departure_next(&writer.tables, collection, etag, True, &departure)
        if code != OK:
            break
        if departure.etag > order.etag_max:
            collection = departure.collection + 1
            etag = 0
            continue
        collection = departure.collection
        etag = departure.etag + 1
        count += 1
        code = horizon_note_departure(writer, &departure)
    return OK if code == E_NOT_FOUND else code
