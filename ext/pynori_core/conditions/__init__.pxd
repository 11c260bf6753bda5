"""What value indexes, the writer and native query plans use of this module."""

from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcmp, memset, strlen

from pynori_core.base cimport OK
from pynori_core.documents cimport Text
from pynori_core.encoding cimport BlittableValue, blittable_at, blittable_get, blittable_root, blittable_string

cdef enum:
    TEXT_BYTES_PER_STEP = 64

cdef enum ScalarKind:
    SCALAR_UNDECIDED
    SCALAR_NONE
    SCALAR_BOOLEAN
    SCALAR_INTEGER
    SCALAR_DECIMAL
    SCALAR_FLOAT
    SCALAR_STRING

cdef struct Scalar:
    ScalarKind kind
    int64_t integer                    # of a boolean or an integer; the digits of a decimal
    double number                      # of any other number, perhaps rounded
    const uint8_t* text
    size_t size                        # of a string; the digits after the point of a decimal

cdef struct Evaluation:
    BlittableValue document            # within "any", the current item
    Text id
    bint has_class                     # A missing field then has a default, which only the class knows.
    bint is_undecided                  # Once it is set, all results are meaningless.
    int64_t steps_left                 # It is undecided when none are left.


cdef inline bint give_up(Evaluation* evaluation) noexcept nogil:
    evaluation.is_undecided = True
    return False


cdef inline bint may_go_on(Evaluation* evaluation, size_t step_count) noexcept nogil:
    evaluation.steps_left -= <int64_t>step_count
    return not evaluation.is_undecided if evaluation.steps_left >= 0 else give_up(evaluation)


cdef inline bint is_word(BlittableValue value, const char* word) noexcept nogil:
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    return blittable_string(&value, &text, &size) == OK and size == strlen(word) and not memcmp(text, word, size)


cdef inline BlittableValue member_of(const BlittableValue* container, const char* name) noexcept nogil:
    """Return a property of an object. A missing one has the type 0."""
    cdef BlittableValue member
    memset(&member, 0, sizeof(BlittableValue))
    blittable_get(container, name, strlen(name), &member)
    return member


cdef inline BlittableValue element_of(const BlittableValue* array, size_t index) noexcept nogil:
    cdef BlittableValue element
    memset(&element, 0, sizeof(BlittableValue))
    blittable_at(array, index, &element)
    return element


cdef inline BlittableValue root_of(const uint8_t* document, size_t size) noexcept nogil:
    """Return the root of a binary document. That of no bytes has the type 0."""
    cdef BlittableValue root
    memset(&root, 0, sizeof(BlittableValue))
    blittable_root(document, size, &root)
    return root


cdef inline bint is_digit(uint8_t character) noexcept nogil:
    return c'0' <= character <= c'9'


cdef int64_t iso_ticks(const BlittableValue* value, bint* has_zone) noexcept nogil
cdef int64_t exact_ticks(const BlittableValue* value) noexcept nogil
# Whether a string is in the form in which a class writes that type.
cdef bint is_date(const BlittableValue* string) noexcept nogil
cdef bint is_datetime(const BlittableValue* string) noexcept nogil
cdef bint is_uuid(const BlittableValue* string) noexcept nogil
cdef bint condition_holds(Evaluation* evaluation, BlittableValue condition) noexcept nogil
cdef Scalar number_compute(Evaluation* evaluation, BlittableValue node) noexcept nogil
cdef bint type_fits(Evaluation* evaluation, BlittableValue wanted, BlittableValue value) noexcept nogil
cdef bint filter_passes(const BlittableValue* plan, Text id, BlittableValue document) noexcept nogil
