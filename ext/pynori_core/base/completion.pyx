"""Two abstract base classes with which a caller starts a write and learns its outcome, without a future.

The caller passes a `WriteWaiter` and a document to `WriteStart.begin`. The waiter later gets exactly one call, of
`written` or `refused`. Subclasses override these methods, which only raise here. `completion.pxd` gives the
contract.
"""


cdef class WriteWaiter:
    """Base of what waits for a write."""

    cdef int written(self, const uint8_t* id, size_t id_size, const char* vector, size_t vector_size) except -1:
        raise TypeError(f"{type(self).__name__} is told of a write and does not wait for any")

    cdef int refused(self, object error) except -1:
        raise TypeError(f"{type(self).__name__} is told of a write and does not wait for any")


cdef class WriteStart:
    """Base of what takes writes."""

    cdef int begin(self, WriteWaiter waiter, str id, const uint8_t* body, size_t body_size) except -1:
        raise TypeError(f"{type(self).__name__} is handed a document and takes none")
