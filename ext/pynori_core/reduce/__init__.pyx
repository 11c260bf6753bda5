"""Indexes that group documents and keep a result for each group.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "rows.pyx"
include "mapped.pyx"
include "groups.pyx"
include "results.pyx"
include "store.pyx"
include "program.pyx"
include "keys.pyx"
include "sums.pyx"
include "group_paths.pyx"
