"""Notes that Python keeps for its own bookkeeping: a command writes or erases one."""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t

from pynori_core.documents cimport ITEM_NOTE, CommandFailure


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
