"""Writes the member `Highlightings` of a query's response: `{field: {id: [fragments]}}`.

It equals that of pynori/queries/results/highlights.py. Nothing here needs the GIL. The codes are those of results.pyx.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint64_t

from pynori_core.base cimport E_BUSY, E_INVALID, E_NOT_FOUND, OK, Output, output_byte
from pynori_core.documents cimport Item, Text
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_STRING, BlittableValue, blittable_at, blittable_count, blittable_get, blittable_root,
    blittable_string, json_write_string,
)
from pynori_core.index cimport EntryView, entry_read, trees_in_time, trees_step
from pynori_core.trees cimport Cursor, cursor_init

cdef enum:
    HIGHLIGHTED_FIELDS_MAX = 8         # with more, Python collects the fragments

cdef struct HighlightedField:
    Text name                          # as `"name":`
    const void* path                   # a tuple of the names of properties, as bytes
    const Highlighting* highlighting


cdef int highlights_write(Answering* answer, const HighlightedField* fields, size_t field_count,
                          uint64_t deadline_ns) noexcept nogil:
    """Highlight the results of the page that was found. No document may be on it twice."""
    cdef Cutting cutting
    cdef size_t index
    cdef int code = OK
    cutting_init(&cutting)
    append(answer.output, b',"Highlightings":{')
    for index in range(field_count):
        if index:
            output_byte(answer.output, c',')
        append_text(answer.output, fields[index].name)
        output_byte(answer.output, c'{')
        code = code or field_highlight(answer, &fields[index], &cutting, deadline_ns)
        output_byte(answer.output, c'}')
    output_byte(answer.output, c'}')
    code = code or cutting.tagged.failure
    cutting_release(&cutting)
    return code


cdef int field_highlight(Answering* answer, const HighlightedField* field, Cutting* cutting,
                         uint64_t deadline_ns) noexcept nogil:
    """Write `"id":[fragments]` for each result that has a fragment in the field."""
    cdef Finding* finding = &answer.finding
    cdef Output* output = answer.output
    cdef size_t field_start = output.size
    cdef size_t result_start, fragments_start, index
    cdef Cursor cursor
    cdef EntryView entry
    cdef Item item
    cdef BlittableValue value
    cdef int code
    cursor_init(&cursor, &finding.trees.entries)
    for index in range(finding.page.count):
        if trees_in_time(finding.trees) or entry_read(finding.trees, &cursor, finding.page.ids[index], &entry):
            return E_BUSY
        code = document_find(answer, Text(entry.id, entry.id_size), &item) or value_find(&item, field.path, &value)
        if code == E_NOT_FOUND:
            continue
        if code != OK:
            return code
        result_start = output.size
        if result_start > field_start:
            output_byte(output, c',')
        json_write_string(output, entry.id, entry.id_size)
        append(output, b":[")
        fragments_start = output.size
        code = value_highlight(answer, field.highlighting, &value, cutting, deadline_ns)
        if code != OK:
            return code
        if output.size == fragments_start:
            output.size = result_start
        else:
            output_byte(output, c']')
    return OK


cdef int value_find(const Item* item, const void* path, BlittableValue* value) noexcept nogil:
    """Follow a path through objects. If a nested path leads nowhere, Python may still find values: E_INVALID."""
    cdef BlittableValue holder
    cdef Text name
    cdef size_t depth
    if blittable_root(item.body, item.body_size, value) != OK:
        return E_BUSY
    for depth in range(tuple_size(path)):
        holder = value[0]
        name = text_at(path, depth)
        if blittable_get(&holder, <const char*>name.data, name.size, value) != OK:
            return E_NOT_FOUND if tuple_size(path) == 1 else E_INVALID
    return OK


cdef int value_highlight(Answering* answer, const Highlighting* highlighting, const BlittableValue* value,
                         Cutting* cutting, uint64_t deadline_ns) noexcept nogil:
    """Write the first fragments of a string, or of the strings in an array, with commas between them."""
    cdef bint is_array = value.type == BLITTABLE_ARRAY
    cdef size_t string_count = blittable_count(value) if is_array else 1
    cdef size_t written_count = 0
    cdef size_t index, rank
    cdef BlittableValue string = value[0]
    cdef Text tagged
    cdef int code
    for index in range(string_count):
        if is_array:
            blittable_at(value, index, &string)
        if string.type != BLITTABLE_STRING:
            continue
        blittable_string(&string, &cutting.text.data, &cutting.text.size)
        code = (trees_step(answer.finding.trees) or marks_find(highlighting, cutting, deadline_ns)
                or fragments_find(highlighting, cutting))
        if code != OK:
            return code
        for rank in range(fragment_count(cutting)):
            if written_count:
                output_byte(answer.output, c',')
            tagged = fragment_tag(highlighting, cutting, rank)
            json_write_string(answer.output, tagged.data, tagged.size)
            written_count += 1
            code = answer_grow(answer, 0)
            if code != OK or written_count == highlighting.fragment_count:
                return code
    return OK
