"""Rewrites the non-standard JSON that RavenDB accepts into strict JSON, so that the parsers need not support it.

The bare words NaN, Infinity and -Infinity become strings, and a string in single quotes gets double quotes. Everything
else is copied unchanged, so other errors are still there for the parser to report.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t
from libc.string cimport memcmp, strlen

from pynori_core.base cimport OK, Output, output_append, output_byte, output_init, output_release


def strict_json(bytes text not None):
    """The text as strict JSON; None when there is nothing to change."""
    cdef const uint8_t* data = text
    cdef size_t size = <size_t>len(text)
    cdef Output output
    cdef bint changed
    output_init(&output, 2 * size + 2)
    try:
        with nogil:
            changed = lenient_rewrite(data, size, &output)
        if output.failure != OK:
            raise MemoryError
        return PyBytes_FromStringAndSize(<const char*>output.data, <Py_ssize_t>output.size) if changed else None
    finally:
        output_release(&output)


cdef bint lenient_rewrite(const uint8_t* text, size_t size, Output* output) noexcept nogil:
    cdef size_t position = 0
    cdef size_t copied = 0
    cdef size_t word_size
    cdef bint is_value = False         # a word at this position would be a value rather than a name
    cdef uint8_t byte
    while position < size:
        byte = text[position]
        word_size = lenient_word(text + position, size - position) if is_value else 0
        if word_size:
            output_append(output, text + copied, position - copied)
            output_byte(output, c'"')
            output_append(output, text + position, word_size)
            output_byte(output, c'"')
            position += word_size
            copied = position
        elif byte == c"'":
            output_append(output, text + copied, position - copied)
            position = lenient_string(text, size, position + 1, output)
            copied = position
        else:
            position = string_end(text, size, position + 1) if byte == c'"' else position + 1
        if byte > c' ':
            is_value = byte == c':' or byte == c'[' or byte == c','
    if copied:
        output_append(output, text + copied, size - copied)
    return copied != 0


cdef size_t lenient_word(const uint8_t* text, size_t size) noexcept nogil:
    """The size of the bare word with which a text begins, if a value ends after it; else 0."""
    cdef const char* word
    cdef size_t end
    if text[0] == c'N':
        word = "NaN"
    elif text[0] == c'I':
        word = "Infinity"
    elif text[0] == c'-':
        word = "-Infinity"
    else:
        return 0
    end = strlen(word)
    if size < end or memcmp(text, word, end):
        return 0
    while end < size and text[end] <= c' ':
        end += 1
    return strlen(word) if end < size and (text[end] == c',' or text[end] == c']' or text[end] == c'}') else 0


cdef size_t lenient_string(const uint8_t* text, size_t size, size_t position, Output* output) noexcept nogil:
    """Write the string in single quotes whose content begins at `position`; returns the position after it."""
    output_byte(output, c'"')
    while position < size:
        if text[position] == c"'":
            output_byte(output, c'"')
            return position + 1
        if text[position] == c'\\' and position + 1 < size:
            position += 1
            if text[position] != c"'":
                output_byte(output, c'\\')
        elif text[position] == c'"':
            output_byte(output, c'\\')
        output_byte(output, text[position])
        position += 1
    return size
