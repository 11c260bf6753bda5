"""What looks at whole files: checks, compaction, salvage, dumps.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "check_trees.pyx"
include "check_documents.pyx"
include "check_index.pyx"
include "check.pyx"
include "check_overwritten.pyx"
include "compact.pyx"
include "backup.pyx"
include "digest.pyx"
include "dump.pyx"
include "salvage_pages.pyx"
include "salvage.pyx"
include "scrub.pyx"
include "row_counts.pyx"
include "space.pyx"
