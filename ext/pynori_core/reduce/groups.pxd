"""Reducing the groups that changed: their changed chunks, then chunks of chunks, then each group as a whole.

The three steps are *jobs* of levels 1 to 3. All jobs of a level come before those of the next, so a function in Python
can take many at once. With a RowReduce nothing here needs the interpreter.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport Arena, Output
from pynori_core.encoding cimport FieldValue
from pynori_core.index cimport SortItem
from pynori_core.trees cimport Value

cdef struct ChangedGroup:              # its bytes lie in the arena of the reduction
    uint8_t id[16]                     # GROUP_SIZE
    const SortItem* chunks             # that changed, ascending; `data` of each is a DirtyChunk
    size_t chunk_count
    GroupRecord record
    const uint8_t* key
    size_t key_size
    const uint8_t* result              # NULL: it has no rows
    size_t result_size
    bint failed                        # `result` is the message

cdef struct Reduction:                 # all pointers but `state` are malloc'd
    ReduceState* state
    Arena arena
    DirtyChunk* dirty
    SortItem* chunks
    ChangedGroup* groups               # in the order of the trees
    size_t count
    size_t capacity
    SortItem* by_key                   # the groups in the order of their keys, in the end
    Value* rows                        # of one job, where they lie
    size_t row_count
    size_t row_capacity

cdef struct ResultField:               # of the result of a group
    const char* name
    size_t name_size
    uint32_t number                    # in the index
    FieldValue value


cdef class RowReduce:
    """A reduce without the interpreter, for one thread at a time."""
    # Make one row of reduction.rows, good until the next call. `whole`: it is the result of the group. With
    # E_EXPRESSION the group has failed, and `out` is the message.
    cdef int reduce_rows(self, Reduction* reduction, bint whole, Value* out) noexcept nogil
    # The values and the JSON of a group's result. False when they are not all plain.
    cdef bint result_read(self, const ChangedGroup* group, ResultField* fields, size_t count,
                          Output* json) noexcept nogil
