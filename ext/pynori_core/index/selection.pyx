"""Cuts the selected fields of a result out of JSON text, so that numbers keep their digits.

The text is the engine's own or that of an encoder: without blanks, and without escapes in plain names.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t
from libc.string cimport memcmp

from pynori_core.base cimport Output, output_append, output_byte
from pynori_core.documents cimport Text

cdef bytes METADATA_NAME = b'"@metadata":'


cdef inline void append_bytes(Output* output, bytes text) noexcept:
    output_append(output, <const char*>text, <size_t>len(text))


cdef const uint8_t* member_end(const uint8_t* here, const uint8_t* end) noexcept nogil:
    """The comma behind the property that begins here, or `end`."""
    cdef int depth = 0
    while here < end and (depth or here[0] != c','):
        if here[0] == c'"':
            here += 1
            while here < end and here[0] != c'"':
                here += 1 + (here[0] == c'\\')
        elif here[0] == c'{' or here[0] == c'[':
            depth += 1
        elif here[0] == c'}' or here[0] == c']':
            depth -= 1
        here += 1
    return here if here < end else end


cdef Text member_of(Text json, bytes name) noexcept:
    """The value behind `"name":` in an object; empty when there is none, or the text is no object."""
    cdef size_t size = len(name)
    cdef const uint8_t* here
    cdef const uint8_t* end
    cdef const uint8_t* behind
    if json.size and json.data[0] == c'{':
        here, end = json.data + 1, json.data + json.size - 1
        while here < end:
            behind = member_end(here, end)
            if <size_t>(behind - here) > size and memcmp(here, <const char*>name, size) == 0:
                return Text(here + size, <size_t>(behind - here) - size)
            here = behind + 1
    return Text(NULL, 0)


cdef bint has_dotted_name(Text json, tuple path) except -1:
    """Whether a string of the JSON begins with a name of the path and a dot."""
    cdef bytes text = json.data[:json.size]
    cdef bytes name
    for name in path:
        if name[:len(name) - 2] + b"." in text:
            return True
    return False


cdef int selection_write(tuple fields, Text json, Text stored, bint is_group, Output* output) except -1:
    """A projection, with its metadata last. Raises LookupError where a field needs more than cutting.

    A field is (its name, its names among what is stored, its path in the JSON, whether it is left out where it is
    missing), each name as `"name":`.
    """
    cdef tuple names, path
    cdef bytes title, name
    cdef Text value
    cdef bint is_optional
    output_byte(output, c'{')
    for title, names, path, is_optional in fields:
        value.size = 0
        for name in names:
            value = value if value.size else member_of(stored, name)
        if value.size == 0:
            if not path:
                raise LookupError("the group spells the field otherwise")
            value = json
            for name in path:
                if value.size and value.data[0] == c'[':
                    raise LookupError("the path leads through an array")
                value = member_of(value, name)
            if value.size == 0 and len(path) > 1 and has_dotted_name(json, path):
                raise LookupError("a name may have a dot")
            if value.size == 0 and is_optional:
                continue
        append_bytes(output, title)
        output_append(output, value.data if value.size else <const uint8_t*>b"null", value.size or 4)
        output_byte(output, c',')
    append_bytes(output, METADATA_NAME)
    value = Text(NULL, 0) if is_group else member_of(json, METADATA_NAME)
    output_append(output, value.data, value.size - 1 if value.size else 0)
    output_byte(output, c',' if value.size else c'{')
    append_bytes(output, b'"@projection":true}}')
    return 0


cdef void group_write(Text json, Output* output) noexcept:
    """A group as it is. Clients look into the metadata of every result."""
    if member_of(json, METADATA_NAME).size:
        output_append(output, json.data, json.size)
    elif json.size > 2:
        output_append(output, json.data, json.size - 1)
        append_bytes(output, b',"@metadata":{}}')
    else:
        append_bytes(output, b'{"@metadata":{}}')
