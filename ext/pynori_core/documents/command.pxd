"""Simple commands as flat records in one buffer, and their results in another: what the writer executes without the
GIL.

A batch is a buffer of records, each CommandHeader, then the expected entries, the source entries, the id, its key,
the collection's name and its key, the expected vector's text, and the body, each right after the other; the record is
padded to a multiple of 8. Everything that can be checked or computed without the database is done when a record is
made. A result has the same form: ResultHeader, the id as stored, the name of the collection, the change vector's
entries, and the answer to a COMMAND_EXTEND.
"""

cimport cython
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t

from pynori_core.base cimport ErrorDetail, Output
from pynori_core.encoding cimport Builder

cdef enum:
    BATCH_COMMANDS_MAX = 100000
    BATCH_BYTES_MAX = 67108864         # 64 MB of documents in one batch
    COMMAND_BYTES_MAX = 67174400       # of one record: the largest document and 64 KB
    PURGE_COUNT_MAX = 8192             # tombstones that one command drops: it is one step of one transaction
    PARSE_NOGIL_BYTES = 65536          # larger documents are parsed without the GIL

cdef enum CommandKind:
    COMMAND_PUT = 1
    COMMAND_DELETE = 2
    COMMAND_PURGE = 3                  # drop tombstones; the body is a PurgeOrder, and there is no id
    COMMAND_CHECK = 4                  # change nothing; refused when the document is not the expected one
    COMMAND_POSITION = 5               # note how far somebody has come; the id is its name, the body a uint64_t
    COMMAND_VERSION = 6                # what another instance has of an id; the source is its vector, an order precedes
    COMMAND_KNOWN = 7                  # the source entries are known here from now on; there is no id
    COMMAND_RESOLVE = 8                # end a conflict; an order precedes the body
    COMMAND_EXTEND = 9                 # the body is an ExtensionOrder, and a payload that its kind understands
    COMMAND_RECEIPT = 10               # keep results under a request id (writer/receipts.pyx); there is no id
    COMMAND_DELETE_PREFIX = 11         # delete the documents whose keys begin with the body; there is no id
    COMMAND_DEPART = 12                # note that the id has left the collection, as another instance has seen
    COMMAND_GUARD = 13                 # writer/guards.pyx; the body is an etag and a collection's key; it has no result

cdef enum:
    REFUSAL_NO_DOCUMENT = 1            # ErrorDetail.offset of a COMMAND_EXTEND: a key of pynori.errors.REFUSALS
    REFUSAL_SPELLING = 30              # of a put with COMMAND_SAME_SPELLING
    # In the flags of a put or a delete: it applies only to a document whose id is spelt as its own. No row gets this
    # bit, which is the ItemFlag of a revision there.
    COMMAND_SAME_SPELLING = 32768

cdef enum Expected:
    EXPECT_ANY = 0                     # do not care
    EXPECT_NONE = 1                    # must not exist
    EXPECT_VECTOR = 2                  # must be equal to the entries
    EXPECT_NEVER = 3                   # what was given is no change vector, so nothing can be equal to it

cdef enum Exactness:                   # writer/writes.pyx explains the kinds
    EXACT_NOT = 0                      # an ordinary command
    EXACT_CHECKED = 1
    EXACT_OVERWRITING = 2
    EXACT_CHECKED_MISSING = 3          # a checked deletion whose check has found no document

cdef packed struct CommandHeader:      # 40 bytes
    uint32_t size                      # of the whole record
    uint8_t kind                       # CommandKind
    uint8_t expected                   # Expected
    uint8_t make_id                    # the id is a prefix: the next etag and the node's tag are put behind it
    uint8_t spelling_known             # identifier_spelling's answer
    uint64_t spelling
    uint32_t body_size
    uint32_t expected_text_size
    uint16_t id_size
    uint16_t key_size
    uint16_t expected_count            # VectorEntries
    uint16_t collection_size           # 0: none is stated
    uint16_t source_count              # entries of the vector with which the document came from elsewhere
    uint16_t collection_key_size       # lower-cased name, behind the name
    # An `Exactness`. The command of a cluster-wide transaction adds no entry of this database to the source.
    uint8_t exact
    uint8_t timed                      # an AgreedOrder precedes the body
    uint16_t flags                     # ItemFlags that its row gets

cdef packed struct ExtensionOrder:
    uint8_t kind                       # ItemKind
    uint8_t refuses_first              # it refuses nothing after its first write, and needs no savepoint

cdef packed struct PurgeOrder:
    uint64_t etag_max                  # tombstones up to it may go
    uint64_t count_max                 # how many go at most

cdef packed struct AgreedOrder:        # of a put or delete that brings its time: before the document
    uint64_t last_modified             # ticks: when it was proposed, the same on every instance; 0: now

cdef packed struct VersionOrder:       # COMMAND_VERSION: before the document
    uint64_t last_modified             # ticks
    uint32_t flags                     # ItemFlag
    uint16_t kind                      # ItemKind
    uint16_t name_size                 # of an extension or a content version, which precedes the body

cdef packed struct ResolveOrder:       # COMMAND_RESOLVE: before vectors and document
    uint32_t versions                  # that must be there: for each a uint32_t, its entries' count, and the entries
    uint32_t vectors_size              # bytes of all that
    uint32_t deleted                   # the outcome is a deletion
    uint32_t reserved

cdef enum VersionOutcome:              # ResultHeader.deleted of a COMMAND_VERSION
    VERSION_IGNORED = 0                # what is here has seen it
    VERSION_STORED = 1
    VERSION_CONFLICT = 2               # stored, and the id is in conflict now

cdef struct Command:                   # a record taken apart
    const CommandHeader* header
    const uint8_t* id
    const uint8_t* key
    const VectorEntry* expected
    const VectorEntry* source
    const uint8_t* expected_text
    const uint8_t* collection          # as spelt
    const uint8_t* collection_key
    const uint8_t* body

cdef packed struct ResultHeader:       # 40 bytes; receipts store it, so it and CommandKind are part of the format
    uint32_t size                      # of the whole result
    uint8_t kind                       # CommandKind
    uint8_t deleted                    # DELETE: there was something. VERSION: VersionOutcome
    uint16_t id_size
    uint16_t collection_size
    uint16_t vector_count              # 0: nothing was written
    uint32_t flags                     # of the item; PURGE: how many tombstones and departures went
    uint64_t etag
    uint64_t last_modified             # ticks
    uint64_t user_txn

# What a failed command leaves: the place of the failure, and for E_CONCURRENCY the vector that is there.
cdef struct CommandFailure:
    int code                           # ErrorCode; OK: nothing failed
    uint32_t command                   # position in the batch
    uint32_t actual_count              # E_CONCURRENCY: entries; 0: the document does not exist. E_CONFLICT: of all
    VectorEntry* actual                # malloc'd, or NULL
    ErrorDetail detail

cdef struct Separator:                 # a character that makes a prefix of the id that ends in it, as "/" always does
    uint8_t text[4]                    # UTF-8
    size_t size                        # 0: there is none

cdef struct CommandParts:              # what a record is made of; texts are valid UTF-8
    int kind                           # CommandKind
    const uint8_t* id                  # empty in a put: a GUID takes its place
    size_t id_size
    Separator separator
    const char* expected               # NULL: do not care. Of size 0: must not exist
    size_t expected_size
    const char* source                 # NULL: it comes from nowhere else
    size_t source_size
    Exactness exact                    # if exact, `source` is the new vector, and `order` is an AgreedOrder
    bint from_index
    uint16_t flags                     # ITEM_ARCHIVED, ITEM_REVERTED, ITEM_INTERIM; if exact, ITEM_FROM_CLUSTER
    const uint8_t* collection          # of a put; as command_collection says
    size_t collection_size
    const uint8_t* order               # what precedes the body: AgreedOrder, ResolveOrder with its vectors, or NULL
    size_t order_size
    const uint8_t* body
    size_t body_size

cdef struct VersionParts:              # of a COMMAND_VERSION; texts are valid UTF-8
    VersionOrder order
    const VectorEntry* vector          # valid, 1 to VECTOR_ENTRIES_MAX - 1
    uint16_t vector_count
    const uint8_t* id
    size_t id_size
    const uint8_t* collection
    size_t collection_size
    const uint8_t* body
    size_t body_size

# Append a record. E_INVALID, E_TOO_LARGE, E_NO_MEMORY, and nothing is appended then.
cdef int command_make(Output* records, const CommandParts* parts, ErrorDetail* error) noexcept nogil
cdef int command_version(Output* records, const VersionParts* parts, ErrorDetail* error) noexcept nogil
# The collection that a finished document states, "@empty" when it states none; may point into the builder.
cdef void command_collection(const Builder* builder, const uint8_t** name, size_t* size) noexcept nogil
# E_INVALID when a finished document states a due date that is none; the text says which, and how to write one.
cdef int command_dates(const Builder* builder, ErrorDetail* error) noexcept nogil
# E_TOO_LARGE when a batch of `count` commands and `used_bytes` of documents has no room for one more.
cdef int batch_room(size_t count, size_t used_bytes, size_t body_bytes, ErrorDetail* error) noexcept nogil
# A warm builder, or NULL; goes back with builder_return.
cdef Builder* builder_borrow() noexcept nogil
cdef void builder_return(Builder* builder) noexcept nogil

# The command that failed, out of the batch's records.
cdef void command_blamed(const CommandFailure* failure, const uint8_t* commands, Command* command) noexcept nogil
cdef void command_failure_release(CommandFailure* failure) noexcept nogil
cdef void command_decode(const uint8_t* record, Command* command) noexcept nogil

# The exception of a failed batch, whose records are `commands`.
cdef object command_exception(const CommandFailure* failure, const uint8_t* commands, size_t size)
# CommandResults of a buffer of results, as a list.
cdef list command_results(Output* results)                 # takes the bytes away
cdef Applied applied_results(const uint8_t* results, size_t size)


@cython.final
cdef class Batch:
    cdef Output records                # taken over by the merger
    cdef readonly Py_ssize_t count
    cdef public bint from_index        # puts and deletes from now on are an index's results, and stay on this instance
    cdef public uint16_t flags         # of the commands from now on, as in CommandParts
    cdef public bint is_checked        # exact commands from now on are checked, also with ITEM_FROM_CLUSTER
    cdef public uint64_t ticks         # the time of the puts and deletes from now on; 0: that of their commit
    cdef Separator id_separator        # of the puts from now on
    cdef size_t body_bytes
    cdef bint handed_over
    cdef int add(self, int kind, str id, str expected, str source, const AgreedOrder* agreed, const uint8_t* body,
                 size_t body_size, const uint8_t* collection, size_t collection_size) except -1
    cdef int put_text(self, str id, const uint8_t* text, size_t size, str expected, str source,
                      const AgreedOrder* agreed) except -1
    cdef int add_built(self, Builder* builder, str id, str expected, str source, const AgreedOrder* agreed) except -1
    cdef int add_known(self, const VectorEntry* entries, int count) except -1
    cdef int add_resolve(self, str id, bytes order, body) except -1
    cdef int add_ordered(self, int kind, str id, bytes order, const Builder* builder) except -1
    cdef int add_plain(self, CommandHeader* header, const VectorEntry* source, const uint8_t* order,
                       size_t order_size) except -1
    cdef int check_handed_over(self) except -1
    cdef int check_room(self, size_t body_size, ErrorDetail* error) except -1


@cython.final
cdef class CommandResult:
    cdef const ResultHeader* record    # with what follows it
    cdef object owner                  # of that memory, which the results of one batch share
    cdef const ResultHeader* header(self)


@cython.final
cdef class Applied:
    cdef readonly Py_ssize_t stored
    cdef readonly Py_ssize_t ignored
    cdef readonly list conflicts
