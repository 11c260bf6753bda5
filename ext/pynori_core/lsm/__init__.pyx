"""Log-structured stores: a memory table over sorted runs, merged in the background. FORMAT.md has their bytes.

A key inside is the number of its store, big endian, and the user's key. So all stores share one key space, and the key
of four bytes alone holds a store's clock. Runs have no versions: a newer run hides an older one, and a snapshot keeps
the runs that it began with.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "entries.pyx"
include "ranges.pyx"
include "memtable.pyx"
include "state.pyx"
include "blocks.pyx"
include "files.pyx"
include "views.pyx"
include "builder.pyx"
include "merge.pyx"
include "reads.pyx"
include "writes.pyx"
include "manifest.pyx"
include "compaction.pyx"
include "workers.pyx"
include "transfer.pyx"
include "opening.pyx"
include "statistics.pyx"
include "check.pyx"
include "python.pyx"
