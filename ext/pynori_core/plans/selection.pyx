"""Cuts the selected fields of a result out of JSON text, so that numbers keep their digits.

This implements a `select` of plain paths without parsing the document. The JSON must come from the engine or an
encoder, which write no blanks, and no escapes in plain names. Names are held in the form `"name":`, so that they can
be compared and copied as they are. `selection_write` describes the tuples that define the fields.

`properties_write` saves work beforehand, by writing only the needed properties of a binary document as JSON.
Wherever a path could have another meaning, such as a property with a dot in its name, these functions report
failure, and Python makes the result.
"""

cimport cython
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memchr, memcmp, strlen

from pynori_core.base cimport E_INVALID, OK, Output, output_append, output_byte, output_init, output_release
from pynori_core.documents cimport Text
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_OBJECT, BlittableTable, BlittableValue, blittable_get, blittable_name, blittable_open,
    blittable_root, blittable_slot, json_write,
)

cdef extern from "Python.h" nogil:     # tuples and bytes never change, so their owner may read them without the GIL
    size_t tuple_size "PyTuple_GET_SIZE"(const void* given) noexcept
    void* tuple_item "PyTuple_GET_ITEM"(const void* given, size_t index) noexcept
    size_t bytes_size "PyBytes_GET_SIZE"(const void* given) noexcept
    char* bytes_data "PyBytes_AS_STRING"(const void* given) noexcept

cdef extern from "<string.h>":
    void* memmem(const void* text, size_t size, const void* wanted, size_t wanted_size) noexcept nogil

cdef Text METADATA_NAME = Text(<const uint8_t*>b'"@metadata":', 12)
cdef Text EACH_ITEM = Text(<const uint8_t*>b'"[]":', 5)    # as the second name of a path, it enters an array
# Begins the name under which a loaded document is added to the JSON of a result. The engine never writes this escape.
cdef Text LOADED_MARK = Text(<const uint8_t*>b'"\\/', 3)


cdef inline Text text_at(const void* texts, size_t index) noexcept nogil:
    """An item of a tuple of bytes."""
    return Text(<const uint8_t*>bytes_data(tuple_item(texts, index)), bytes_size(tuple_item(texts, index)))


cdef inline void append_text(Output* output, Text text) noexcept nogil:
    output_append(output, text.data, text.size)


cdef inline void append(Output* output, const char* text) noexcept nogil:
    output_append(output, text, strlen(text))


cdef inline const uint8_t* closing_quote(const uint8_t* opening, const uint8_t* end) noexcept nogil:
    """Return the quote that ends a string, or `end`. A quote after an odd number of backslashes is part of it."""
    cdef const uint8_t* quote = opening
    cdef const uint8_t* escapes
    while True:
        quote = <const uint8_t*>memchr(quote + 1, c'"', end - quote - 1)
        if quote == NULL:
            return end
        escapes = quote
        while (escapes - 1)[0] == c'\\':
            escapes -= 1
        if (quote - escapes) % 2 == 0:
            return quote


cdef const uint8_t* member_end(const uint8_t* here, const uint8_t* end) noexcept nogil:
    """The comma behind the property that begins here, or `end`."""
    cdef int depth = 0
    while here < end and (depth or here[0] != c','):
        if here[0] == c'"':
            here = closing_quote(here, end)
        elif here[0] == c'{' or here[0] == c'[':
            depth += 1
        elif here[0] == c'}' or here[0] == c']':
            depth -= 1
        here += 1
    return here if here < end else end


cdef Text member_of(Text json, Text name) noexcept nogil:
    """The value behind `"name":` in an object; empty when there is none, or the text is no object."""
    cdef const uint8_t* here
    cdef const uint8_t* end
    cdef const uint8_t* behind
    if json.size and json.data[0] == c'{':
        here, end = json.data + 1, json.data + json.size - 1
        while here < end:
            behind = member_end(here, end)
            if <size_t>(behind - here) > name.size and memcmp(here, name.data, name.size) == 0:
                return Text(here + name.size, <size_t>(behind - here) - name.size)
            here = behind + 1
    return Text(NULL, 0)


cdef bint has_dotted_name(Text json, const void* path) noexcept nogil:
    """Whether a string of the JSON begins with a name of the path and a dot."""
    cdef const uint8_t* end = json.data + json.size
    cdef const uint8_t* here
    cdef Text name
    cdef size_t index
    for index in range(tuple_size(path)):
        name, here = text_at(path, index), json.data
        while True:
            here = <const uint8_t*>memmem(here, end - here, name.data, name.size - 2)
            if here == NULL:
                break
            here += name.size - 2
            if here < end and here[0] == c'.':
                return True
    return False


cdef tuple selection_checked(tuple fields):
    """Convert the fields to the tuples that `selection_write` takes. Raises TypeError or ValueError."""
    if any([len(name) < len(b'"":') for _, _, path, _ in fields for name in path]):
        raise ValueError("no name of a property")
    return tuple([
        (tuple([<bytes?>each for each in (title, *names)]), tuple([<bytes?>each for each in path]),
         (b"" if is_optional else b"null",))
        for title, names, path, is_optional in fields
    ])


cdef bint properties_write(const void* fields, const uint8_t* body, size_t size, Output* output) noexcept nogil:
    """The properties of a binary document at which the fields' paths begin, each behind a comma; not its metadata.

    False: a path of several names leads nowhere, so other properties may matter.
    """
    cdef BlittableValue root, first, inner, value
    cdef const void* path
    cdef Text name
    cdef size_t index, place
    if blittable_root(body, size, &root) != OK:
        return False
    for index in range(tuple_size(fields)):
        path = tuple_item(tuple_item(fields, index), 1)
        if tuple_size(path) == 0:
            return False
        name = text_at(path, 0)
        if memcmp(name.data, LOADED_MARK.data, LOADED_MARK.size) == 0:
            continue
        if name.size == METADATA_NAME.size and memcmp(name.data, METADATA_NAME.data, name.size) == 0:
            if tuple_size(path) > 1 and not is_id_path(path):
                return False
            continue
        if blittable_get(&root, <const char*>name.data + 1, name.size - 3, &first) != OK:
            if tuple_size(path) > 1:
                return False
            continue
        if enters_array(path):
            if not array_property_write(fields, index, &root, &first, output):
                return False
            continue
        inner = first
        for place in range(1, tuple_size(path)):
            value = inner
            if blittable_get(&value, <const char*>text_at(path, place).data + 1, text_at(path, place).size - 3,
                             &inner) != OK:
                return False
        output_byte(output, c',')
        append_text(output, name)
        json_write(output, &first)
    return True


cdef bint array_property_write(
    const void* fields, size_t index, const BlittableValue* root, const BlittableValue* array, Output* output
) noexcept nogil:
    """Write the array that a field enters, with only those properties of its items that some field selects.

    Return False if more of the document may matter. The first of the fields that enter an array writes it.
    """
    cdef Text name = text_at(path_of(fields, index), 0)
    cdef const void* path
    cdef BlittableTable items
    cdef BlittableValue item
    cdef size_t other
    cdef uint32_t position
    for other in range(tuple_size(fields)):
        path = path_of(fields, other)
        if is_path_below(path, name) and not (enters_array(path) and tuple_size(path) == 3):
            return False
        if is_path_below(path, name) and other < index:
            return True
    if array.type != BLITTABLE_ARRAY or array.offset == 0 or has_bracketed_property(root, name):
        return False
    output_byte(output, c',')
    append_text(output, name)
    blittable_open(array, &items)
    for position in range(items.count):
        blittable_slot(array, &items, position, &item)
        if item.type != BLITTABLE_OBJECT:
            return False
        output_byte(output, c',' if position else c'[')
        item_properties_write(fields, name, &item, output)
    output_byte(output, c']')
    return True


cdef void item_properties_write(
    const void* fields, Text array_name, const BlittableValue* item, Output* output
) noexcept nogil:
    """Write an object with the properties of an item that the fields of its array select."""
    cdef bint is_first = True
    cdef BlittableValue value
    cdef Text name
    cdef size_t index
    output_byte(output, c'{')
    for index in range(tuple_size(fields)):
        if not is_path_below(path_of(fields, index), array_name):
            continue
        name = text_at(path_of(fields, index), 2)
        if blittable_get(item, <const char*>name.data + 1, name.size - 3, &value) != OK:
            continue
        if not is_first:
            output_byte(output, c',')
        append_text(output, name)
        json_write(output, &value)
        is_first = False
    output_byte(output, c'}')


cdef bint has_bracketed_property(const BlittableValue* root, Text name) noexcept nogil:
    """Return whether the name of a property of a document, which is not empty, begins with this name and `[`."""
    cdef size_t size = name.size - 3    # without the quotes and the colon
    cdef BlittableTable properties
    cdef const uint8_t* other
    cdef size_t other_size = 0
    cdef uint32_t position
    blittable_open(root, &properties)
    for position in range(properties.count):
        other = blittable_name(&properties, position, &other_size)
        if other_size > size and other[size] == c'[' and memcmp(other, name.data + 1, size) == 0:
            return True
    return False


cdef inline const void* path_of(const void* fields, size_t index) noexcept nogil:
    return tuple_item(tuple_item(fields, index), 1)


cdef inline bint is_path_below(const void* path, Text name) noexcept nogil:
    if tuple_size(path) == 0 or text_at(path, 0).size != name.size:
        return False
    return memcmp(text_at(path, 0).data, name.data, name.size) == 0


cdef inline bint is_id_path(const void* path) noexcept nogil:
    return tuple_size(path) == 2 and text_at(path, 1).size == 6 and memcmp(text_at(path, 1).data, b'"@id":', 6) == 0


cdef int selection_write(const void* fields, Text json, Text stored, bint is_bare, Output* output) noexcept nogil:
    """A projection, with its metadata last. E_INVALID: a field needs more than cutting.

    A field is three tuples: its name and its names among what is stored, its path in the JSON, and what stands for it
    where it is missing. Each name is written as `"name":`. is_bare: the metadata has nothing of the document's.
    """
    cdef const void* names
    cdef const void* path
    cdef Text value
    cdef size_t index, place
    output_byte(output, c'{')
    for index in range(tuple_size(fields)):
        names, path = tuple_item(tuple_item(fields, index), 0), tuple_item(tuple_item(fields, index), 1)
        value.size = 0
        for place in range(1, tuple_size(names)):
            value = value if value.size else member_of(stored, text_at(names, place))
        if value.size == 0 and enters_array(path):
            if not array_field_write(json, tuple_item(fields, index), output):
                return E_INVALID
            continue
        if value.size == 0 and not path_follow(json, path, 0, &value):
            return E_INVALID
        value = value if value.size else text_at(tuple_item(tuple_item(fields, index), 2), 0)
        if value.size:
            append_text(output, text_at(names, 0))
            append_text(output, value)
            output_byte(output, c',')
    append_text(output, METADATA_NAME)
    value = Text(NULL, 0) if is_bare else member_of(json, METADATA_NAME)
    output_append(output, value.data, value.size - 1 if value.size else 0)
    output_byte(output, c',' if value.size else c'{')
    append(output, b'"@projection":true}}')
    return OK


cdef bint path_follow(Text json, const void* path, size_t start, Text* value) noexcept nogil:
    """Follow a path from its name at `start` on.

    False: a group spells the field otherwise, the path leads through an array, or a name may have a dot.
    """
    cdef size_t name_count = tuple_size(path) - start
    cdef size_t place
    value[0] = json
    for place in range(start, tuple_size(path)):
        if value.size and value.data[0] == c'[':
            return False
        value[0] = member_of(value[0], text_at(path, place))
    return name_count == 1 or (name_count > 1 and (value.size or not has_dotted_name(json, path)))


cdef inline bint enters_array(const void* path) noexcept nogil:
    """Return whether a path has the form `Lines[].Product`."""
    if tuple_size(path) < 3 or text_at(path, 1).size != EACH_ITEM.size:
        return False
    return memcmp(text_at(path, 1).data, EACH_ITEM.data, EACH_ITEM.size) == 0


cdef bint array_field_write(Text json, const void* field, Output* output) noexcept nogil:
    """Write a field whose path enters an array, and a comma. Return False if it needs more than cutting."""
    cdef const void* path = tuple_item(field, 1)
    cdef Text array = member_of(json, text_at(path, 0))
    cdef Text missing = text_at(tuple_item(field, 2), 0)
    cdef bint is_array = array.size and array.data[0] == c'['
    if has_bracketed_name(json, text_at(path, 0)) or (array.size and array.data[0] == c'{'):
        return False
    if not is_array and missing.size == 0:
        return True
    append_text(output, text_at(tuple_item(field, 0), 0))
    if not is_array:
        append_text(output, missing)
    elif not item_values_write(array, path, output):
        return False
    output_byte(output, c',')
    return True


cdef bint has_bracketed_name(Text json, Text name) noexcept nogil:
    """Return whether a string of the JSON begins with a name and `[`. Such a property would take precedence."""
    cdef const uint8_t* end = json.data + json.size
    cdef const uint8_t* here = json.data
    while True:
        here = <const uint8_t*>memmem(here, end - here, name.data, name.size - 2)
        if here == NULL:
            return False
        here += name.size - 2
        if here < end and here[0] == c'[':
            return True


cdef bint item_values_write(Text array, const void* path, Output* output) noexcept nogil:
    """Write an array of what each item has at the rest of the path, with null for nothing and with arrays flattened.

    Return False if an item is not an object, or if `path_follow` does.
    """
    cdef const uint8_t* here = array.data + 1
    cdef const uint8_t* end = array.data + array.size - 1
    cdef const uint8_t* item_end
    cdef bint is_first = True
    cdef Text value
    output_byte(output, c'[')
    while here < end:
        item_end = member_end(here, end)
        if here[0] != c'{' or not path_follow(Text(here, item_end - here), path, 2, &value):
            return False
        here = item_end + 1
        if value.size == 0:
            value = Text(<const uint8_t*>b"null", 4)
        elif value.data[0] == c'[':
            value = Text(value.data + 1, value.size - 2)
        if value.size == 0:
            continue
        if not is_first:
            output_byte(output, c',')
        append_text(output, value)
        is_first = False
    output_byte(output, c']')
    return True


cdef void group_write(Text json, Output* output) noexcept nogil:
    """Write a group unchanged, but add empty metadata if it has none, since clients expect it in every result."""
    if member_of(json, METADATA_NAME).size:
        append_text(output, json)
    elif json.size > 2:
        output_append(output, json.data, json.size - 1)
        append(output, b',"@metadata":{}}')
    else:
        append(output, b'{"@metadata":{}}')


@cython.final
cdef class Selection:
    """The fields of a `select`, for the Python form to cut out of one document at a time."""
    cdef tuple fields

    def __cinit__(self, tuple fields not None):
        self.fields = selection_checked(fields)

    def project(self, bytes json not None, bytes stored not None):
        cdef Output output
        output_init(&output, 0)
        try:
            if selection_write(<void*>self.fields, Text(json, len(json)), Text(stored, len(stored)), False, &output):
                return None
            if output.failure != OK:
                raise MemoryError()
            return output.data[:output.size]
        finally:
            output_release(&output)
