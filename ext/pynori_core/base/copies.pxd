"""Bytes objects of any size, made without holding up the other threads: fresh memory takes a millisecond a megabyte."""

from libc.stdint cimport uint8_t

cdef enum:
    COPY_NOGIL_BYTES = 1048576         # so many are copied, or walked, without the GIL

cdef bytes copied_bytes(const uint8_t* data, size_t size)
