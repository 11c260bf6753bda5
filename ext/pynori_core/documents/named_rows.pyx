"""Decodes and validates the rows of counters, attachments and attachment contents.

A row's name is the lower-cased name of its counter or attachment, and the body repeats it in the user's spelling. A
counter's body has a *share* for each database that has changed it, sorted by database id. An attachment's body has the
digest and size of its content, the name and the content type. The content itself is stored in rows called *chunks*. An
empty body is a deletion. pynori/documents/EXTENSIONS.md gives the layouts.

The `*_valid` functions are registered in EXTENSION_VALID, and check rows from outside, such as replicated ones.
"""

from libc.stdint cimport uint32_t
from libc.string cimport memchr, memcmp, memset

from pynori_core.base cimport OK
from pynori_core.encoding cimport BLITTABLE_INTEGER, blittable_at, blittable_get, blittable_string

cdef extern from "pynori_scan.h":
    size_t utf8_valid "pyn_utf8_valid"(const uint8_t* text, size_t size) noexcept nogil

cdef const char* HASH_DIGITS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"


cdef bint counter_decode(const uint8_t* body, size_t size, CounterRow* row) noexcept nogil:
    cdef size_t offset
    memset(row, 0, sizeof(CounterRow))
    if size < sizeof(CounterHeader):
        return False
    offset = sizeof(CounterHeader) + (<const CounterHeader*>body).name_size
    if offset >= size or (size - offset) % sizeof(CounterShare):
        return False
    row.name = body + sizeof(CounterHeader)
    row.name_size = offset - sizeof(CounterHeader)
    row.shares = <const CounterShare*>(body + offset)
    row.count = (size - offset) // sizeof(CounterShare)
    return True


cdef const AttachmentHeader* attachment_decode(const uint8_t* body, size_t size) noexcept nogil:
    cdef const AttachmentHeader* header = <const AttachmentHeader*>body
    if size < sizeof(AttachmentHeader) or size - sizeof(AttachmentHeader) < header.name_size:
        return NULL
    return header


cdef void hash_format(const uint8_t* digest, char* text) noexcept nogil:
    cdef uint32_t index, byte, pair
    for index in range(HASH_TEXT_SIZE - 1):
        byte = index * 6 // 8
        pair = digest[byte] << 8 | (digest[byte + 1] if byte + 1 < DIGEST_SIZE else 0)
        text[index] = HASH_DIGITS[pair >> (10 - index * 6 % 8) & 63]
    text[HASH_TEXT_SIZE - 1] = c'='


cdef bint hash_parse(const uint8_t* text, uint8_t* digest) noexcept nogil:
    cdef const char* digit
    cdef uint32_t index
    cdef uint32_t bits = 0
    for index in range(HASH_TEXT_SIZE - 1):
        digit = <const char*>memchr(HASH_DIGITS, text[index], 64)
        if digit == NULL:
            return False
        bits = bits << 6 | <uint32_t>(digit - HASH_DIGITS)
        if index % 4:
            digest[index * 6 // 8] = <uint8_t>(bits >> (index + 1) * 6 % 8)
    return True


cdef bint content_listed(const BlittableValue* attachments, size_t index, ContentName* content) noexcept nogil:
    cdef BlittableValue element
    cdef BlittableValue value
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    if blittable_at(attachments, index, &element) != OK or blittable_get(&element, "Size", 4, &value) != OK \
            or value.type != BLITTABLE_INTEGER or value.integer < 0:
        return False
    content.size = <uint64_t>value.integer
    return blittable_get(&element, "Hash", 4, &value) == OK and blittable_string(&value, &text, &size) == OK \
        and size == HASH_TEXT_SIZE and hash_parse(text, content.digest)


cdef bint spells_name(const uint8_t* text, size_t size, const uint8_t* name, size_t name_size) noexcept nogil:
    """Return whether `text` is valid UTF-8 whose lower-cased form is the row's name."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    return 0 < size <= ID_SIZE_MAX and utf8_valid(text, size) == size \
        and identifier_key(text, size, key) == name_size and memcmp(key, name, name_size) == 0


cdef bint counter_valid(const uint8_t* name, size_t name_size, const uint8_t* body, size_t size) noexcept nogil:
    cdef CounterRow row
    cdef size_t index
    if not counter_decode(body, size, &row):
        return size == 0
    for index in range(row.count):
        if not vector_valid(&row.shares[index].made, 1):
            return False
        if index and memcmp(row.shares[index - 1].made.id, row.shares[index].made.id, DATABASE_ID_SIZE) >= 0:
            return False
    return row.count <= VECTOR_ENTRIES_MAX and spells_name(row.name, row.name_size, name, name_size)


cdef bint attachment_valid(const uint8_t* name, size_t name_size, const uint8_t* body, size_t size) noexcept nogil:
    cdef const AttachmentHeader* header = attachment_decode(body, size)
    cdef size_t type_size
    if header == NULL:
        return size == 0
    type_size = size - sizeof(AttachmentHeader) - header.name_size
    return header.content.size // CHUNK_SIZE >> 32 == 0 and type_size <= ID_SIZE_MAX \
        and utf8_valid(body + size - type_size, type_size) == type_size \
        and spells_name(body + sizeof(AttachmentHeader), header.name_size, name, name_size)


cdef bint chunk_valid(const uint8_t* name, size_t name_size, const uint8_t* body, size_t size) noexcept nogil:
    return name_size == sizeof(uint32_t) and size <= CHUNK_SIZE


EXTENSION_VALID[<int>ITEM_COUNTER] = counter_valid
EXTENSION_VALID[<int>ITEM_ATTACHMENT] = attachment_valid
EXTENSION_VALID[<int>ITEM_CONTENT] = chunk_valid
