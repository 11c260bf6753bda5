"""Native query plans: a tree of conditions is bound to values, matched, ordered and written as JSON, without the GIL.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "sets.pyx"
include "nodes.pyx"
include "terms.pyx"
include "circles.pyx"
include "matching.pyx"
include "runs.pyx"
include "pages.pyx"
include "slots.pyx"
include "binding.pyx"
include "plan.pyx"
include "selection.pyx"
include "results.pyx"
include "ready.pyx"
include "literals.pyx"
include "requests.pyx"
