"""The one writer of a database: it merges what waits into one commit.

One extension module, its parts from the bottom up: a part uses those above it in this list.
"""

include "ahead.pyx"
include "cleaner.pyx"
include "row_writes.pyx"
include "extension_writes.pyx"
include "revisions.pyx"
include "owners.pyx"
include "revision_commands.pyx"
include "named_rows.pyx"
include "notes.pyx"
include "receipts.pyx"
include "counters.pyx"
include "contents.pyx"
include "archiving.pyx"
include "attachments.pyx"
include "series.pyx"
include "versions.pyx"
include "writes.pyx"
include "merger.pyx"
include "document_writer.pyx"
