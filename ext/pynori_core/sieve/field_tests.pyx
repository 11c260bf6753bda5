"""`FieldTest`, with which a report applies one leaf of a condition to the values that it has found itself."""

cimport cython
from libc.stdint cimport uint8_t, uint32_t

from pynori_core.base cimport OK, Output, output_init, output_release
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BlittableValue, FieldValue, blittable_at, blittable_count, blittable_get, document_view,
)
from pynori_core.expressions cimport set_blittable
from pynori_core.index cimport FIELD_EXACT, FIELD_TYPED, TERM_ROOM

from json import loads

from pynori_core.encoding import Document


@cython.final
cdef class FieldTest:
    def __cinit__(self, str json not None):
        try:
            is_exact, name, *arguments = loads(json)
            self.condition = Condition((name, 0, *arguments), [FIELD_TYPED | (FIELD_EXACT if is_exact else 0)])
        except (TypeError, LookupError, AttributeError, OverflowError, RecursionError):
            raise ValueError("the test of a field is malformed") from None

    def passes(self, bytes json not None):
        cdef BlittableValue root, value
        cdef Output scratch
        document = Document.from_json(b'{"value":%b}' % json)
        document_view(document, &root)
        blittable_get(&root, b"value", 5, &value)
        output_init(&scratch, 0)
        cdef bint has_passed = value_passes(<void*>self, &value, &scratch)
        cdef int code = scratch.failure
        output_release(&scratch)
        if code != OK:
            raise MemoryError()
        return has_passed


cdef bint value_passes(void* test, const BlittableValue* value, Output* scratch) noexcept nogil:
    cdef BlittableValue item
    cdef uint32_t index
    if value.type != BLITTABLE_ARRAY:
        return value.type != 0 and term_passes(<void*>(<FieldTest>test).condition, value, scratch)
    for index in range(blittable_count(value)):
        if scratch.failure == OK and blittable_at(value, index, &item) == OK and value_passes(test, &item, scratch):
            return True
    return False


cdef bint term_passes(void* condition, const BlittableValue* value, Output* scratch) noexcept nogil:
    cdef uint8_t term[TERM_ROOM]
    cdef FieldValue indexed
    set_blittable(&indexed, value)
    cdef size_t size = field_term((<Condition>condition).fields, &indexed, term, scratch)
    return size != 0 and term_verdict((<Condition>condition).nodes, term, size) == YES
