"""Compresses the bodies of new rows, for the writer, a compaction and a restore alike.

Call `compression_begin` in each transaction, `body_compress` for each row, and then `compression_train` at a point
where no pointer into the trees "database" and "collections" is held.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

cdef struct Compression:
    DocumentTables* source             # has the rule, the names of the collections, and the rows to learn from
    DocumentTables* target             # gets the rows and the dictionaries
    bint is_on                         # There is a rule.
    uint8_t flags                      # of the rule
    uint32_t last_collection           # the last one that was looked up in the rule, or 0
    bint is_last_selected
    uint32_t due_collection            # may need a new dictionary; 0: none does
    uint64_t due_etag                  # of its last row

cdef struct StoredBody:                # valid as long as the plain body, until the thread compresses or trains again
    const uint8_t* data
    size_t size
    uint8_t coding                     # BodyCoding

# Make this the stored rule, unless it is already. An empty one removes it.
cdef int compression_rule_write(DocumentTables* tables, const uint8_t* rule, size_t size) noexcept nogil
cdef int compression_begin(Compression* compression, DocumentTables* source, DocumentTables* target) noexcept nogil
# The bytes to store for a body. It stays plain if the rule says so, or if compression fails or saves too little.
cdef StoredBody body_compress(Compression* compression, uint8_t kind, uint32_t collection, uint64_t etag,
                              const uint8_t* body, size_t size) noexcept nogil
cdef int compression_train(Compression* compression) noexcept nogil
