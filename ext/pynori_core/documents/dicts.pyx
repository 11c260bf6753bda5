"""Builds dicts and lists from a stored body, with the values that decoding its JSON would give.

The names of properties recur from one document to the next, so their strings are cached with their hashes.
"""

from cpython.dict cimport PyDict_SetItem
from cpython.unicode cimport PyUnicode_AsUTF8AndSize, PyUnicode_DecodeUTF8
from libc.math cimport isinf
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memchr, memcmp

from pynori_core.base cimport OK, hash64, let_others_run
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_FALSE, BLITTABLE_INTEGER, BLITTABLE_NULL, BLITTABLE_NUMBER_TEXT, BLITTABLE_OBJECT,
    BLITTABLE_STRING, BLITTABLE_TRUE, BlittableTable, BlittableValue, blittable_double, blittable_name, blittable_open,
    blittable_slot, blittable_string,
)

cdef enum:
    NAMES_CACHED = 1024                # a power of two
    CACHED_NAME_BYTES_MAX = 64

cdef list cached_names = [""] * NAMES_CACHED
cdef object new_dict = dict.__new__
cdef object pop_member = dict.pop
# These are attributes of a document, or concern only the write that has stored them.
cdef tuple HIDDEN_METADATA = ("@id", "@change-vector", "@last-modified", "@rules", "@write-id")


cdef str name_object(const uint8_t* name, size_t size):
    cdef const char* cached_text
    cdef Py_ssize_t cached_size
    if size > CACHED_NAME_BYTES_MAX:
        return PyUnicode_DecodeUTF8(<const char*>name, <Py_ssize_t>size, NULL)
    cdef Py_ssize_t place = <Py_ssize_t>(hash64(name, size, 0) & (NAMES_CACHED - 1))
    cdef str cached = cached_names[place]
    cached_text = PyUnicode_AsUTF8AndSize(cached, &cached_size)
    if <size_t>cached_size != size or memcmp(cached_text, name, size) != 0:
        cached = cached_names[place] = PyUnicode_DecodeUTF8(<const char*>name, <Py_ssize_t>size, NULL)
    return cached


cdef object plain_number(const BlittableValue* value, object decode_json):
    """Convert a number that is not an integer of 64 bits. The caller's decoder decides about those beyond a float."""
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef double number
    if blittable_double(value, &number) != OK:
        raise MemoryError
    if value.type != BLITTABLE_NUMBER_TEXT:
        return number
    blittable_string(value, &text, &size)
    if isinf(number) or not (memchr(text, c".", size) or memchr(text, c"e", size)):
        return decode_json((<const char*>text)[:size])
    return number


cdef object plain_value(const BlittableValue* value, object decode_json):
    """Convert any value. BLITTABLE_DEPTH_MAX bounds the recursion."""
    cdef const uint8_t* text
    cdef size_t size
    cdef dict properties
    if value.type == BLITTABLE_STRING:
        blittable_string(value, &text, &size)
        return PyUnicode_DecodeUTF8(<const char*>text, <Py_ssize_t>size, NULL)
    if value.type == BLITTABLE_INTEGER:
        return value.integer
    if value.type == BLITTABLE_OBJECT:
        properties = {}
        add_properties(properties, value, decode_json)
        return properties
    if value.type == BLITTABLE_ARRAY:
        return plain_items(value, decode_json)
    if value.type == BLITTABLE_NULL:
        return None
    if value.type in (BLITTABLE_TRUE, BLITTABLE_FALSE):
        return value.type == BLITTABLE_TRUE
    return plain_number(value, decode_json)


cdef list plain_items(const BlittableValue* array, object decode_json):
    cdef BlittableTable table
    cdef BlittableValue child
    cdef list items = []
    cdef uint32_t index
    if array.offset:
        blittable_open(array, &table)
        for index in range(table.count):
            let_others_run(index)
            blittable_slot(array, &table, index, &child)
            items.append(plain_value(&child, decode_json))
    return items


cdef int add_properties(object target, const BlittableValue* source, object decode_json) except -1:
    """Put the properties of an object into a dict, which may be of a subclass."""
    cdef BlittableTable table
    cdef BlittableValue child
    cdef const uint8_t* name
    cdef size_t size = 0
    cdef uint32_t index
    if source.offset:
        blittable_open(source, &table)
        for index in range(table.count):
            let_others_run(index)
            name = blittable_name(&table, index, &size)
            blittable_slot(source, &table, index, &child)
            PyDict_SetItem(target, name_object(name, size), plain_value(&child, decode_json))
    return 0


cdef dict take_metadata(object document):
    """Remove `@metadata` from the dict of a document, and return what a program sees of it."""
    metadata = pop_member(document, "@metadata", None)
    if type(metadata) is not dict:
        return {}
    if len(<dict>metadata) > 1 or "@collection" not in <dict>metadata:
        for name in HIDDEN_METADATA:
            (<dict>metadata).pop(name, None)
    return metadata
