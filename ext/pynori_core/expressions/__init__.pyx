"""The interpreter for conditions and computed fields over documents.

`pynori.expr` compiles an expression into a *program*, an array of nodes that refer to their operands by index.
program.pyx validates it, evaluate.pyx computes its values, and run.pyx produces its entries. The functions follow
those of C# and .NET.

Most functions here take a `Work`, write their result to `out`, and return OK or an error code. The `Work` has the
error's message, the arena from which values are allocated, and the *steps* that are left, which bound the time spent
on one document. The .pxd files describe these structs.

The files below are compiled as one extension module. Each uses those that are included before it.
"""

include "dates.pyx"
include "values.pyx"
include "formats.pyx"
include "arithmetic.pyx"
include "casts.pyx"
include "compare.pyx"
include "kinds.pyx"
include "lists.pyx"
include "strings.pyx"
include "times.pyx"
include "numbers.pyx"
include "mutable.pyx"
include "regex.pyx"
include "culture.pyx"
include "host.pyx"
include "functions.pyx"
include "evaluate.pyx"
include "routines.pyx"
include "run.pyx"
include "program.pyx"
