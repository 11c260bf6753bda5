"""The JSON of documents that are read again and again, kept in one ring for all databases of the process.

A row never changes, so its text is right in every snapshot in which the row is alive. The reader checks that, as it
does for a hint; writers do not know of the ring. The first read of a document only leaves a mark, and the second one
keeps the text. New texts overwrite the oldest. Nobody waits for the ring: a reader that finds it busy does without.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t

from pynori_core.base cimport Output

# As snapshot_find and item_write with FORM_FULL. E_TOO_LARGE: the stored body has more than `size_max` bytes.
cdef int snapshot_write(Snapshot* snapshot, const uint8_t* key, size_t key_size, size_t size_max, Output* output,
                        char* vector_text, size_t* vector_size) noexcept nogil
