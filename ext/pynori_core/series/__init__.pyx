"""The loops over the entries of a time series once they are read: conditions, aggregations and JSON.

The entries arrive as the columns of a chunk (`pynori/documents/series/reads.py`), or straight from their segments if
they only have to be written. No Python object is made for one.
One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "cells.pyx"
include "entries.pyx"
include "ranges.pyx"
include "folds.pyx"
include "frames.pyx"
include "groups.pyx"
