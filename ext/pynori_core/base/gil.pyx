"""Helpers that let other threads run during long work on Python objects.

`gil_offer` hands the GIL to a waiting thread, `let_go` frees a large structure in steps, and `copied_bytes` releases
the GIL while it copies a large buffer.
"""

from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from cpython.ref cimport Py_REFCNT
from libc.string cimport memcpy

# The interpreter hands the GIL to a waiting thread when it enters a Python function, so calling this one offers it. A
# short `with nogil` would starve those threads: they wake too late to take the GIL, and start waiting again.
cdef object INTERPRETED_NOTHING = eval("lambda: None", {})


cdef int gil_offer() except -1:
    INTERPRETED_NOTHING()
    return 0


def let_go(list items not None):
    """Empty a list, and so free its items, while other threads run.

    Lists and dicts within are taken apart in the same way, unless somebody else holds them.
    """
    cdef size_t step = 0
    while items:
        let_others_run(step)
        step += 1
        item = items.pop()
        if Py_REFCNT(item) == 1 and type(item) is list:
            items.extend(item)
        elif Py_REFCNT(item) == 1 and type(item) is dict:
            items.extend((<dict>item).values())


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
