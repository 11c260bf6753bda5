"""Stores the bytes of attachments in chunks, counts the references to them, and drops unused ones.

A *content* is identified by its digest, and each of its chunks is a row. Notes (`notes.pyx`) record either that it
is used, with a count of references, or that it is unused. Removing the last reference deletes nothing, because the
content may have gigabytes and somebody may still be reading it. The sweeper in pynori/documents/contents.py drops
unused contents later, a few chunks at a time.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport E_INVALID, E_NOT_FOUND, OK, error_set, load32, store64_be
from pynori_core.documents cimport (
    CHUNK_SIZE, DIGEST_SIZE, ITEM_CONTENT, CommandFailure, ContentName, ExtensionWalk, Item,
    extension_next, extension_resume,
)

cdef enum:
    CONTENT_ID_SIZE = 64               # the digest in hexadecimal
    CHUNK_NAME_SIZE = 4                # its number, big endian
    CHUNKS_DROPPED_MAX = 16            # by one command

cdef const char* CONTENTS_USED = "contents/used"
cdef const char* CONTENTS_UNUSED = "contents/unused"
cdef const char* CONTENTS_TOTAL = "contents/total"
cdef const char* CONTENT_ID_DIGITS = "0123456789abcdef"


cdef int content_retain(Writer* writer, const uint8_t* digest, int change) noexcept nogil:
    """Add (1) or remove (-1) a reference. `digest` must not point into a page, since writes move its bytes."""
    cdef uint64_t count
    cdef int code = count_read(writer, CONTENTS_USED, digest, DIGEST_SIZE, &count)
    if code != OK or (count == 0 and change < 0):
        return code
    code = count_write(writer, CONTENTS_USED, digest, DIGEST_SIZE, count + change)
    if code != OK or (count and count + change):
        return code
    code = count_write(writer, CONTENTS_UNUSED, digest, DIGEST_SIZE, change < 0)
    return code if code != OK else total_add(writer, CONTENTS_TOTAL, change)


cdef int chunk_store(Writer* writer, Owner* content, const uint8_t* name, const uint8_t* data,
                     size_t size) noexcept nogil:
    """Write a chunk unless it is there. Without data: E_NOT_FOUND unless it is there."""
    cdef Item chunk
    cdef int code = row_find(writer, ITEM_CONTENT, content.key, content.key_size, name, CHUNK_NAME_SIZE, &chunk)
    if size:
        effect_of_chunk(writer, content, name, CHUNK_NAME_SIZE, data, size)
    if code != OK or chunk.body_size:
        return code
    return extension_put(writer, content, ITEM_CONTENT, name, CHUNK_NAME_SIZE, data, size) if size else E_NOT_FOUND


cdef int content_complete(Writer* writer, const ContentName* named, const uint8_t* data, size_t size) noexcept nogil:
    """`chunk_store` for the last chunk, which is written last and dropped first."""
    cdef uint8_t id[CONTENT_ID_SIZE]
    cdef uint8_t name[CHUNK_NAME_SIZE]
    cdef Owner content
    cdef int index, code
    if named.size == 0:
        return OK
    for index in range(CONTENT_ID_SIZE):
        id[index] = CONTENT_ID_DIGITS[named.digest[index // 2] >> (0 if index % 2 else 4) & 15]
    for index in range(CHUNK_NAME_SIZE):
        name[index] = <uint8_t>((named.size - 1) // CHUNK_SIZE >> 24 - 8 * index)
    code = owner_open(writer, &content, id, CONTENT_ID_SIZE)
    return code if code != OK else chunk_store(writer, &content, name, data, size)


cdef int contents_execute(Writer* writer, Owner* content, const uint8_t* payload, size_t size,
                          CommandFailure* failure) noexcept nogil:
    """The payload is the digest, then the name and the bytes of a chunk to store. The digest alone drops chunks."""
    cdef size_t offset = DIGEST_SIZE + CHUNK_NAME_SIZE
    cdef uint64_t count
    cdef int code
    if size == offset and writer.is_following:
        return chunk_erase(writer, content, payload)
    if size != DIGEST_SIZE and not offset < size <= offset + CHUNK_SIZE:
        return refuse_payload(failure)
    code = count_read(writer, CONTENTS_USED, payload, DIGEST_SIZE, &count)
    if code != OK:
        return code
    if size == DIGEST_SIZE:
        code = E_NOT_FOUND if count else content_drop(writer, content)
        return count_write(writer, CONTENTS_UNUSED, payload, DIGEST_SIZE, 0) if code == E_NOT_FOUND else code
    if writer.is_strong and not writer.is_following:
        code = check_previous_chunk(writer, content, payload + DIGEST_SIZE, failure)
    if code == OK and count == 0:
        code = count_write(writer, CONTENTS_UNUSED, payload, DIGEST_SIZE, 1)
    return code if code != OK else chunk_store(writer, content, payload + DIGEST_SIZE, payload + offset, size - offset)


cdef int check_previous_chunk(Writer* writer, Owner* content, const uint8_t* name,
                              CommandFailure* failure) noexcept nogil:
    """Refuse a chunk after a gap. The sweeper of another member does not know that an upload holds the content."""
    cdef uint8_t previous[8]
    cdef uint64_t number = 0
    cdef int index
    for index in range(CHUNK_NAME_SIZE):
        number = number << 8 | name[index]
    if number == 0:
        return OK
    store64_be(previous, number - 1)
    cdef int code = chunk_store(writer, content, previous + sizeof(previous) - CHUNK_NAME_SIZE, NULL, 0)
    if code != E_NOT_FOUND:
        return code
    error_set(&failure.detail, E_INVALID, b"the upload has paused for too long. Store the attachment again.")
    return E_INVALID


cdef int chunk_erase(Writer* writer, Owner* content, const uint8_t* payload) noexcept nogil:
    """Erase a chunk that the author of an agreed commit has dropped. The payload is the digest and the chunk's name."""
    cdef const uint8_t* name = payload + DIGEST_SIZE
    cdef int code = extension_erase(writer, content, ITEM_CONTENT, name, CHUNK_NAME_SIZE)
    if code != OK or load32(name) != 0:
        return code
    return count_write(writer, CONTENTS_UNUSED, payload, DIGEST_SIZE, 0)


cdef int content_drop(Writer* writer, Owner* content) noexcept nogil:
    """Drop the last chunks; E_NOT_FOUND: none is left."""
    cdef ExtensionWalk walk
    cdef uint32_t left = CHUNKS_DROPPED_MAX
    cdef int code = OK
    owner_walk(writer, content, ITEM_CONTENT, &walk)
    walk.backwards = True
    while code == OK and left:
        left -= 1
        code = extension_next(&walk)
        if code == OK:
            extension_resume(&walk)
            effect_of_chunk(writer, content, walk.item.name, walk.item.name_size, walk.item.body, 0)
            code = extension_erase(writer, content, ITEM_CONTENT, walk.item.name, walk.item.name_size)
    return code


HOOKS[<int>ITEM_CONTENT].execute = contents_execute
