"""Extensions: what a document carries beside its JSON, as rows of the one item stream.

An extension is found by kind, id and name. Name and body are bytes that only its kind understands; a row without a body
is a deletion. Its key in the index by id begins with a byte that no UTF-8 has, so all extensions lie behind all
documents, and those of one kind and id lie together in the order of their names. pynori/documents/EXTENSIONS.md has the
format. Pointers and walks are good until the transaction changes something.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcmp

from pynori_core.encoding cimport BlittableValue, Builder
from pynori_core.trees cimport Cursor, IndexEntry, Value

cdef enum:
    EXTENSION_NAME_SIZE_MAX = 1200
    ITEM_KEY_SIZE_MAX = 1971           # mark, kind, ID_KEY_SIZE_MAX, a zero, the name
    KEY_OF_VECTOR = 0xFE               # first byte of the second key of a revision
    KEY_OF_EXTENSION = 0xFF
    REVISION_NAME_SIZE = 24
    VECTOR_KEY_SIZE = 33
    SET_DELETIONS = 255                # extensions without a body; no kind has this number

cdef struct ExtensionWalk:
    DocumentTables* tables
    Item item                          # current, after extension_next answered OK
    IndexEntry entry                   # its index entry
    bint backwards
    bint deletions                     # they are given too
    bint keys_only                     # no row is read: of `item` only etag and name are set
    bint placed                        # the cursor stands at the current one
    bint sought                        # `key` holds a name to begin at
    bint is_foreign                    # another shard holds the id
    bint beyond                        # ... which is itself passed over
    size_t name_offset                 # where in a key the name begins
    size_t prefix_size
    size_t key_size
    Cursor cursor
    uint8_t prefix[1972]               # ITEM_KEY_SIZE_MAX + 1
    uint8_t key[1972]

# Whether name and body are sound for a kind, whatever bytes they are.
ctypedef bint (*ExtensionValid)(const uint8_t* name, size_t name_size, const uint8_t* body,
                                size_t body_size) noexcept nogil

cdef bint extension_valid(uint8_t kind, const uint8_t* name, size_t name_size, const uint8_t* body,
                          size_t body_size) noexcept nogil
# Whether there is a body, or none, as the kind says, and the body is valid. Reads all of it.
cdef bint item_body_valid(const Item* item) noexcept nogil

# Bytes written to `target` (ITEM_KEY_SIZE_MAX). key: of the id.
cdef size_t extension_key(uint8_t kind, const uint8_t* key, size_t key_size, const uint8_t* name, size_t name_size,
                          uint8_t* target) noexcept nogil
# The key of any row, as above; 0: its id is longer than ids can be.
cdef size_t item_key(const Item* item, uint8_t* target) noexcept nogil
# The row that an index entry leads to. E_CORRUPT: it is not there.
cdef int entry_row(DocumentTables* tables, const IndexEntry* entry, Value* row, Item* item) noexcept nogil

# OK also for a deletion; E_NOT_FOUND.
cdef int extension_find(DocumentTables* tables, uint8_t kind, const uint8_t* key, size_t key_size, const uint8_t* name,
                        size_t name_size, Item* item) noexcept nogil
# Begin a walk over the extensions of an id whose names begin with `prefix`; its switches may be set afterwards.
cdef void extension_walk(ExtensionWalk* walk, DocumentTables* tables, uint8_t kind, const uint8_t* key, size_t key_size,
                         const uint8_t* prefix, size_t prefix_size) noexcept nogil
# The next step gives the first one at or after this name; backwards, at or before it.
cdef void extension_seek(ExtensionWalk* walk, const uint8_t* name, size_t name_size) noexcept nogil
cdef int extension_next(ExtensionWalk* walk) noexcept nogil            # E_NOT_FOUND: the end
# To be called before a write: the next step then goes on behind the current one.
cdef void extension_resume(ExtensionWalk* walk) noexcept nogil
# How many more steps a walk has; it is at its end then.
cdef int extension_count(ExtensionWalk* walk, uint64_t* count) noexcept nogil

# The name of a revision (REVISION_NAME_SIZE), which orders those of a document alike on all instances.
cdef void revision_name(uint64_t last_modified, const VectorEntry* vector, int count, uint8_t* name) noexcept nogil
# Of the key of a revision its second key (VECTOR_KEY_SIZE), under which its change vector finds it.
cdef void revision_vector_key(const uint8_t* key, size_t key_size, uint8_t* target) noexcept nogil
cdef int revision_find(DocumentTables* tables, const VectorEntry* vector, int count, Item* item) noexcept nogil

# A property of a document's @metadata; False: it has none of that name.
cdef bint metadata_get(const uint8_t* body, size_t size, const char* name, BlittableValue* value) noexcept nogil
# Build a document anew without what its @metadata says of extensions. Those properties of `listed`, an object or NULL,
# that are not empty come in its place.
cdef int document_relist(Builder* builder, const uint8_t* body, size_t size,
                         const BlittableValue* listed) noexcept nogil
# Take a live row out of its sets, and its keys out of the index; counts are the caller's.
cdef int extension_unlink(DocumentTables* tables, const uint8_t* key, size_t key_size,
                          const IndexEntry* entry) noexcept nogil
# The reverse, of a row that was just appended.
cdef int extension_link(DocumentTables* tables, const uint8_t* key, size_t key_size,
                        const IndexEntry* entry) noexcept nogil
# As extension_unlink, but the key stays in the index: another row is about to take it.
cdef int extension_retire(DocumentTables* tables, const uint8_t* key, size_t key_size,
                          const IndexEntry* entry) noexcept nogil


cdef inline uint64_t extensions_alive(const DatabaseState* state, uint8_t kind) noexcept nogil:
    """Rows of a kind of extensions that are no deletions."""
    return state.extension_rows[kind - ITEM_REVISION] - state.extension_deletions[kind - ITEM_REVISION]


cdef inline int key_order(const uint8_t* left, size_t left_size, const uint8_t* right,
                          size_t right_size) noexcept nogil:
    cdef int order = memcmp(left, right, left_size if left_size < right_size else right_size)
    return order if order else <int>(left_size > right_size) - <int>(left_size < right_size)
