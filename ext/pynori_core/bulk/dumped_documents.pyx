"""Reads the plain documents of a RavenDB dump into a batch, and finds the end of any other element.

A document is *plain* if importing it takes only a put that keeps its time: it has an ordinary id, its metadata comes
last, and it has no attachments and is not artificial, archived or a HiLo document. `dumped_add` has the exact test.
Like the reader in commands.pyx, this one reports no errors: pynori/dumps takes over at the first document that is
not plain.
"""

from libc.stdint cimport int64_t, uint16_t

from pynori_core.documents cimport AgreedOrder, timestamp_parse
from pynori_core.encoding cimport BLITTABLE_STRING, blittable_get


def object_end(bytes text not None, size_t start):
    """The offset behind the bracket that closes the one at `start`; -1: the text ends before it."""
    cdef const uint8_t* first = text
    cdef size_t size = len(text)
    cdef size_t offset = start
    cdef size_t depth = 0
    cdef bint in_string = False
    cdef uint32_t high = 0
    while offset < size:
        if in_string:
            offset += scan_plain(first + offset, first + size - 1, &high)
            in_string = first[offset] != c'"'
            offset += first[offset] == c'\\'
        elif first[offset] == c'"':
            in_string = True
        elif first[offset] in b"{[":
            depth += 1
        elif first[offset] in b"}]":
            depth -= 1
            if depth == 0:
                return offset + 1
        offset += 1
    return -1


def wire_ticks_of(bytes text not None):
    """Return the ticks of a timestamp in the exact format that servers write, or -1 for any other text."""
    return timestamp_parse(text, len(text))


def add_dumped(Batch batch not None, bytes text not None, size_t start, uint16_t flags_with_history):
    """Put the plain documents from `start` on that a comma follows; returns the offset behind the last comma.

    Each keeps its time. flags_with_history: take the place of `batch.flags` for a document that has revisions.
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
    if dumped_add(&reader, batch, flags_with_history):  # release the GIL only if the first one is plain
        with nogil:
            while dumped_add(&reader, batch, flags_with_history):
                pass
    builders_return(&reader.builders)
    return reader.here - first


cdef bint dumped_add(CommandReader* reader, Batch batch, uint16_t flags_with_history) noexcept nogil:
    cdef CommandParts parts
    cdef BlittableValue metadata, found
    cdef Span id, time, flags
    cdef int64_t ticks
    cdef size_t size = 0
    if json_parse(reader.builders.document, reader.here, <size_t>(reader.end - reader.here),
                  JSON_PREFIX | JSON_DOCUMENT | JSON_FINITE, &size, NULL) != OK \
            or reader.here + size == reader.end or reader.here[size] != c',' \
            or not dumped_metadata(reader.builders.other, Span(reader.here, size), &metadata):
        return False
    id = dumped_text(&metadata, "@id")
    flags = dumped_text(&metadata, "@flags")
    time = dumped_text(&metadata, "@last-modified")
    ticks = timestamp_parse(time.data, time.size)
    if ticks < 0 or id.size == 0 or id.data[id.size - 1] in b"/|" \
            or last_place(flags, "Artificial") >= 0 or last_place(flags, "Archived") >= 0 \
            or spells(dumped_text(&metadata, "@collection"), "@hilo", 5) \
            or blittable_get(&metadata, "@attachments", 12, &found) == OK \
            or blittable_get(&metadata, "@export-type", 12, &found) == OK:
        return False
    memset(&parts, 0, sizeof(CommandParts))
    parts.kind = COMMAND_PUT
    parts.id, parts.id_size = id.data, id.size
    parts.order, parts.order_size = <const uint8_t*>&ticks, sizeof(AgreedOrder)
    parts.flags = flags_with_history if last_place(flags, "HasRevisions") >= 0 else batch.flags
    if not batch_add(batch, &parts, reader.builders.document):
        return False
    reader.here += size + 1
    return True


cdef bint dumped_metadata(Builder* builder, Span document, BlittableValue* metadata) noexcept nogil:
    """The parser of documents drops id and time. So the metadata is parsed again, if it is the last member."""
    cdef const char* name = ',"@metadata":'
    cdef Py_ssize_t place = last_place(document, name)
    cdef size_t offset = place + strlen(name)
    return place >= 0 and document.data[offset] == c'{' \
        and json_parse(builder, document.data + offset, document.size - offset - 1, 0, NULL, NULL) == OK \
        and blittable_root(builder.data, builder.size, metadata) == OK


cdef Span dumped_text(const BlittableValue* metadata, const char* name) noexcept nogil:
    cdef Span text = Span(NULL, 0)
    cdef BlittableValue value
    if blittable_get(metadata, name, strlen(name), &value) == OK and value.type == BLITTABLE_STRING:
        blittable_string(&value, &text.data, &text.size)
    return text


cdef inline Py_ssize_t last_place(Span text, const char* word) noexcept nogil:
    """Return the offset of the last occurrence of `word`, or a negative number if there is none."""
    cdef Py_ssize_t place = <Py_ssize_t>text.size - <Py_ssize_t>strlen(word)
    while place >= 0 and (text.data[place] != word[0] or memcmp(text.data + place, word, strlen(word))):
        place -= 1
    return place
