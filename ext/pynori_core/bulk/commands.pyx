"""Reads plain commands from JSON text into a batch: a PUT or a DELETE of one id, perhaps with a change vector.

The reader reports no errors. It stops before a command that is not plain, not complete or not valid, and the
caller's general reader takes over there. So each error is worded in only one place.

Documents are parsed straight into their binary form. Of the two `Builders`, `document` holds that of the current
command, and `other` is scratch space, for example for strings with escapes.
"""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport OK, ErrorDetail, error_clear, output_expect
from pynori_core.documents cimport (
    BATCH_BYTES_MAX, COMMAND_DELETE, COMMAND_PUT, COMMAND_SAME_SPELLING, Batch, CommandParts, batch_room,
    builder_borrow, builder_return, command_collection, command_dates, command_make,
)
from pynori_core.encoding cimport (
    JSON_DOCUMENT, JSON_FINITE, JSON_PREFIX, BlittableValue, Builder, blittable_root, blittable_string, json_parse,
)

cdef extern from "pynori_scan.h":
    size_t scan_plain "pyn_scan_plain"(const uint8_t* text, const uint8_t* limit, uint32_t* high) noexcept nogil

cdef enum:
    NOGIL_BYTES = 16384            # less text is done sooner than the GIL is given up and had again
    DECODED_BYTES_MAX = 1024       # of the strings of one command that have escapes or characters beyond ASCII

cdef struct Span:
    const uint8_t* data
    size_t size

cdef struct Builders:
    Builder* document
    Builder* other

cdef struct CommandReader:
    const uint8_t* here
    const uint8_t* end
    Builders builders
    size_t decoded_size
    uint8_t decoded[DECODED_BYTES_MAX]


def add_commands(Batch batch not None, bytes text not None, size_t start):
    """Add the plain commands of an array, whose bracket or one of whose commas stands at `start`.

    Returns the offset of the bracket or comma before the first command that was not added, or of what follows the last.
    """
    cdef CommandReader reader
    cdef const uint8_t* first = text
    cdef size_t size = len(text)
    if start >= size:
        return size
    batch.check_handed_over()
    builders_borrow(&reader.builders)
    reader.here = first + start
    reader.end = first + size
    output_expect(&batch.records, min(size + size // 4, <size_t>BATCH_BYTES_MAX))
    if size - start < NOGIL_BYTES:
        commands_read(&reader, batch)
    else:
        with nogil:
            commands_read(&reader, batch)
    builders_return(&reader.builders)
    return reader.here - first


cdef int builders_borrow(Builders* builders) except -1:
    builders.document = builder_borrow()
    builders.other = builder_borrow()
    if builders.document == NULL or builders.other == NULL:
        builders_return(builders)
        raise MemoryError
    return 0


cdef void builders_return(Builders* builders) noexcept nogil:
    if builders.document != NULL:
        builder_return(builders.document)
    if builders.other != NULL:
        builder_return(builders.other)


cdef bint commands_read(CommandReader* reader, Batch batch) noexcept nogil:
    """Add commands until no comma follows. Return False if it had to stop before one that it cannot handle."""
    cdef CommandParts parts
    cdef const uint8_t* before
    while True:
        before = reader.here
        reader.here += 1
        if not (command_read(reader, &parts) and batch_add(batch, &parts, reader.builders.document)):
            reader.here = before
            return False
        if next_byte(reader) != c',':
            return True


cdef bint command_read(CommandReader* reader, CommandParts* parts) noexcept nogil:
    cdef Span name
    memset(parts, 0, sizeof(CommandParts))
    reader.decoded_size = 0
    if not passes(reader, c'{'):
        return False
    while True:
        if not (string_read(reader, &name) and passes(reader, c':') and field_read(reader, name, parts)):
            return False
        if not passes(reader, c','):
            break
    if not passes(reader, c'}'):
        return False
    if parts.kind == COMMAND_PUT:
        return parts.body != NULL and (parts.id_size == 0 or parts.id[parts.id_size - 1] != c'|')
    if parts.expected != NULL and parts.expected_size == 0:
        return False
    return parts.kind == COMMAND_DELETE and parts.body == NULL and parts.id_size != 0


cdef bint field_read(CommandReader* reader, Span name, CommandParts* parts) noexcept nogil:
    cdef Span value = Span(NULL, 0)
    cdef size_t size = 0
    if next_byte(reader) == c'{' and spells(name, "Document", 8):
        if json_parse(reader.builders.document, reader.here, <size_t>(reader.end - reader.here),
                      JSON_PREFIX | JSON_DOCUMENT | JSON_FINITE, &size, NULL) != OK:
            return False
        reader.here += size
        parts.body = reader.builders.document.data
        return True
    if spells(name, "SameSpelling", 12):
        if reader.end - reader.here < 4 or memcmp(reader.here, b"true", 4) != 0:
            return False
        reader.here += 4
        parts.flags |= COMMAND_SAME_SPELLING
        return True
    if reader.end - reader.here >= 4 and memcmp(reader.here, b"null", 4) == 0:
        reader.here += 4
    elif not string_read(reader, &value):
        return False
    if spells(name, "Id", 2):
        parts.id, parts.id_size = value.data, value.size
    elif spells(name, "ChangeVector", 12):
        parts.expected, parts.expected_size = <const char*>value.data, value.size
    elif spells(name, "Type", 4) and parts.kind == 0:
        parts.kind = COMMAND_PUT if spells(value, "PUT", 3) else COMMAND_DELETE if spells(value, "DELETE", 6) else 0
        return parts.kind != 0
    elif spells(name, "OnlyCollection", 14):
        parts.collection = value.data
        parts.collection_size = value.size
    elif spells(name, "ForceRevisionCreationStrategy", 29):
        return value.data == NULL or spells(value, "None", 4)
    elif spells(name, "Document", 8):
        return value.data == NULL and parts.body == NULL and parts.kind == COMMAND_DELETE
    else:
        return spells(name, "OriginalChangeVector", 20)  # only a cluster-wide transaction looks at it
    return True


cdef bint string_read(CommandReader* reader, Span* text) noexcept nogil:
    cdef Builder* builder = reader.builders.other
    cdef BlittableValue root
    cdef uint32_t high = 0
    cdef size_t size = 0
    if next_byte(reader) != c'"':
        return False
    text.data = reader.here + 1
    text.size = scan_plain(text.data, reader.end, &high)
    if high == 0 and text.data + text.size < reader.end and text.data[text.size] == c'"':
        reader.here += text.size + 2
        return True
    if json_parse(builder, reader.here, <size_t>(reader.end - reader.here), JSON_PREFIX, &size, NULL) != OK:
        return False
    reader.here += size
    blittable_root(builder.data, builder.size, &root)
    blittable_string(&root, &text.data, &text.size)
    if text.size > DECODED_BYTES_MAX - reader.decoded_size:
        return False
    text.data = <const uint8_t*>memcpy(reader.decoded + reader.decoded_size, text.data, text.size)
    reader.decoded_size += text.size
    return True


cdef inline bint spells(Span text, const char* word, size_t size) noexcept nogil:
    return text.size == size and (size == 0 or memcmp(text.data, word, size) == 0)


cdef inline uint8_t next_byte(CommandReader* reader) noexcept nogil:
    """Moves to the next byte that is no white space, and gives it; 0 at the end."""
    while reader.here < reader.end:
        if reader.here[0] not in b" \n\r\t":
            return reader.here[0]
        reader.here += 1
    return 0


cdef inline bint passes(CommandReader* reader, uint8_t wanted) noexcept nogil:
    if next_byte(reader) != wanted:
        return False
    reader.here += 1
    return True


cdef bint batch_add(Batch batch, CommandParts* parts, const Builder* document) noexcept nogil:
    """Append a command, with `document` as the body of a put. Return False where `Batch` would raise an error."""
    cdef ErrorDetail error
    error_clear(&error)
    if parts.kind == COMMAND_PUT and not put_body(parts, document):
        return False
    if batch_room(<size_t>batch.count, batch.body_bytes, parts.body_size, &error) != OK:
        return False
    parts.separator = batch.id_separator
    parts.from_index = batch.from_index
    if command_make(&batch.records, parts, &error) != OK:
        return False
    batch.body_bytes += parts.body_size
    batch.count += 1
    return True


cdef bint put_body(CommandParts* parts, const Builder* document) noexcept nogil:
    """Make the parsed document the body of a put. Return False if one of its due dates is invalid."""
    cdef ErrorDetail error
    error_clear(&error)
    if document.dated and command_dates(document, &error) != OK:
        return False
    command_collection(document, &parts.collection, &parts.collection_size)
    parts.body, parts.body_size = document.data, document.size
    return True
