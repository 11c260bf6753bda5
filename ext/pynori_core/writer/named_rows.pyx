"""Helpers that counters and attachments share: case-insensitive lookup by name, and errors that name the row.

A `Spelt` holds a name or an id both as the user spelled it and as its lower-cased key.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t

from pynori_core.base cimport E_INVALID, E_NOT_FOUND, OK, error_set
from pynori_core.documents cimport (
    ID_SIZE_MAX, REFUSAL_NO_DOCUMENT, CommandFailure, Item, extension_find, identifier_key,
)

cdef enum:
    SHOWN_SIZE_MAX = 64                # bytes of a name or an id in a refusal, which has to hold both
    REFUSAL_COUNTER_OVERFLOW = 10      # `refusal_name` lists all refusals
    REFUSAL_NO_ATTACHMENT = 11
    REFUSAL_COUNTER_MOVED = 12

cdef struct Spelt:                     # a name or an id
    const uint8_t* text
    size_t size
    uint8_t key[768]                   # ID_KEY_SIZE_MAX
    size_t key_size


cdef bint spelt_set(Spelt* spelt, const uint8_t* text, size_t size) noexcept nogil:
    """Fill in the spelling and its key. Return False if the text is empty or too long to be a name."""
    spelt.text = text
    spelt.size = size
    spelt.key_size = identifier_key(text, size, spelt.key) if 0 < size <= ID_SIZE_MAX else 0
    return spelt.key_size > 0


cdef int shown_size(const uint8_t* text, size_t size) noexcept nogil:
    """How many bytes of a text a refusal shows: whole characters."""
    if size > SHOWN_SIZE_MAX:
        size = SHOWN_SIZE_MAX
        while size and text[size] & 0xC0 == 0x80:
            size -= 1
    return <int>size


cdef int row_find(Writer* writer, uint8_t kind, const uint8_t* key, size_t key_size, const uint8_t* name,
                  size_t name_size, Item* item) noexcept nogil:
    """As extension_find, but a missing row looks like a deletion."""
    cdef int code = extension_find(&writer.tables, kind, key, key_size, name, name_size, item)
    if code != E_NOT_FOUND:
        return code
    item.body = NULL
    item.body_size = 0
    return OK


cdef int refuse_named(CommandFailure* failure, int code, const char* format, const Spelt* name, const uint8_t* id,
                      size_t id_size) noexcept nogil:
    """Set the error and return its code. `format` has a %.*s for the name, and then one for the id."""
    error_set(&failure.detail, code, format, shown_size(name.text, name.size), name.text, shown_size(id, id_size), id)
    return code


cdef int document_require(Writer* writer, Owner* owner, const char* what, const Spelt* name,
                          CommandFailure* failure) noexcept nogil:
    """As owner_require, and says for what the document is needed."""
    if owner.exists or owner.conflicted:
        return owner_require(writer, owner, failure)
    error_set(&failure.detail, E_INVALID, b"Document '%.*s' does not exist. Cannot operate on %s of a missing document "
              b"('%.*s').", shown_size(owner.id, owner.id_size), owner.id, what, shown_size(name.text, name.size),
              name.text)
    failure.detail.offset = REFUSAL_NO_DOCUMENT
    return E_INVALID


cdef int refuse_payload(CommandFailure* failure) noexcept nogil:
    error_set(&failure.detail, E_INVALID, b"the payload of the command is malformed")
    return E_INVALID
