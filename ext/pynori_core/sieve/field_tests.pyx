"""`FieldTest`, with which a report applies one leaf of a condition to the values that it has found itself."""

cimport cython
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcmp

from pynori_core.base cimport OK, Output, output_append, output_clear, output_init, output_release, output_reserve
from pynori_core.documents cimport identifier_key
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, FIELD_STRING, BlittableValue, FieldValue, blittable_at, blittable_count, blittable_get,
    document_view, json_write,
)
from pynori_core.expressions cimport set_blittable
from pynori_core.index cimport FIELD_EXACT, FIELD_TYPED, TERM_ROOM, TEXT_SUFFIX, TermTest, term_is_cut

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
    cdef const Node* leaf = (<Condition>condition).nodes
    cdef uint8_t verdict = term_verdict(leaf, term, size) if size else NO
    if verdict == MAYBE and leaf.test.text_test == TEXT_SUFFIX and term_is_cut(term, size):
        return whole_ends_with(&leaf.test, &indexed, scratch)
    return verdict == YES


cdef bint whole_ends_with(const TermTest* test, const FieldValue* value, Output* scratch) noexcept nogil:
    """Test the end of a string, or of an object's JSON, that is too long for a term."""
    output_clear(scratch)
    if value.kind == FIELD_STRING:
        output_append(scratch, value.text, value.size)
    elif json_write(scratch, &value.blittable) != OK:
        return False
    cdef size_t size = scratch.size
    if not output_reserve(scratch, size + size // 2 + 16):
        return False
    cdef uint8_t* text = scratch.data
    if test.lower:
        text += size
        size = identifier_key(scratch.data, size, text)
    return size >= test.text_size and memcmp(text + size - test.text_size, test.text, test.text_size) == 0
