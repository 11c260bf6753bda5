"""`CallState`, the state that the native functions of one JavaScript context share.

The `Interpreter` owns it, and stores its address in the context, where `state_of` finds it. interpreter.pyx explains
the current text and its lines, and partial.pyx the partial objects.
"""

from cpython.ref cimport PyObject

from pynori_core.script_loader cimport ScriptLoader

cdef struct CallState:
    Timer timer
    Spellings spellings
    CachedName names[NAME_SLOTS]
    Atom to_json
    uint32_t plain_class
    uint32_t partial_class
    Value wanted                # owned; the names that partial objects are read with, as in `Selection`
    bint lacks                  # the script has tried to use what a partial object may lack
    const char* current         # the current text; its bytes object or the loader keeps it while it is current
    size_t current_size
    const char* line            # the last one that `nextLine` has made current; NULL before the first
    const char* next_line       # within the input; NULL after the last line
    const char* input_end
    bint can_fetch
    ScriptLoader* loader        # is asked for a document before Python is; or NULL
    PyObject* interpreter       # borrowed, since that owns this


cdef inline CallState* state_of(Context context) noexcept nogil:
    return <CallState*>js.GetContextOpaque(context)
