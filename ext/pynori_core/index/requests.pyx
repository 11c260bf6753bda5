"""Knows the request of a ready query by the bytes around its parameters, so that only those are decoded."""

cimport cython
from libc.stdint cimport uint64_t
from libc.string cimport memcmp

from pynori_core.documents cimport DocumentStore, store_enter_or_raise, store_leave
from pynori_core.storage cimport env_last_txn

from pynori_core.base import Closed


@cython.final
cdef class ReadyRequest:
    """What answers the requests that end in `behind`, and for how long."""
    cdef object known                  # the same in the Python half
    cdef bytes behind
    cdef ReadyQuery query
    cdef uint64_t seed
    cdef bytes facts
    cdef double until_ms
    cdef uint64_t commits              # of the documents
    cdef object changes                # of the indexes

    def __cinit__(self, known, bytes behind not None):
        self.known, self.behind = known, behind
        self.query, self.seed, self.facts = <ReadyQuery?>known.native, known.seed, <bytes?>known.facts
        self.until_ms, self.commits, self.changes = known.until_ms, known.commits, known.changes


cdef class ReadyRequests:
    """Base of those of one database. The Python half fills `requests`, and defines what is not defined here."""
    cdef readonly dict requests        # by the bytes up to the first `name`, with it
    cdef DocumentStore documents
    cdef bytes name
    cdef Py_ssize_t size_bytes_max
    cdef object decode, now_ms, indexes

    def __init__(self, DocumentStore documents not None, bytes name not None, Py_ssize_t size_bytes_max, decode, now_ms,
                 indexes):
        self.requests = {}
        self.documents, self.name, self.size_bytes_max = documents, name, size_bytes_max
        self.decode, self.now_ms, self.indexes = decode, now_ms, indexes

    @property
    def commits(self):
        return commits_of(self.documents)

    def answer(self, bytes body not None):
        cdef ReadyRequest request = None
        cdef const char* found
        cdef Py_ssize_t begin = 0
        if len(body) > self.size_bytes_max:
            return None
        found = <const char*>memmem(<const char*>body, len(body), <const char*>self.name, len(self.name))
        if found != NULL:
            begin = found - <const char*>body + len(self.name)
            request = self.requests.get(body[:begin])
        if request is None or not request_holds(self, request, body, begin):
            return self.answer_other(body)
        try:
            parameters = self.decode(body[begin:len(body) - len(request.behind)])
        except self.unreadable:
            return self.answer_other(body)     # more than the parameters differ
        try:
            return request.query.run(parameters or {}, request.seed, request.facts)
        except self.unanswered:
            self.requests.pop(body[:begin], None)
            self.rest(request.known)
            return None


cdef uint64_t commits_of(DocumentStore documents) except? 0:
    cdef uint64_t commits
    store_enter_or_raise(documents)
    commits = env_last_txn(documents.env)
    store_leave(documents)
    return commits


cdef bint request_holds(ReadyRequests owner, ReadyRequest request, bytes body, Py_ssize_t begin) except -1:
    cdef Py_ssize_t end = len(body) - len(request.behind)
    if end < begin or memcmp(<const char*>body + end, <const char*>request.behind, len(request.behind)) != 0:
        return False
    if <double>owner.now_ms() >= request.until_ms or owner.indexes.changes != request.changes:
        return False
    try:
        return commits_of(owner.documents) == request.commits
    except Closed:
        return False
