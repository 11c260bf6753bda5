"""The rows of an index as Python holds them, and the native maps that feed them."""

cimport cython
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint64_t

from pynori_core.documents cimport DocumentSnapshot, Item, Snapshot
from pynori_core.encoding cimport FieldValue
from pynori_core.index cimport Chosen, Fed, IndexWriter

cdef struct GroupFeed

# Appends the rows that a document gives to feed.state.bytes, key and row by turns, each followed by mapped_push, and
# counts them in feed.rows. E_EXPRESSION: the document is to blame; it has no rows, and feeding goes on.
ctypedef int (*RowsFunction)(GroupFeed* feed, const Item* item) noexcept nogil

cdef struct GroupFeed:                 # one call of `feed`
    ReduceState* state
    Snapshot* snapshot
    RowsFunction map
    void* program                      # its RowProgram
    uint8_t kind                       # ItemKind
    uint64_t set_id
    uint64_t since
    Chosen chosen
    uint64_t documents_max
    FieldValue* values                 # of GroupPaths: of all paths of one document, one path's after the other's
    size_t value_count
    size_t value_capacity
    size_t starts[65]                  # where those of each path begin: keys, then sums
    bint repeats[64]                   # the path goes through items
    uint64_t last_etag
    uint64_t documents
    uint64_t rows
    uint64_t deleted
    uint64_t failed
    bint more


cdef class RowProgram:
    """The map of a map-reduce index, without the interpreter."""
    cdef RowsFunction map              # set by who derives it; used by one feed at a time
    cdef list errors                   # (document, action, message)


@cython.final
cdef class ReduceStore:
    cdef IndexWriter writer
    cdef ReduceState state
    cdef readonly uint64_t reduced_count

    cdef bint apply(self, str document_id) except *
    cdef Fed walk(self, DocumentSnapshot documents, str collection, uint64_t since_etag, RowProgram program,
                  uint64_t documents_max, object etags)
