"""Python's side of the merger: batches go in with futures, and one wake-up per commit resolves them on the loop.

`Completions` serves all databases of one event loop: its sink has one descriptor that the loop watches, so that
opening a database costs the loop nothing.
"""

cimport cython
from libc.stdint cimport uint32_t

from pynori_core.documents cimport Batch, DocumentStore


@cython.final
cdef class Completions:
    cdef Sink sink
    cdef object loop_reference         # weak
    cdef object make_exception         # engine exception to what futures get
    cdef int users                     # databases
    cdef set woken                     # the dispatchers whose listeners are due; any thread adds to it
    cdef int report(self, str message, object error) except -1
    cdef int finish(self, UserTxn* user, object future) except -1


@cython.final
cdef class Dispatcher:
    cdef Completions completions
    cdef tuple listeners


@cython.final
cdef class DocumentWriter:
    cdef Merger* merger                # NULL: closed
    cdef DocumentStore store           # entered as long as merger is there
    cdef public object growth_refused  # None, or why batches that carry documents are refused: no room on the disk
    cdef object validate               # None, or a function that gets a batch, and raises to refuse it
    cdef object validated              # None, or the CollectionFilter that says which batches it gets
    cdef object gate                   # None, or the Gate into which the merger points
    cdef dict filter_keys              # all bytes that the Writer was given a pointer to, since it may still read them
    cdef list given_rules              # the same for unique rules, in order, but only from those that it took last on
    cdef object rules_lock             # for `given_rules`
    cdef uint32_t inside               # calls under way, atomic; the merger is destroyed when there are none
    cdef Merger* enter(self) except NULL
    cdef UserTxn* hand_over(self, Merger* merger, Batch batch, bint skips_validation) except NULL
    cdef object execute_for(self, Batch batch, UserAnswer answer, uint64_t timestamp)
    cdef int submit_for(self, Batch batch, object future, Dispatcher dispatcher, UserAnswer answer,
                        bint skips_validation, uint64_t timestamp, uint64_t sequence=*,
                        uint64_t etag_floor=*, uint64_t ticket=*, uint64_t parent_id=*) except -1
