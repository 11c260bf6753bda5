"""The state of a map-reduce index: rows by group, and partial results over chunks of rows.

Its trees lie beside those of the index, in the same environment and transaction. Groups and their rows are numbered
upwards, so new ones are appended, and only the tree of keys is written at random. An index of an earlier format has
no such tree: there a group is the hash of its key. FORMAT.md of pynori/indexes describes keys and values.

An index that only counts keeps no rows: a document names its groups, and the record of a group has their number.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport Output
from pynori_core.storage cimport Txn
from pynori_core.trees cimport Finger, Tree

cdef enum:
    GROUP_SIZE = 16                    # bytes that stand for a group: its number and zeros, or a hash
    GROUP_NUMBER_SIZE = 8
    KEY_LISTED_SIZE_MAX = 128          # a longer key is listed by its beginning and its hash
    KEY_LISTED_ROOM = 144
    RECENT_CHUNKS = 1024
    CHUNK_SHIFT = 8                    # rows of a chunk, and chunks of a chunk of the next level: 256
    REDUCE_KEY_SIZE_MAX = 67108864     # as of a document, so that any value can be a key
    REDUCE_ROW_SIZE_MAX = 67108864
    REDUCE_ROWS_MAX = 65536            # of one document
    GROUP_PATHS_MAX = 32               # keys and sums of one GroupPaths each

cdef packed struct GroupRecord:        # tree "reduce_groups", key = group; the key follows
    uint64_t rows                      # that it has
    uint64_t next_row                  # numbers given so far
    uint8_t broken                     # 1: its partial results are not to be trusted

cdef packed struct RowReference:       # tree "reduce_documents", key = lower-cased id: one for each row, ascending
    uint8_t group[16]
    uint64_t row

cdef struct DirtyChunk:
    uint8_t group[16]
    uint8_t chunk[8]                   # big endian, so that all of it sorts as bytes

cdef struct MappedRow:                 # that comes, stays or leaves
    uint8_t group[16]
    uint8_t number[8]                  # big endian, so both are its key in the tree; all ones until a new row has one
    size_t offset                      # of its key in ReduceState.bytes; the row follows
    uint32_t key_size                  # 0: it leaves
    uint32_t row_size

cdef struct MappedDocument:
    size_t offset                      # of its lower-cased id in ReduceState.bytes
    uint32_t key_size
    uint32_t first                     # of its rows in ReduceState.mapped
    uint32_t count
    bint moves                         # a row comes or leaves

cdef struct ReduceTrees:
    Txn* txn
    Tree documents
    Tree rows
    Tree groups
    Tree partials
    Tree keys

cdef struct ReduceState:
    ReduceTrees trees
    Finger documents, rows, groups, keys
    uint64_t next_group                # 0: groups are hashes
    bint only_counts                   # trees.documents is "reduce_counted"; rows and partial results stay empty
    uint32_t recent[1024]              # RECENT_CHUNKS: by group, where its last chunk may be in `dirty`
    DirtyChunk* dirty                  # malloc'd
    size_t dirty_count
    size_t dirty_capacity
    # Documents that are gathered and not yet in the trees, each once.
    MappedDocument* gathered           # malloc'd
    size_t gathered_count
    size_t gathered_capacity
    MappedRow* mapped                  # malloc'd
    size_t mapped_count
    size_t mapped_capacity
    Output bytes                       # their ids, keys and rows
    size_t first_row                   # where the document that is being mapped begins in `mapped`
    size_t first_byte                  # and in `bytes`
    Output spare

# A row whose key and bytes were appended to state.bytes, in this order.
cdef int mapped_push(ReduceState* state, size_t key_size, size_t row_size) noexcept nogil
cdef int reduce_corrupt(ReduceState* state, const char* what) noexcept nogil
cdef int reduce_no_memory(ReduceState* state) noexcept nogil
# Make room for one item more; False: no memory.
cdef bint grow(void** memory, size_t* capacity, size_t item_size) noexcept nogil

# The hash of a key, GROUP_SIZE bytes.
cdef void key_hash(const uint8_t* key, size_t size, uint8_t* out) noexcept nogil
# What stands for a key in the tree "reduce_keys", into KEY_LISTED_ROOM bytes; its size.
cdef size_t key_listed(const uint8_t* key, size_t size, uint8_t* out) noexcept nogil
