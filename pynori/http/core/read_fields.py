"""The names of the header fields that say how current a read has to be."""

from typing import Final

from pynori.documents.wire import READ_CONSISTENCY_FIELD

READ_CONSISTENCY: Final = READ_CONSISTENCY_FIELD.lower().encode()
GUARDED_READ: Final = b"Guarded-Read"  # marks the query of a commit. The names of clients' fields are in lower case.
SETTLED: Final = b"Settled"  # marks a part of a read for which the shards have deleted their expired documents
