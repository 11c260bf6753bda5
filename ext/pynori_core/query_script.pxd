"""The interface through which a native stage runs a simple script over a stored document, without the GIL.

`plans` calls it and `bulk` implements it. Neither imports the other, so Python passes it on in a capsule.
"""

from pynori_core.base cimport Arena, Output
from pynori_core.documents cimport Item, Snapshot, Text

cdef struct ScriptInput:
    Snapshot* documents                # from which the script loads
    const Item* item                   # the document; NULL for a group
    Text group                         # its JSON
    Text arguments                     # the parameters, as a JSON object
    Text given                         # the JSON of a value that comes with the document; may be empty

cdef struct QueryScript:               # never changes, so any number of threads may run it
    # Appends the JSON of the script's value, and keeps its values in the arena. False: only the script engine can tell.
    bint (*run)(const QueryScript* script, const ScriptInput* input, Arena* arena, Output* output) noexcept nogil
