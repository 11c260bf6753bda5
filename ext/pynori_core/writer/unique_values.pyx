"""Reads the value that a document has under a unique rule, as bytes that are equal exactly if the values are.

A rule is an object of the binary document that `pynori/documents/unique_rules.py` encodes. `values/rules.pyx` says
which scalars are equal. A document has no value if one of the rule's fields is null, or is missing and has no default.
Documents with equal values have equal keys in the index of the rule, but not the reverse.
"""

from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memset

from pynori_core.base cimport OK, Output, output_clear, output_init, output_release
from pynori_core.conditions cimport element_of, member_of, root_of
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_NULL, BLITTABLE_OBJECT, BlittableValue, blittable_count, blittable_get, blittable_string,
)
from pynori_core.values cimport rule_field, rule_value_append

from pynori_core.encoding import blittable_bytes

cdef enum Holding:                     # what a document has in the fields of a rule
    HOLDS_NOTHING
    HOLDS_VALUE
    HOLDS_CONTAINER                    # a list or an object, which no rule compares


cdef BlittableValue value_at(const BlittableValue* document, const BlittableValue* path,
                             bint* has_holder) noexcept nogil:
    """Follow an array of property names. A list on the way is the result, and any other value there counts as null.

    The result has the type 0 if a name is missing. If that is only the last one, `has_holder` is set.
    """
    cdef BlittableValue value = document[0]
    cdef BlittableValue holder, step
    cdef const uint8_t* name = NULL
    cdef size_t name_size = 0
    cdef uint32_t index
    for index in range(blittable_count(path)):
        if value.type != BLITTABLE_OBJECT:
            if value.type not in (0, BLITTABLE_ARRAY):
                value.type = BLITTABLE_NULL
            return value
        holder = value
        step = element_of(path, index)
        blittable_string(&step, &name, &name_size)
        memset(&value, 0, sizeof(BlittableValue))
        blittable_get(&holder, <const char*>name, name_size, &value)
    has_holder[0] = True
    return value


cdef BlittableValue field_value(const BlittableValue* rule, uint32_t position,
                                const BlittableValue* document) noexcept nogil:
    """Return the value under the first path of a field that a document has, or else the default, or else the type 0."""
    cdef BlittableValue paths = member_of(rule, b"Paths")
    cdef BlittableValue path = element_of(&paths, position)
    cdef bint has_holder = False
    cdef BlittableValue value = value_at(document, &path, &has_holder)
    if value.type != 0:
        return value
    cdef BlittableValue field = rule_field(rule, position)
    cdef uint32_t index
    paths = member_of(&field, b"OtherPaths")
    for index in range(blittable_count(&paths)):
        path = element_of(&paths, index)
        value = value_at(document, &path, &has_holder)
        if value.type != 0:
            return value
    return member_of(&field, b"Default") if has_holder else value


# ---- values

cdef Holding unique_value_read(const BlittableValue* rule, const BlittableValue* document,
                               Output* output) noexcept nogil:
    """Fill `output` with the value of a document. The caller checks `output.failure`."""
    cdef BlittableValue paths = member_of(rule, b"Paths")
    cdef BlittableValue value
    cdef uint32_t index
    output_clear(output)
    for index in range(blittable_count(&paths)):
        value = field_value(rule, index, document)
        if value.type <= BLITTABLE_NULL:
            return HOLDS_NOTHING
        if value.type >= BLITTABLE_OBJECT:
            return HOLDS_CONTAINER
        rule_value_append(output, rule, index, &value)
    return HOLDS_VALUE if output.size else HOLDS_NOTHING


cdef class UniqueValues:
    cdef bytes rule

    def __cinit__(self, bytes rule_json not None):
        self.rule = blittable_bytes(rule_json)

    def read(self, bytes document_json not None):
        cdef bytes body = blittable_bytes(document_json)
        cdef BlittableValue rule = root_of(self.rule, len(self.rule))
        cdef BlittableValue document = root_of(body, len(body))
        cdef Output value
        output_init(&value, 0)
        try:
            has_value = unique_value_read(&rule, &document, &value) == HOLDS_VALUE
            if value.failure != OK:
                raise MemoryError
            return value.data[:value.size] if has_value else None
        finally:
            output_release(&value)
