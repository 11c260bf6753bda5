"""What a database stores in its tables, and how it is read.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "change_vector.pyx"
include "timestamp.pyx"
include "identifier.pyx"
include "kinds.pyx"
include "tables.pyx"
include "extensions.pyx"
include "conflicts.pyx"
include "departures.pyx"
include "old_keys.pyx"
include "command.pyx"
include "hints.pyx"
include "items.pyx"
include "includes.pyx"
include "listing.pyx"
include "reads.pyx"
include "conflict_reads.pyx"
include "extension_reads.pyx"
include "item_frames.pyx"
include "snapshot.pyx"
