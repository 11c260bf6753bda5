"""The binding of the JavaScript engine, quickjs-ng. Scripts run without the GIL, and JSON is converted natively.

`pynori/js/DESIGN.md` explains what the binding adds to the engine. This is one extension module, and each part uses
only those above it in this list.
"""

include "library.pyx"
include "timer.pyx"
include "spellings.pyx"
include "reader.pyx"
include "writer.pyx"
include "state.pyx"
include "partial.pyx"
include "interpreter.pyx"
