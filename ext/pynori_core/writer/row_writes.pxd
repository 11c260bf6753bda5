"""The steps that all commands are made of, across the tables of a database. No GIL, no exception, no Python object.

A Writer lives as long as one write transaction. Counters of collections and of the database, and the vector of what
other instances are known to have given, are kept here and written to their trees by `writer_flush`, once per
transaction. A Subject is the item that one command is about: `subject_start` finds what is there, the command decides,
`row_append` puts the new row in its place.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from pynori_core.base cimport ErrorDetail, Output
from pynori_core.documents cimport (
    CollectionRecord, Command, Compression, Cover, DatabaseState, DocumentTables, Item, VectorEntry,
)
from pynori_core.encoding cimport BlittableValue
from pynori_core.storage cimport Txn
from pynori_core.trees cimport Finger, IndexEntry, Tree
from pynori_core.values cimport Schedule

cdef enum:
    WRITER_COLLECTIONS = 32            # remembered during a transaction; the oldest makes room
    WRITER_NAME_SIZE_MAX = 64          # longer names are looked up each time

cdef packed struct RevisionRule:       # part of the format; the lower-cased name of its collection follows
    uint64_t keep_count                # the newest revisions of a document, which stay
    uint64_t keep_ticks                # younger ones stay too
    uint64_t removals_max              # with one write of the document
    uint8_t stated                     # somebody has configured it
    uint8_t enabled
    uint8_t purge_on_delete
    uint16_t key_size

cdef struct WriterCollection:
    uint32_t number                    # 0: free
    bint dirty                         # record differs from the tree
    uint32_t key_size                  # 0: no key is remembered
    uint32_t name_size
    CollectionRecord record
    uint8_t key[64]
    uint8_t name[64]
    bint rule_known
    RevisionRule rule
    bint unique_rules_known
    BlittableValue unique_rules        # an array within UniqueState.rules; of type 0 if it has none

cdef struct UniqueState:
    void* given                        # the size (u32) and the bytes of the host's rules; atomic. NULL: the stored ones
    void* taken                        # the value of `given` from which `rules` comes; atomic. Older ones may be gone
    bint is_adopted                    # all documents have their entries, but for the rules that are set aside
    uint64_t step_rule_id              # the rule that the last step of the adoption was about
    Output aside_ids                   # u64: the rules whose steps have failed
    ErrorDetail aside_cause            # of the last such failure
    uint64_t retry_ns                  # from when on a refusal leads to a new attempt, monotonic
    bint wants_retry                   # The next step forgets those failures.
    Output rules                       # a binary document, or empty if there are none
    Output value                       # of the document that is being written
    Output other_value                 # of the one that it is compared with
    Output suspects                    # of the batch that is being executed
    uint32_t command_index             # in that batch
    bint is_committed                  # That batch has passed a trial, and no rule may refuse it any more.
    bint has_taken_value               # That batch has given a document a value that it did not hold.

cdef enum TreePresence:
    TREE_UNKNOWN
    TREE_MISSING
    TREE_OPEN

cdef struct ValueState:                # of the value indexes
    TreePresence presence              # of their tree, in this transaction
    Tree tree
    uint32_t collection                # whose indexes are in `records`, or 0
    Output records                     # IndexRecords, without those that are being dropped
    Output record                      # one that is being changed
    Output old_entries                 # of the document that is being written, in one index
    Output new_entries
    Output work
    Output order                       # the columns by which the claim that is being executed sorts

cdef struct Writer:
    DocumentTables tables
    Finger fingers[4]                  # of the table of items (TABLE_FINGERS)
    DatabaseState state
    uint64_t now                       # ticks, of the whole transaction
    uint64_t timestamp                 # ticks that the rows of the user transaction get
    uint64_t timestamp_min             # the latest that a shard has written ahead of its own clock; atomic
    uint64_t ages_until                # ticks beyond which revisions do not age, whatever `now` says; atomic. 0: none
    uint64_t exempt_before             # ticks before which arriving versions are exempt from revision rules; atomic
    uint64_t now_max                   # ticks that `now` does not exceed, whatever the clock says; atomic. 0: none
    void* validated_keys               # of a CollectionFilter: the collections with a schema; atomic. NULL: none
    uint32_t id_tag                    # ends the ids that the writer makes; atomic. 0: the node's tag does
    uint64_t id_number                 # in the last id that the writer of a shard has made
    uint64_t user_txn                  # number of the user transaction being executed
    WriterCollection collections[32]
    uint32_t next_collection           # where the next one is remembered
    int known_count                    # entries of `known`
    bint known_dirty                   # it differs from the tree
    VectorEntry known[256]             # what other instances are known to have given here (VECTOR_ENTRIES_MAX)
    VectorEntry vector[256]            # of the command being executed
    uint8_t id[512]                    # as it will be stored (ID_SIZE_MAX), when it is not the command's
    uint8_t key[768]                   # when it is not the command's (ID_KEY_SIZE_MAX)
    Output kept                        # copies of rows that are to be written again
    Output listed                      # a document with its lists of extensions
    Output unlisted                    # one without them
    Output former                      # versions that are to become revisions
    Output deferred                    # ids of documents to be looked at when a frame ends
    Output answer                      # of the command of an extension
    Output scratch                     # for the hooks of extensions
    int vector_count                   # entries of `vector` after an extension was written
    bint is_strong                     # Commits pass a gate, and the other members repeat only their rows.
    bint names_sequence                # New versions are made under the id of a strong database's sequence.
    uint8_t author_id[16]              # under which new versions are made: that one, or else this instance's
    bint is_following                  # The batch is an agreed commit, whose author has made all decisions.
    uint64_t etag_before_agreed        # the last etag before that batch
    Output* new_effects                # where the gate collects what `effects.pyx` lists
    Output* new_receipts               # where the gate collects the receipts of the transaction
    ValueState values
    UniqueState unique
    Schedule schedule
    void* compression_rule             # the size (u32) and the bytes of the host's rule; atomic. NULL: the stored one
    Compression compression

cdef struct Subject:                   # the item a command is about, and what is stored of it
    const uint8_t* id                  # as it will be stored
    size_t id_size
    const uint8_t* key
    size_t key_size
    uint64_t etag                      # that it will get
    bint found                         # there is a row: a document, a tombstone or a conflict
    bint exists                        # it is a document
    bint conflicted                    # it is a conflict
    IndexEntry entry                   # of the row that is there
    Cover cover
    Cover fresh                        # of the row that will be
    uint32_t flags                     # of the row that will be: ItemFlag
    uint64_t last_modified
    const uint8_t* body
    size_t body_size                   # 0: a deletion
    const uint8_t* name                # of an extension, or a content version
    size_t name_size
    bint relisted                      # the body has its lists of extensions already

cdef Writer* writer_create() noexcept nogil                            # NULL: no memory
cdef void writer_destroy(Writer* writer) noexcept nogil
cdef uint64_t writer_next_timestamp(Writer* writer) noexcept nogil
cdef void writer_choose_timestamp(Writer* writer, uint64_t agreed) noexcept nogil
cdef int writer_begin(Writer* writer, Txn* txn, const DocumentTables* known) noexcept nogil
# Write counters and state to their trees; before a commit or a savepoint.
cdef int writer_flush(Writer* writer) noexcept nogil
# After a rollback to a savepoint that followed a flush: forget what was read since.
cdef int writer_reload(Writer* writer) noexcept nogil
cdef Txn* writer_txn(Writer* writer) noexcept nogil
# E_CORRUPT, and says so: `what` of the tables cannot be.
cdef int broken(Writer* writer, const char* what) noexcept nogil

# The remembered collection of that number, valid until the next call; NULL and code on failure.
cdef WriterCollection* collection_slot(Writer* writer, uint32_t number, int* code) noexcept nogil
# The number of the collection that a command states; 0 when there is none of that name yet.
cdef int collection_resolve(Writer* writer, const Command* command, uint32_t* number) noexcept nogil
cdef int collection_add(Writer* writer, const Command* command, uint32_t* number) noexcept nogil

cdef int subject_start(Writer* writer, const Command* command, Subject* subject) noexcept nogil
cdef int subject_find(Writer* writer, Subject* subject) noexcept nogil
# The row that is there, taken apart; pointers live until the next change.
cdef int subject_row(Writer* writer, Subject* subject, Item* item) noexcept nogil
# The row of one version of a conflict, as subject_row.
cdef int version_row(Writer* writer, uint64_t etag, Item* item) noexcept nogil
# A tombstone has the id as the document spells it.
cdef int subject_keep_spelling(Writer* writer, Subject* subject) noexcept nogil
# What all rows that are there have seen, merged into `entries`, which has `count`; the new count, or negative: an
# ErrorCode.
cdef int subject_vector(Writer* writer, Subject* subject, VectorEntry* entries, int count) noexcept nogil

# Append the row with writer.vector (vector_count 0: its own entry alone), lead the index to it, take the old one's
# place in the sets and counts.
cdef int row_append(Writer* writer, Subject* subject, uint8_t kind, uint32_t collection,
                    int vector_count) noexcept nogil
# Only the row, as one of several versions: `subject.fresh` and `entry` are then those of it.
cdef int version_append(Writer* writer, Subject* subject, uint32_t collection, int vector_count,
                        IndexEntry* entry) noexcept nogil
# The row of one version of a conflict is alive no more.
cdef int version_retire(Writer* writer, uint64_t etag) noexcept nogil
# Who follows the collection of the row that was there hears of what has taken its place.
cdef int subject_depart(Writer* writer, Subject* subject) noexcept nogil
# The row that was there, which is no conflict, leaves its sets and counts.
cdef int row_retire(Writer* writer, Subject* subject) noexcept nogil

cdef int result_append(Writer* writer, const Command* command, Subject* subject, uint32_t collection, int vector_count,
                       Output* results) noexcept nogil
# There was nothing to delete, or nothing is changed.
cdef int result_nothing(const Command* command, Output* results) noexcept nogil
