"""Collects the *effects* of a transaction of a strong database: the changes that no frame of rows carries.

Ordinary replication sends the contents of attachments apart from the rows, and leaves each instance its own positions.
The members of a strong database must have the same contents, and the same HiLo positions. So an offer lists these
changes in their order (`gate.pyx`), and the other members repeat them (`pynori/strong/commits.py`).
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint16_t, uint32_t
from libc.string cimport memcmp, strlen

from pynori_core.base cimport output_append
from pynori_core.documents cimport Command

cdef enum EffectKind:
    EFFECT_CHUNK = 1                   # The key is a content's id and a chunk's name. Without a body, it is erased.
    EFFECT_POSITION = 2
    EFFECT_NOTE = 3                    # The key is an agreed note's id, a zero and its name (`agreed_notes.pyx`).

cdef struct EffectHeader:              # followed by the key and the body
    uint16_t kind
    uint16_t key_size
    uint32_t body_size

cdef const char* SHARED_POSITION_PREFIX = "hilo/"


cdef bint is_shared_position(const Command* command) noexcept nogil:
    cdef size_t size = strlen(SHARED_POSITION_PREFIX)
    return command.header.key_size >= size and memcmp(command.key, SHARED_POSITION_PREFIX, size) == 0


cdef void effect_of_position(Writer* writer, const Command* command) noexcept nogil:
    cdef EffectHeader header = EffectHeader(EFFECT_POSITION, command.header.key_size, command.header.body_size)
    if not writer.is_strong or writer.is_following or not is_shared_position(command):
        return
    output_append(writer.new_effects, &header, sizeof(EffectHeader))
    output_append(writer.new_effects, command.key, header.key_size)
    output_append(writer.new_effects, command.body, header.body_size)


cdef void effect_of_chunk(Writer* writer, const Owner* content, const uint8_t* name, size_t name_size,
                          const uint8_t* data, size_t size) noexcept nogil:
    cdef EffectHeader header = EffectHeader(EFFECT_CHUNK, <uint16_t>(content.key_size + name_size), <uint32_t>size)
    if not writer.is_strong or writer.is_following:
        return
    output_append(writer.new_effects, &header, sizeof(EffectHeader))
    output_append(writer.new_effects, content.key, content.key_size)
    output_append(writer.new_effects, name, name_size)
    output_append(writer.new_effects, data, size)
