"""The single writer of a database, which merges the waiting batches into one commit.

The parts of this extension module are listed from the bottom up: a part uses only those that come before it.

Terms that all parts use: the *subject* is the document or other item that a command is about. An *extension* is a
row that belongs to an id, such as a revision, counter or attachment, and that id is its *owner*. An *instance* is
one copy of the database. A version has *seen* another if its change vector covers the other's.
"""

include "ahead.pyx"
include "cleaner.pyx"
include "huge_documents.pyx"
include "row_writes.pyx"
include "unique_values.pyx"
include "unique_entries.pyx"
include "unique_rules.pyx"
include "content_versions.pyx"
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
include "unique_checks.pyx"
include "upserts.pyx"
include "duplicates.pyx"
include "prefixes.pyx"
include "validation.pyx"
include "patches.pyx"
include "claims.pyx"
include "edits.pyx"
include "guards.pyx"
include "batches.pyx"
include "merger.pyx"
include "document_writer.pyx"
