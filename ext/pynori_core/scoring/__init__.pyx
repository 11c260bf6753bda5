"""Numbers beside the entries of an index: scores, distances, and the orders that they give.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "best.pyx"
include "columns.pyx"
