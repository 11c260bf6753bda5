"""Copies into new bytes objects."""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.string cimport memcpy


cdef bytes copied_bytes(const uint8_t* data, size_t size):
    if size < COPY_NOGIL_BYTES:
        return PyBytes_FromStringAndSize(<const char*>data, <Py_ssize_t>size)
    cdef bytes made = PyBytes_FromStringAndSize(NULL, <Py_ssize_t>size)
    cdef char* target = PyBytes_AS_STRING(made)
    with nogil:
        memcpy(target, data, size)
    return made


def bytes_of(source):
    """As `bytes(source)` of a buffer; other threads run while a large one is copied."""
    cdef Py_buffer buffer
    PyObject_GetBuffer(source, &buffer, PyBUF_SIMPLE)
    try:
        return copied_bytes(<const uint8_t*>buffer.buf, <size_t>buffer.len)
    finally:
        PyBuffer_Release(&buffer)
