"""The reduce of an automatic map-reduce index: rows hold a count and sums."""

cimport cython
from libc.stdint cimport uint8_t, uint32_t


@cython.final
cdef class SumReduce(RowReduce):
    cdef readonly uint32_t fields
    cdef uint8_t row[296]              # the last one that it made: SUM_HEAD + SUM_SIZE * SUM_FIELDS_MAX
