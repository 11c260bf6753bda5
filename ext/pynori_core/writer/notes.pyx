"""Reads and writes *notes*, which are extension rows for the bookkeeping of one instance.

A note is found by an id and a name. The writer keeps counts in notes, such as the references to the content of an
attachment (`contents.pyx`). `notes_execute` is the command with which Python writes or erases any note.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy, strlen

from pynori_core.base cimport OK
from pynori_core.documents cimport ITEM_NOTE, CommandFailure, Item


cdef int count_read(Writer* writer, const char* id, const uint8_t* name, size_t size, uint64_t* count) noexcept nogil:
    cdef Item note
    cdef int code = row_find(writer, ITEM_NOTE, <const uint8_t*>id, strlen(id), name, size, &note)
    count[0] = 0
    if code == OK and note.body_size == sizeof(uint64_t):
        memcpy(count, note.body, sizeof(uint64_t))
    return code


cdef int count_write(Writer* writer, const char* id, const uint8_t* name, size_t size, uint64_t count) noexcept nogil:
    """Store a count. A count of 0 erases the note."""
    cdef Owner notes
    cdef int code = owner_open(writer, &notes, <const uint8_t*>id, strlen(id))
    if code != OK:
        return code
    if count == 0:
        return extension_erase(writer, &notes, ITEM_NOTE, name, size)
    return extension_put(writer, &notes, ITEM_NOTE, name, size, <const uint8_t*>&count, sizeof(uint64_t))


cdef int total_add(Writer* writer, const char* id, int change) noexcept nogil:
    """Change the count that an id has under the empty name by 1 or -1."""
    cdef uint64_t total
    cdef int code = count_read(writer, id, "", 0, &total)
    return code if code != OK or (total == 0 and change < 0) else count_write(writer, id, "", 0, total + change)


cdef int notes_execute(Writer* writer, Owner* owner, const uint8_t* payload, size_t size,
                       CommandFailure* failure) noexcept nogil:
    """The payload: the size of the name (u16), the name, the body. Without a body the note goes."""
    cdef size_t name_size = payload[0] | payload[1] << 8 if size >= 2 else 0
    cdef size_t offset = 2 + name_size
    if size < offset:
        return refuse_payload(failure)
    if size == offset:
        return extension_erase(writer, owner, ITEM_NOTE, payload + 2, name_size)
    return extension_put(writer, owner, ITEM_NOTE, payload + 2, name_size, payload + offset, size - offset)


HOOKS[<int>ITEM_NOTE].execute = notes_execute
