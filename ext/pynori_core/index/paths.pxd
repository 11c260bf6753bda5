"""The values at paths of a document, as queries name them: `Name`, `Lines[].Product`, `Tags.Count`, `At.Year`.

A step names a stored property. Where there is none, it may name one that C# gives to such a value, and the evaluator of
expressions computes it. Arrays on the way give their items. `[]` after an object gives its entries, or the
object itself if the next name is one of its own and none of its values has that name.

The name of a property may have dots: `ship.city` also reaches `{"ship.city": ...}`. Where a document has both, the
nested property counts, unless the whole path is in single quotes.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t

from pynori_core.base cimport Output
from pynori_core.encoding cimport FieldSink, FieldValue
from pynori_core.expressions cimport Work

cdef enum:
    PATH_STEPS_MAX = 16
    COMPUTED_BYTES_MAX = 268435456     # of what the paths of one document compute; more fails the document

cdef struct PathStep:
    const uint8_t* name                # within the bytes of the whole path; NULL: each item of an array
    size_t size
    int property                       # PropertyKind: what the name means where nothing is stored under it
    bint counts_entries                # of an object; an item in `Lines[].Count` just lacks its Count

cdef struct FieldPath:
    uint32_t field
    int kind                           # private: what is special about it
    bint is_quoted                     # longer names go first
    uint32_t step_count
    PathStep steps[16]

# Reads the steps of a path; `names` keeps their bytes alive. ValueError for what is no path.
cdef int path_parse(FieldPath* path, str text, list names) except -1
# Takes a step with a name, or several of those before `end`, and moves `step` on. `out`, which is not `value`, is
# missing when they give nothing.
cdef int path_step(Work* work, const FieldPath* path, uint32_t* step, uint32_t end, const FieldValue* value,
                   FieldValue* out) noexcept nogil
# Whether the `[]` at `step` passes over an object, so that the next step reads a property of that object.
cdef bint path_skips_entries(Work* work, const FieldPath* path, uint32_t step, const FieldValue* value) noexcept nogil
# Gives a sink the values at the steps from `step` on.
cdef int path_walk(Work* work, const FieldPath* path, uint32_t step, const FieldValue* value,
                   const FieldSink* sink) noexcept nogil
# Gives a sink the value of a path without steps: the id, or the time of the last change.
cdef int path_special(const FieldPath* path, const FeedDocument* document, const FieldSink* sink) noexcept nogil
# The JSON of a value that is stored, or that `value_plain` has given.
cdef void path_value_write(Output* out, const FieldValue* value) noexcept nogil


cdef class FieldPaths(FeedProgram):
    cdef FieldPath* paths
    cdef size_t count
    cdef Work work                     # holds what is computed for one document
    cdef list names                    # keeps the bytes of the steps alive
    cdef readonly list fields          # as given
