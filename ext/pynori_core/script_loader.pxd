"""The interface through which a script gets documents without the GIL.

`scripts` calls it and `bulk` implements it. Neither imports the other, so Python passes it on in a capsule.
"""

cdef enum LoadOutcome:
    LOAD_DONE                          # `json` has the document, or null
    LOAD_REFUSED                       # the script may not have it
    LOAD_LEFT                          # to Python, which words the error

cdef struct ScriptLoader:
    LoadOutcome (*load)(ScriptLoader* loader, const char* id, size_t id_size) noexcept nogil
    const char* json                   # valid until the next load
    size_t json_size
