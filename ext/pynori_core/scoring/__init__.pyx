"""Numbers beside the entries of an index: scores, distances, the likeness of vectors, and the orders that they give.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "best.pyx"
include "columns.pyx"
include "vectors.pyx"
include "nearest.pyx"
include "telling.pyx"
