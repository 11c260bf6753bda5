"""What the writer and native query plans use of this module."""

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp

from pynori_core.base cimport E_NOT_FOUND, OK, Arena, Output
from pynori_core.documents cimport DocumentTables, Item, Snapshot, Text
from pynori_core.encoding cimport BlittableValue
from pynori_core.storage cimport Txn
from pynori_core.trees cimport Cursor, RowScan, Tree

cdef enum:
    COLUMNS_MAX = 4                    # of an index for finds
    RULE_COLUMNS_MAX = 48              # of the index of a unique rule. Further fields are compared in the documents.
    ENTRY_PREFIX_SIZE = 5              # the number of the index, and the Section

# ---- keys

cdef enum Reading:                     # how a column reads a stored value; part of the format
    READ_JSON = 0                      # any scalar
    READ_NUMBER = 1
    READ_FLOAT = 2                     # as READ_NUMBER, but an integer counts as the nearest float
    READ_DECIMAL = 3
    READ_DATE = 4
    READ_DATETIME = 5
    READ_TIME = 6                      # a date or a timestamp
    READ_UUID = 7
    READ_FOLDED = 8                    # as READ_JSON, with strings in lower case
    READ_ID = 9                        # as READ_JSON, but a missing value is the document's id
    READ_KEY = 10                      # a key that names the id, or else the id. The default is the prefix of ids.
    READ_FOLDED_ID = 11                # as READ_ID, with strings in lower case
    READ_INSTANT = 12                  # as READ_JSON, but a timestamp with a zone is its instant
    READ_FOLDED_INSTANT = 13
    READ_TIME_OF_DAY = 14              # From here on, only unique rules have them, and no value is irregular.
    READ_DURATION = 15
    READ_BASE64 = 16

cdef enum KeyForm:
    FORM_ENTRY                         # A long value is shortened, and ends with a hash.
    FORM_GROUP                         # the same without that hash
    FORM_SORT                          # whole

cdef enum ValueFlag:                   # what is known of the values that were read; part of the format
    IS_SHORTENED = 1
    IS_FANNED_OUT = 2                  # It is an item of a list, or was found through one.
    IS_CONDITIONAL = 4                 # Its document is archived.
    LACKS_SCALAR = 8                   # It is null, a list or an object.
    IS_IRREGULAR = 16                  # Only the application's class can say what it means.
    IS_CONVERTED = 32                  # It is irregular, and has this key only for a unique rule. Finds skip the entry.

cdef enum ListRule:                    # which values of a column that fans out count; as in `pynori/documents/finds.py`
    LISTS_AND_SCALARS = 0
    ONLY_SCALARS = 1                   # not the items of a list at the end of the path
    ONLY_ITEMS = 2

cdef struct IndexedVersion:
    Text body                          # without bytes for a deletion, or if there is no such version
    Text id
    uint32_t flags                     # ItemFlag

cdef packed struct Column:             # part of the format; the default's key follows, then each name after its size
    uint32_t size                      # with what follows
    uint8_t is_descending
    uint8_t fans_out                   # It has a value for each item of the lists on its path.
    uint8_t reading
    uint16_t text_size_max             # A longer string is shortened.
    uint16_t default_size              # 0: a missing value is irregular

cdef struct Keyed:
    uint64_t head                      # eight bytes of the key, which decide most comparisons
    const uint8_t* key                 # An offset into `KeyList.keys` until the list is sorted.
    uint64_t etag
    uint32_t key_size
    uint16_t id_size                   # of the id's key, with which `key` ends
    uint16_t flags

cdef struct KeyList:
    Output items                       # Keyed
    Output keys

# ---- stored indexes

cdef enum Section:                     # of the keys of one index; part of the format
    SECTION_IRREGULAR = 0
    SECTION_REGULAR = 1
    SECTION_MARKS = 2                  # values that several documents may share, under a unique rule

cdef enum IndexState:                  # part of the format
    INDEX_BUILDING = 0
    INDEX_BUILT = 1
    INDEX_DROPPING = 2

cdef packed struct IndexRecord:        # part of the format; its columns follow
    uint32_t size                      # with the columns
    uint32_t number
    uint64_t rule_id                   # of the unique rule that it enforces, or 0
    uint64_t position                  # While it is being built, all documents up to this etag have their entries.
    uint32_t used_hour                 # when a find last used it, in hours since the year 1
    uint8_t state                      # IndexState

cdef packed struct EntryValue:         # part of the format
    uint16_t id_size                   # of the id's key, with which the entry's key ends
    uint8_t flags                      # ValueFlag

cdef packed struct Entry:              # in memory; its key follows
    uint16_t key_size
    EntryValue value

cdef struct RecordWalk:
    Cursor cursor
    const IndexRecord* record
    Text collection_key

cdef enum IndexAction:
    ACTION_DEFINE
    ACTION_FILL
    ACTION_TOUCH
    ACTION_DROP
    ACTION_FILL_SCHEDULE               # concerns no index, but the schedule of expiries

cdef packed struct IndexOrder:         # the body of a command for the writer; a collection's key follows, then the rest
    uint8_t action                     # IndexAction
    uint8_t state                      # of ACTION_FILL: the index's state afterwards
    uint16_t collection_key_size
    uint32_t number
    uint64_t position                  # of ACTION_FILL: the index's position afterwards, or 0

cdef enum:
    COMMAND_INDEX = 67                 # beside the CommandKinds of documents/command.pxd

# ---- finds

cdef enum FindMode:
    FIND_PAGE
    FIND_COUNT
    FIND_DOUBTS

cdef struct Interval:                  # Its ends are beginnings of ascending keys.
    Text low
    Text high
    bint includes_low
    bint includes_high

cdef struct Test:
    const Column* column
    Interval* intervals                # in ascending order
    size_t interval_count
    ListRule list_rule
    bint has_points                    # Each interval is one whole value.

cdef struct Route:                     # how one index serves a branch
    const IndexRecord* index           # NULL: none does
    const Test* points[4]              # the tests of its first columns
    bint are_descending[5]             # those columns, and the next
    int point_count
    const Test* range                  # the test of the next column, or NULL
    const Column* order                # the next column
    int order_count                    # of the columns from there on that sort as the find does
    bint is_sorted                     # Its entries within a range are in the order of the find, including ties.

cdef struct Branch:                    # A match passes all tests of some branch.
    Test* tests
    size_t test_count
    Route route

cdef struct FindPlan:
    BlittableValue where
    BlittableValue type
    bint is_exact                      # The branches are the whole condition, and there is no `where`.
    bint takes_archived
    Branch* branches
    size_t branch_count
    Text order                         # columns
    FindMode mode
    uint64_t take
    uint64_t count_max

cdef struct Page:
    KeyList sorted                     # may have more than the page, until it is trimmed
    KeyList unsortable
    Output last                        # the last key of a full page, or empty
    uint64_t take

cdef struct Finder:
    Snapshot* view
    Arena arena
    FindPlan plan
    Page page
    Tree tree
    uint32_t collection                # 0: it does not exist
    bint scans
    Text wanted                        # the columns of an index that would serve it better, or empty
    uint32_t idle_number               # of an index that it uses and whose use has to be recorded, or 0
    RowScan scan
    # The walk over the present range of entries.
    size_t branch_index
    uint64_t range_index
    bint is_in_range
    Cursor cursor
    Output start                       # key
    Output end                         # beginning of keys
    bint includes_end
    size_t points_size                 # of the beginning that all its keys share
    uint64_t range_match_count
    bint has_page                      # Only entries that begin with `tie` can still belong to the page.
    Output tie
    Output seen                        # a hash set of etags
    size_t seen_count
    # The total.
    bint is_counting
    uint64_t count_left
    uint64_t match_count
    uint64_t uncertain_count
    uint64_t total
    Output values                      # of the row that is being read
    Output key


cdef inline const Column* column_after(const Column* column) noexcept nogil:
    return <const Column*>(<const uint8_t*>column + column.size)


cdef inline Text columns_of(const IndexRecord* index) noexcept nogil:
    return Text(<const uint8_t*>(index + 1), index.size - sizeof(IndexRecord))


cdef inline const uint8_t* entry_key(const Entry* entry) noexcept nogil:
    return <const uint8_t*>(entry + 1)


cdef inline size_t value_key_size(size_t key_size, size_t id_size) noexcept nogil:
    """Return the size of an entry's key without its id."""
    return key_size - id_size - sizeof(uint16_t)


cdef inline IndexedVersion indexed_version(const Item* item) noexcept nogil:
    return IndexedVersion(Text(item.body, item.body_size), Text(item.id, item.header.id_size), item.header.flags)


cdef inline int keys_compare(Text first, Text second) noexcept nogil:
    cdef size_t size = min(first.size, second.size)
    cdef int order = memcmp(first.data, second.data, size) if size else 0
    return order or (first.size > second.size) - (first.size < second.size)


cdef inline Text output_text(const Output* output) noexcept nogil:
    return Text(output.data, output.size)


cdef inline int stay_within(int code, const Cursor* cursor, const uint8_t* prefix, size_t size) noexcept nogil:
    """Return the code of a cursor's step, or E_NOT_FOUND if its key no longer begins with a prefix."""
    if code == OK and (cursor.key_size < size or memcmp(cursor.key, prefix, size)):
        return E_NOT_FOUND
    return code


cdef inline size_t key_list_count(const KeyList* list) noexcept nogil:
    return list.items.size // sizeof(Keyed)


cdef void key_list_init(KeyList* list) noexcept nogil
cdef void key_list_release(KeyList* list) noexcept nogil

# Return what a rule knows of a field besides its path. The result has the type 0 if that is nothing.
cdef BlittableValue rule_field(const BlittableValue* rule, uint32_t position) noexcept nogil
# Append bytes that are equal for the scalars which are equal in a field of a rule, and only for those.
cdef void rule_value_append(Output* output, const BlittableValue* rule, uint32_t position,
                            const BlittableValue* value) noexcept nogil
# Append the columns of a rule's index. `pynori/documents/unique_rules.py` encodes the rule.
cdef void rule_columns_append(Output* output, const BlittableValue* rule) noexcept nogil
# Append the columns that a plan describes. False: they are malformed.
cdef bint columns_append(Output* output, const BlittableValue* descriptions) noexcept nogil
# Append the key by which a document is sorted, and return False if it has none. `values` is working memory.
cdef bint sort_key_append(Output* key, Text order, const Item* item, Output* values) noexcept nogil

# Fill `entries` with each Entry that a document has in an index. `values` is working memory.
cdef int entries_read(Output* entries, const IndexRecord* index, IndexedVersion version, Text id_key,
                      Output* values) noexcept nogil
# `is_shared` is set if the index enforces a rule, and another entry has the same value.
cdef int entry_add(Tree* tree, const IndexRecord* index, Text key, EntryValue value, bint* is_shared) noexcept nogil
cdef int entry_remove(Tree* tree, const IndexRecord* index, Text key, EntryValue value) noexcept nogil
# Read the document of the entry at a cursor.
cdef int entry_document(DocumentTables* tables, Cursor* cursor, Item* item) noexcept nogil
cdef void entry_prefix_write(uint8_t* prefix, uint32_t number, Section section) noexcept nogil

cdef uint32_t present_hour() noexcept nogil
cdef int values_open(Txn* txn, Tree* tree) noexcept nogil              # E_NOT_FOUND: there has never been an index
cdef int values_create(Txn* txn, Tree* tree) noexcept nogil            # or opens
# Write the key of a collection's name, of up to ID_KEY_SIZE_MAX bytes, under which its indexes are stored.
cdef int collection_key_read(DocumentTables* tables, uint32_t collection, uint8_t* key, size_t* size) noexcept nogil
# These two walk the records of a collection, or of all if its key is empty. E_NOT_FOUND is the end.
cdef int records_first(RecordWalk* walk, Tree* tree, Text collection_key) noexcept nogil
cdef int records_next(RecordWalk* walk, Text collection_key) noexcept nogil
# Copy a record with its columns. It is found by its number or, if that is 0, by its rule.
cdef int record_read(Tree* tree, Text collection_key, uint32_t number, uint64_t rule_id, Output* record) noexcept nogil
cdef int record_write(Tree* tree, Text collection_key, const IndexRecord* record) noexcept nogil
# Store the record of a new index, and leave a copy in `record`.
cdef int index_define(Tree* tree, Text collection_key, Text columns, uint64_t rule_id, Output* record) noexcept nogil
# Delete up to `count_max` keys of an index, and its record if no others are left.
cdef int index_drop_step(Tree* tree, Text collection_key, IndexRecord* index, uint32_t count_max) noexcept nogil

# Add the entries of the next documents after the position of an index, which it advances. E_NOT_FOUND: that was all.
cdef int run_extend(KeyList* run, DocumentTables* tables, uint32_t collection, IndexRecord* index,
                    uint32_t row_count_max) noexcept nogil
cdef int key_list_sort(KeyList* list) noexcept nogil

# Whoever calls `finder_begin` must call `finder_release`. E_INVALID: the plan is malformed.
cdef int finder_begin(Finder* finder, Snapshot* view, Text collection_key, const BlittableValue* plan) noexcept nogil
cdef int finder_step(Finder* finder) noexcept nogil                    # E_BUSY: call it again
cdef size_t finder_row_count(const Finder* finder) noexcept nogil
cdef int finder_row(Finder* finder, size_t position, Item* item) noexcept nogil
cdef void finder_release(Finder* finder) noexcept nogil

# ---- the schedule of expiries

cdef struct Schedule:                  # bound to one transaction
    Txn* txn
    bint is_sought                     # `is_open` says whether the tree exists.
    bint is_open
    Tree tree

# Call it again after a rollback, which may have removed the tree.
cdef void schedule_begin(Schedule* schedule, Txn* txn) noexcept nogil
# Change the entry of an id for its new version. A deletion or a conflict has an empty body.
cdef int schedule_follow(Schedule* schedule, Text id_key, Text body) noexcept nogil
cdef int schedule_follow_item(Schedule* schedule, const Item* item) noexcept nogil
# Give the next documents after the position their entries. The position is UINT64_MAX once all have them.
cdef int schedule_fill(Schedule* schedule, DocumentTables* tables) noexcept nogil
cdef int schedule_position_read(Schedule* schedule, uint64_t* position) noexcept nogil
cdef int schedule_position_write(Schedule* schedule, uint64_t position) noexcept nogil
