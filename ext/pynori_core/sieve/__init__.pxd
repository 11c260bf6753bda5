"""One condition on a stored value, decided as an automatic index decides it."""

cimport cython

from pynori_core.base cimport Output
from pynori_core.encoding cimport BlittableValue


@cython.final
cdef class FieldTest:
    cdef object condition              # a Condition of one node


# Whether a value, or an item of its arrays at any depth, passes a FieldTest. False if `scratch` has failed.
cdef bint value_passes(void* test, const BlittableValue* value, Output* scratch) noexcept nogil
