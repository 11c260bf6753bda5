"""The tables of one database: what its trees are called, what a row holds, and which sets and records keep the
counts.

One items table holds every kind of item of a database, a row per item version, in etag order; row id = etag. Beside
it stand the collections and the state of the database. pynori/documents/TABLES.md draws the same for readers.

A row: ItemHeader, vector_count VectorEntries, the id as spelt, a name, the body. The name is that of an extension, or
the content version of a document (ContentHeader).
Index 0 leads from an id's key to its newest row; what a write has to know of that row stands in the index entry
(Cover).
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport load64, store64
from pynori_core.storage cimport Txn
from pynori_core.trees cimport IndexEntry, Table, Tree, Value

cdef enum:
    TABLES_FORMAT = 8                  # upgrade.pxd brings earlier ones to it
    INDEX_ID = 0                       # the unique index by key
    COLLECTION_NAME_SIZE_MAX = 512     # bytes
    COMPRESSED_BODY_BYTES_MAX = 1048576  # A larger body is stored as it is. This bounds the buffers of readers.

cdef enum ItemFlag:                    # part of the format, of rows and of frames
    ITEM_FROM_CLUSTER = 1              # "FromClusterTransaction": wins over versions that are not
    ITEM_RESOLVED = 2                  # "Resolved": made of others by a rule, without an entry of its own in its vector
    ITEM_FROM_INDEX = 4                # "Artificial, FromIndex": each instance makes its own, unless it is strong
    ITEM_HAS_REVISIONS = 8             # from here on not before format 5
    ITEM_HAS_ATTACHMENTS = 16
    ITEM_HAS_COUNTERS = 32
    ITEM_HAS_SERIES = 64
    ITEM_ARCHIVED = 128
    ITEM_REVERTED = 256                # it was made of a revision
    ITEM_IS_REVISION = 512             # from here on of revisions alone
    ITEM_DELETE_REVISION = 1024
    ITEM_CONFLICTED = 2048             # of a version in conflict
    ITEM_FORCED = 4096
    ITEM_FROM_OLD = 8192               # of a version that was written without one
    ITEM_INTERIM = 16384               # never stored; in a frame or a command: a later version follows this one
    ITEM_CREATION = 32768              # of a revision: nothing was known of its id before

cdef enum:
    ITEM_FLAGS_PLAIN = 3               # those of a frame of version 1
    ITEM_FLAGS_VERSION = 387           # those that a version has wherever it is: plain, archived, reverted
    ITEM_FLAGS_LISTS = 112             # its metadata lists attachments, counters, time series
    ITEM_FLAGS_LATE = 14338            # it was made after what its vector counts: resolved, conflicted, forced, old

cdef enum BodyCoding:                  # part of the format
    CODING_PLAIN = 0
    CODING_ZSTD = 1                    # see bodies.pxd

cdef packed struct ItemHeader:         # 40 bytes
    uint8_t kind                       # ItemKind
    uint8_t coding                     # BodyCoding
    uint16_t id_size
    uint32_t flags                     # ItemFlag
    uint32_t collection
    uint32_t body_size                 # before compression
    uint64_t last_modified             # ticks
    uint64_t user_txn                  # number of the user transaction that wrote it
    uint32_t tag                       # of the node that wrote it, in the entry of this database
    uint16_t vector_count              # 0: the change vector is this database's own entry alone, its etag the row id
    uint16_t name_size                 # of an extension, or of a content version

# A change of a document's extensions gives it a new version with the same content. Such a row has a *content version*
# as its name: this header and the change vector that the content was written with, which the row's own has seen.
# Concurrent versions are in conflict only if these vectors are. A row without a name is its own content version.
cdef packed struct ContentHeader:
    uint64_t last_modified
    uint32_t flags                     # ITEM_FROM_CLUSTER, or 0

cdef inline const VectorEntry* content_vector(const uint8_t* name) noexcept nogil:
    return <const VectorEntry*>(name + sizeof(ContentHeader))


cdef inline int content_vector_count(size_t name_size) noexcept nogil:
    if name_size < sizeof(ContentHeader):
        return 0
    return <int>min((name_size - sizeof(ContentHeader)) // sizeof(VectorEntry), <size_t>VECTOR_ENTRIES_MAX - 1)


cdef enum CoverFlag:
    COVER_SIMPLE_VECTOR = 1            # the row's vector_count is 0
    COVER_SPELLING = 2                 # `spelling` tells how the id is spelt
    COVER_LARGE = 4                    # the row has pages of its own
    COVER_LISTS = 8                    # the row has one of ITEM_FLAGS_LISTS
    COVER_REVISED = 16                 # the row has ITEM_HAS_REVISIONS
    COVER_DELETION = 32                # an extension without a body

cdef enum:
    ENTRY_ALIGNMENT = 8                # Cover.place counts in it

cdef packed struct Cover:              # IndexEntry.cover
    uint64_t spelling                  # identifier_spelling
    uint32_t collection
    uint8_t kind                       # ItemKind
    uint8_t flags                      # CoverFlag
    uint16_t place                     # hint: where in its page the row was put, by ENTRY_ALIGNMENT; 0: unknown

cdef inline uint32_t cover_offset(const Cover* cover) noexcept nogil:
    return <uint32_t>cover.place * ENTRY_ALIGNMENT


cdef inline uint8_t cover_flags(uint32_t flags) noexcept nogil:
    """What an index entry tells of a row's ItemFlags."""
    return (COVER_LISTS if flags & ITEM_FLAGS_LISTS else 0) | (COVER_REVISED if flags & ITEM_HAS_REVISIONS else 0)


cdef inline void cover_set_offset(Cover* cover, uint32_t offset) noexcept nogil:
    cover.place = <uint16_t>(offset // ENTRY_ALIGNMENT)


cdef packed struct CollectionRecord:   # tree "collections", key "i" + number (u32 BE); the name as first spelt follows
    uint64_t documents
    uint64_t tombstones
    uint64_t last_etag                 # of the last item written to it, or departure from it

cdef packed struct DatabaseState:      # tree "database", key "state"
    uint32_t format                    # TABLES_FORMAT, unless the tables have not been upgraded
    uint32_t collections               # numbers given so far; the next one is one higher
    uint8_t database_id[16]
    uint64_t last_etag
    uint64_t documents
    uint64_t tombstones
    uint64_t conflicts                 # ids in conflict
    uint64_t versions                  # of them: rows of ITEM_CONFLICT
    uint64_t purged_etag               # of the last tombstone that was dropped
    uint64_t extension_rows[7]         # by kind, with deletions
    uint64_t extension_deletions[7]
    uint64_t extension_etags[7]        # of the last row that was written
    # 1 once there may be extensions, rules of revisions, content versions, or flags from ITEM_HAS_REVISIONS on.
    uint64_t is_extended

cdef enum:
    STATE_SIZE_MIN = 48                # bytes that DatabaseState has in every format

# Live rows of a kind, as a CollectionRecord or a DatabaseState counts them; `place` is the kind's collection_count or
# state_count.
cdef inline uint64_t rows_counted(const void* record, uint8_t place) noexcept nogil:
    return load64(<const uint8_t*>record + place)


cdef inline void rows_count(void* record, uint8_t place, int change) noexcept nogil:
    store64(<uint8_t*>record + place, rows_counted(record, place) + change)


cdef inline uint64_t rows_counted_all(const DatabaseState* state) noexcept nogil:
    """Live rows of all kinds."""
    cdef uint64_t count = 0
    cdef uint8_t kind
    for kind in range(1, ITEM_KINDS):
        count += rows_counted(state, KINDS[kind].state_count)
    return count

cdef struct DocumentTables:            # bound to one transaction
    Table items
    Tree collections
    Tree database
    uint8_t database_id[16]
    uint32_t tag                       # of this node, for what is written now
    uint32_t format                    # as DatabaseState has it
    const uint8_t* buckets             # of a shard, see buckets.pxd; NULL: the database holds all ids

cdef struct Item:                      # a row taken apart; pointers live as long as the row
    uint64_t etag
    const ItemHeader* header
    const VectorEntry* vector          # header.vector_count entries
    const uint8_t* id
    const uint8_t* body                # If the row is compressed, it lives only as long as bodies.pxd says.
    size_t body_size
    const uint8_t* name                # of an extension, or a content version
    size_t name_size
    size_t compressed_size             # of the bytes after the name; 0: the row holds the body as it is

cdef int tables_create(Txn* txn, const uint8_t* database_id, uint32_t tag, DocumentTables* tables) noexcept nogil
# E_CORRUPT when the environment holds no database, E_VERSION when it holds one of another format.
cdef int tables_open(Txn* txn, uint32_t tag, DocumentTables* tables) noexcept nogil

# Members of a collection (0: of all collections) of one kind. SET_ALL of table.pxd holds all live rows. Which of these
# sets there are, kinds.pxd says: the documents of all collections have none.
cdef inline uint64_t tables_set(uint32_t collection, uint8_t kind) noexcept nogil:
    return (<uint64_t>collection << 8) | kind


# The home of a row, which it leaves by dying: the set of its collection and kind, or of all rows of its kind.
cdef inline uint64_t tables_home(uint32_t collection, uint8_t kind) noexcept nogil:
    return tables_set(collection if kind_traits(kind).by_collection else 0, kind)


# Whether a row is also in the set of all rows of its kind, which it leaves in the transaction that ends it.
cdef inline bint tables_listed(uint8_t kind) noexcept nogil:
    return kind_traits(kind).listed and kind_traits(kind).by_collection


# The same tables in another transaction, which has them: trees are never dropped, so their numbers stay.
cdef inline void tables_bind(const DocumentTables* known, Txn* txn, DocumentTables* tables) noexcept nogil:
    memcpy(tables, known, sizeof(DocumentTables))
    tables.items.txn = txn
    tables.items.rows.txn = txn
    tables.items.sets.txn = txn
    tables.items.indexes[INDEX_ID].txn = txn
    tables.collections.txn = txn
    tables.database.txn = txn


# E_CORRUPT, with the place in txn.error, when the row does not hold what its header says, or is of no known kind.
# A compressed body is left NULL. Most callers want `item_decode` (bodies.pxd).
cdef int item_decode_head(Txn* txn, uint64_t etag, const Value* row, Item* item) noexcept nogil
# E_CORRUPT, and says so in txn.error: an index entry names a kind that kind_known does not know.
cdef int entry_refuse(Txn* txn, const IndexEntry* entry) noexcept nogil
# The change vector of an item in full: entries written to `entries` (VECTOR_ENTRIES_MAX).
cdef int item_vector(const DocumentTables* tables, const Item* item, VectorEntry* entries) noexcept nogil

# Names of ItemFlags as on the wire, comma separated; the text stays until this thread asks again.
cdef const char* flags_words(uint32_t flags, size_t* size) noexcept nogil

# OK and its number, or E_NOT_FOUND; `key` is the lower-cased name.
cdef int collection_find(DocumentTables* tables, const uint8_t* key, size_t key_size, uint32_t* number) noexcept nogil
# Let a collection be found under one more key. E_INVALID: another one has it.
cdef int collection_name(DocumentTables* tables, const uint8_t* key, size_t key_size, uint32_t number) noexcept nogil
cdef int collection_create(DocumentTables* tables, const uint8_t* key, size_t key_size, const uint8_t* name,
                           size_t name_size, uint32_t number) noexcept nogil
cdef int collection_read(DocumentTables* tables, uint32_t number, CollectionRecord* record, const uint8_t** name,
                         size_t* name_size) noexcept nogil
cdef int collection_write(DocumentTables* tables, uint32_t number, const CollectionRecord* record) noexcept nogil
cdef int state_read(DocumentTables* tables, DatabaseState* state) noexcept nogil
cdef int state_write(DocumentTables* tables, const DatabaseState* state) noexcept nogil
# What other instances are known to have given here: tree "database", key "vector". Entries written to `entries`
# (VECTOR_ENTRIES_MAX), 0 when there are none; negative: an ErrorCode, also in txn.error.
cdef int known_read(DocumentTables* tables, VectorEntry* entries) noexcept nogil
cdef int known_write(DocumentTables* tables, const VectorEntry* entries, int count) noexcept nogil
# The change vector of the database: its own last etag, merged into what is known. As known_read.
cdef int tables_vector(DocumentTables* tables, VectorEntry* entries) noexcept nogil
# How far somebody outside has come, by name (a key of identifier_key): tree "database", "position/" and the key.
cdef int position_read(DocumentTables* tables, const uint8_t* key, size_t key_size, uint64_t* position) noexcept nogil
cdef int position_write(DocumentTables* tables, const uint8_t* key, size_t key_size,
                        const uint8_t* position) noexcept nogil
