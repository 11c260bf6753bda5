"""Tests whether documents fit a class, with its description read once instead of for each of them.

`type_fits` of `conditions` has the rules, and gets every value but the plain ones.
"""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcmp, memset

from pynori_core.base cimport OK, Arena, arena_take
from pynori_core.conditions cimport Evaluation, element_of, is_word, may_go_on, type_fits
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_DECIMAL, BLITTABLE_FALSE, BLITTABLE_INTEGER, BLITTABLE_NULL, BLITTABLE_OBJECT,
    BLITTABLE_STRING, BLITTABLE_TRUE, BlittableTable, BlittableValue, blittable_count, blittable_find, blittable_name,
    blittable_open, blittable_slot, blittable_string,
)

cdef struct Declared:
    BlittableValue description
    uint32_t fitting_types             # a bit for each BlittableType whose values all fit
    Declared* item                     # of a list
    Declared* fields                   # of a class
    # Of a field.
    Declared* next
    const uint8_t* name
    size_t name_size
    bint may_be_missing


cdef Declared* declared_compile(Arena* arena, BlittableValue description) except NULL:
    cdef BlittableValue name = element_of(&description, 0)
    cdef BlittableValue argument = element_of(&description, 1)
    cdef Declared* declared
    if is_word(name, b"optional"):
        declared = declared_compile(arena, argument)
        declared.fitting_types |= 1 << BLITTABLE_NULL
        return declared
    declared = <Declared*>arena_take(arena, sizeof(Declared), 8)
    if declared == NULL:
        raise MemoryError()
    memset(declared, 0, sizeof(Declared))
    declared.description = description
    if is_word(name, b"list"):
        declared.item = declared_compile(arena, argument)
    elif is_word(name, b"class"):
        fields_compile(arena, &argument, &declared.fields)
    elif is_word(description, b"str"):
        declared.fitting_types = 1 << BLITTABLE_STRING
    elif is_word(description, b"bool"):
        declared.fitting_types = 1 << BLITTABLE_FALSE | 1 << BLITTABLE_TRUE
    elif is_word(description, b"int"):
        declared.fitting_types = 1 << BLITTABLE_INTEGER
    elif is_word(description, b"number"):
        declared.fitting_types = 1 << BLITTABLE_INTEGER | 1 << BLITTABLE_DECIMAL
    return declared


cdef int fields_compile(Arena* arena, const BlittableValue* fields, Declared** link) except -1:
    cdef BlittableValue field, name
    cdef uint32_t index
    for index in range(blittable_count(fields)):
        field = element_of(fields, index)
        name = element_of(&field, 0)
        link[0] = declared_compile(arena, element_of(&field, 1))
        link[0].may_be_missing = element_of(&field, 2).type == BLITTABLE_TRUE
        if blittable_string(&name, &link[0].name, &link[0].name_size) != OK:
            raise ValueError("a field of a class must have a name")
        link = &link[0].next
    return 0


cdef inline bint value_fits(Evaluation* evaluation, const Declared* declared,
                            const BlittableValue* value) noexcept nogil:
    if (declared.fitting_types >> value.type) & 1:
        return True
    if declared.item != NULL and value.type == BLITTABLE_ARRAY:
        return list_fits(evaluation, declared.item, value)
    if declared.fields != NULL and value.type == BLITTABLE_OBJECT and value.offset:
        return object_fits(evaluation, declared.fields, value)
    return type_fits(evaluation, declared.description, value[0])


cdef bint list_fits(Evaluation* evaluation, const Declared* declared, const BlittableValue* items) noexcept nogil:
    cdef BlittableValue item
    cdef uint32_t index
    for index in range(blittable_count(items)):
        item = element_of(items, index)
        if not (may_go_on(evaluation, 1) and value_fits(evaluation, declared, &item)):
            return False
    return True


cdef bint object_fits(Evaluation* evaluation, const Declared* field, const BlittableValue* holder) noexcept nogil:
    cdef BlittableTable table
    cdef BlittableValue member
    cdef const uint8_t* name
    cdef size_t size = 0
    cdef long index
    blittable_open(holder, &table)
    for index in range(<long>table.count):
        name = blittable_name(&table, index, &size)
        if size >= 6 and not memcmp(name + size - 6, b"@class", 6):
            return False
    while field != NULL and may_go_on(evaluation, 1 + table.count // 16):
        index = blittable_find(holder, &table, field.name, field.name_size)
        if index >= 0:
            blittable_slot(holder, &table, index, &member)
        if not (value_fits(evaluation, field, &member) if index >= 0 else field.may_be_missing):
            return False
        field = field.next
    return field == NULL
