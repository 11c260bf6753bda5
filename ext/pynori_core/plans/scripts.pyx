"""Runs the simple scripts of `filter` and `select` (pynori/js/simple.py) over stored documents and groups.

A `BoundScript` holds a script with the parameters of one request, and never changes. A `Scripting` is the memory that
one thread needs to run it. The script limits its work for each document, and the caller looks at the clock in between.
"""

cimport cython
from cpython.pycapsule cimport PyCapsule_GetPointer

from pynori_core.base cimport Arena, Output, arena_init, arena_release, output_clear, output_init, output_release
from pynori_core.documents cimport Item, Snapshot, Text
from pynori_core.query_script cimport QueryScript, ScriptInput

cdef enum:
    SCRIPT_BYTES_MAX = 1048576         # of the values that a script makes for one document, and of its result

cdef struct Scripting:
    const QueryScript* script          # NULL: there is none, and the rest is not set up
    Text arguments
    Arena arena
    Output value                       # the JSON that the last run has given


@cython.final
cdef class BoundScript:
    """A simple script with its parameters. Any thread may use it."""
    cdef object steps                  # which own `script`
    cdef const QueryScript* script
    cdef bytes arguments

    def __cinit__(self, steps not None, bytes arguments not None):
        self.script = <const QueryScript*>PyCapsule_GetPointer(steps.capsule(), "QueryScript")
        self.steps = steps
        self.arguments = arguments


cdef void scripting_open(Scripting* scripting, BoundScript bound) noexcept:
    """Set up a Scripting. The caller keeps the script alive."""
    scripting.script = bound.script
    scripting.arguments = Text(bound.arguments, len(bound.arguments))
    arena_init(&scripting.arena, SCRIPT_BYTES_MAX)
    output_init(&scripting.value, SCRIPT_BYTES_MAX)


cdef void scripting_close(Scripting* scripting) noexcept nogil:
    if scripting.script != NULL:
        arena_release(&scripting.arena)
        output_release(&scripting.value)


cdef bint scripting_run(Scripting* scripting, Snapshot* documents, const Item* item, Text group,
                        Text given) noexcept nogil:
    """Run the script over a document, or over a group if `item` is NULL. Return False if it needs the script engine."""
    cdef ScriptInput input = ScriptInput(documents, item, group, scripting.arguments, given)
    output_clear(&scripting.value)
    return scripting.script.run(scripting.script, &input, &scripting.arena, &scripting.value)
