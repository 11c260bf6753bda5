"""Scans JSON text without parsing it, to count its values or to find numbers that JavaScript would change.

JavaScript reads every number as a double and prints it in its own way. A *fragile* number, such as 1.10 or one with
more than 15 digits, may come back with another text or value. Only documents with such a number need the slower path
through a script that preserves them.

The text is assumed to be valid JSON. For other input the result is meaningless, but no read goes out of bounds.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t
from libc.string cimport memchr, memcmp

from pynori_core.base cimport COPY_NOGIL_BYTES

cdef enum:
    SAFE_DIGITS_MAX = 15               # every number of so many digits is spelt by its double
    OPAQUE_NAMES_MAX = 8
    SMALL_ZEROS = 6                    # behind the point; smaller numbers are spelt with an exponent

cdef struct OpaqueNames:
    const char* texts[OPAQUE_NAMES_MAX]
    size_t sizes[OPAQUE_NAMES_MAX]
    size_t count


cdef inline bint in_number(uint8_t c) noexcept nogil:
    return c'0' <= c <= c'9' or c == c'.' or c == c'-' or c == c'+' or c == c'e' or c == c'E'


cdef size_t string_end(const uint8_t* text, size_t size, size_t position) noexcept nogil:
    """Return the position after the closing quote of the string whose content begins at `position`."""
    cdef const uint8_t* quote
    cdef size_t end
    cdef size_t before
    while position < size:
        quote = <const uint8_t*>memchr(text + position, c'"', size - position)
        if quote == NULL:
            return size
        end = <size_t>(quote - text)
        before = end
        while before > position and text[before - 1] == c'\\':
            before -= 1
        if not (end - before) & 1:
            return end + 1
        position = end + 1
    return size


cdef bint is_fragile(const uint8_t* number, size_t size) noexcept nogil:
    """Return whether JavaScript might print this number differently after reading it as a double."""
    cdef size_t position
    cdef size_t digits = 0
    cdef size_t point = size
    cdef bint is_zero = True
    for position in range(size):
        if number[position] == c'e' or number[position] == c'E':
            return True
        if number[position] == c'.':
            point = position
        elif number[position] != c'-':
            digits += 1
            if number[position] != c'0':
                is_zero = False
            elif point < size and is_zero and position - point >= SMALL_ZEROS:
                return True
    if digits > SAFE_DIGITS_MAX:
        return True
    return (point < size and number[size - 1] == c'0') or (is_zero and number[0] == c'-')


cdef bint has_fragile(const uint8_t* text, size_t size) noexcept nogil:
    cdef size_t position = 0
    cdef size_t start
    while position < size:
        if text[position] == c'"':
            position = string_end(text, size, position + 1)
        elif text[position] == c'-' or c'0' <= text[position] <= c'9':
            start = position
            while position < size and in_number(text[position]):
                position += 1
            if is_fragile(text + start, position - start):
                return True
        else:
            position += 1
    return False


def has_fragile_number(const uint8_t[::1] text not None) -> bool:
    """Whether a number in this JSON may come back from JavaScript with another text or another value."""
    cdef size_t size = <size_t>text.shape[0]
    cdef bint found
    if size < COPY_NOGIL_BYTES:
        return size > 0 and has_fragile(&text[0], size)
    with nogil:
        found = has_fragile(&text[0], size)
    return found


def count_values(bytes text not None, tuple opaque=()) -> int:
    """Count the values in JSON, including containers and their contents. A property named in `opaque` counts as one."""
    cdef const uint8_t* data = text
    cdef size_t size = <size_t>len(text)
    cdef OpaqueNames names
    cdef size_t count
    cdef bytes name
    if len(opaque) > OPAQUE_NAMES_MAX:
        raise ValueError(f"at most {OPAQUE_NAMES_MAX} names are opaque")
    names.count = 0
    for name in opaque:
        names.texts[names.count], names.sizes[names.count] = name, len(name)
        names.count += 1
    with nogil:
        count = values_count(data, size, &names)
    return count


cdef size_t values_count(const uint8_t* text, size_t size, const OpaqueNames* names) noexcept nogil:
    """Each value but the first follows a comma or an opening bracket."""
    cdef size_t count = 1
    cdef size_t position = 0
    cdef size_t opaque_depth = 0       # of the containers that are open in an opaque value
    cdef size_t start
    cdef bint is_named = False         # an opaque name and its colon have just been read
    cdef bint has_opened = False
    cdef uint8_t byte
    while position < size:
        byte = text[position]
        position += 1
        if byte <= c' ' or byte == c':':
            continue
        count += opaque_depth == 0 and (byte == c',' or (has_opened and byte != c']' and byte != c'}'))
        has_opened = byte == c'[' or byte == c'{'
        if has_opened and (opaque_depth or is_named):
            opaque_depth += 1
        elif opaque_depth and (byte == c']' or byte == c'}'):
            opaque_depth -= 1
        is_named = False
        if byte == c'"':
            start, position = position, string_end(text, size, position)
            is_named = is_among(names, text + start, position - start - 1)
    return count


cdef inline bint is_among(const OpaqueNames* names, const uint8_t* text, size_t size) noexcept nogil:
    cdef size_t index
    for index in range(names.count):
        if names.sizes[index] == size and memcmp(names.texts[index], text, size) == 0:
            return True
    return False
