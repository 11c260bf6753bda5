"""Log-structured stores: a memory table over sorted runs, merged in the background. FORMAT.md has their bytes.

A *run* is a sorted sequence of immutable files. An internal key is the number of its store (four bytes, big endian)
followed by the user's key, so all stores share one key space. The four bytes alone are the key of the store's
*clock*, a time that the user sets and against which entries expire. A run holds one version of a key: a newer run
hides an older one, and a snapshot keeps the runs that it began with.

Every written entry gets the next *position*, a sequence number. A snapshot sees the entries up to its position.

The files below are compiled as one extension module. Each uses only those that are included before it.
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
