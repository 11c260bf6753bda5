"""The low-level steps of every write: find the current row, append a new one, and update indexes and counts.

A `Writer` caches the counts of the database and its collections during a transaction, and `writer_flush` stores
them. A `Subject` is the item that one command is about. `subject_start` looks it up in the id index, and
`row_append` writes the new row under the next etag, points the index at it, and *retires* the old row, which the
cleaner deletes later.

A *cover* is the summary of a row that its index entry holds, such as its kind and collection. It often saves reading
the row. `subject.cover` is that of the old row, and `subject.fresh` that of the new one.

The change vector of the new row is built in `writer.vector`. A count of 0 entries stands for the usual vector, which
has only this instance's entry with the row's etag, and is not stored. `writer.known` is the vector of everything
that is known to have been received from other instances.

A *departure* tells the readers of a collection that an id has left it.
"""

from libc.stdint cimport UINT64_MAX, uint16_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy, memset, strlen

from pynori_core.base cimport (
    E_CORRUPT, E_FOREIGN, E_INVALID, E_NOT_FOUND, E_TOO_LARGE, OK, atomic_load32, atomic_load64, atomic_load_pointer,
    atomic_store64, error_set, likely, load32, max64, min64, output_append, output_init, output_release, output_reserve,
    unlikely,
)
from pynori_core.documents cimport (
    CONFLICT_VERSIONS_MAX, COVER_LARGE, COVER_SIMPLE_VECTOR, COVER_SPELLING, DATABASE_ID_SIZE, ETAG_MAX,
    ID_NUMBER_DIGITS, INDEX_ID, ITEM_CONFLICT, ITEM_DOCUMENT, ITEM_TOMBSTONE, VECTOR_ENTRIES_MAX, VECTOR_EQUAL,
    VECTOR_OLDER, AgreedOrder, CommandHeader, ItemHeader, KindTraits, ResultHeader, StoredBody, body_compress,
    collection_create, collection_find, collection_read, collection_write, compression_begin, compression_rule_write,
    conflict_delete, conflict_read, cover_flags, cover_offset, cover_set_offset, departure_add, entry_refuse,
    identifier_key, identifier_spelling, is_foreign, item_decode, item_vector, kind_extends, kind_known, kind_traits,
    known_read, known_write, position_read, prefix_head_size, rows_count, state_read, state_write, tables_bind,
    tables_home, tables_listed, tables_set, tag_format, timestamp_now, vector_compare, vector_etag, vector_merge,
)
from pynori_core.trees cimport (
    INLINE_SIZE_MAX, SET_ALL, Value, set_add, set_remove, table_append, table_delete, table_find, table_index_put,
    table_row, table_use_fingers, tree_get64,
)
from pynori_core.values cimport schedule_begin

cdef enum:
    MAKE_ID_TRIES_MAX = 20000          # with steps that grow, they pass over ten billion ids that are taken
    SHARD_ID_TRIES_MAX = 33554432      # enough to find an id for a shard of one bucket
    CLOCK_LEAD_TICKS_MAX = 600000000   # one minute. A row that is dated further ahead shows a wrong date, not a skew.


cdef int broken(Writer* writer, const char* what) noexcept nogil:
    error_set(&writer.tables.items.txn.error, E_CORRUPT, b"tables of the database contradict each other: %s", what)
    return E_CORRUPT


cdef Txn* writer_txn(Writer* writer) noexcept nogil:
    return writer.tables.items.txn


# ---- the transaction's frame

cdef Writer* writer_create() noexcept nogil:
    cdef Writer* writer = <Writer*>calloc(1, sizeof(Writer))
    if writer != NULL:
        output_init(&writer.kept, 0)
        output_init(&writer.listed, 0)
        output_init(&writer.unlisted, 0)
        output_init(&writer.former, 0)
        output_init(&writer.deferred, 0)
        output_init(&writer.answer, 0)
        output_init(&writer.scratch, 0)
        output_init(&writer.values.records, 0)
        output_init(&writer.values.record, 0)
        output_init(&writer.values.old_entries, 0)
        output_init(&writer.values.new_entries, 0)
        output_init(&writer.values.work, 0)
        output_init(&writer.values.order, 0)
        output_init(&writer.unique.aside_ids, 0)
        output_init(&writer.unique.rules, 0)
        output_init(&writer.unique.value, 0)
        output_init(&writer.unique.other_value, 0)
        output_init(&writer.unique.suspects, 0)
    return writer


cdef void writer_destroy(Writer* writer) noexcept nogil:
    if writer != NULL:
        output_release(&writer.kept)
        output_release(&writer.listed)
        output_release(&writer.unlisted)
        output_release(&writer.former)
        output_release(&writer.deferred)
        output_release(&writer.answer)
        output_release(&writer.scratch)
        output_release(&writer.values.records)
        output_release(&writer.values.record)
        output_release(&writer.values.old_entries)
        output_release(&writer.values.new_entries)
        output_release(&writer.values.work)
        output_release(&writer.values.order)
        output_release(&writer.unique.aside_ids)
        output_release(&writer.unique.rules)
        output_release(&writer.unique.value)
        output_release(&writer.unique.other_value)
        output_release(&writer.unique.suspects)
        free(writer)


cdef inline uint64_t writer_clock(Writer* writer) noexcept nogil:
    return min64(timestamp_now(), atomic_load64(&writer.now_max) or UINT64_MAX)


cdef uint64_t writer_next_timestamp(Writer* writer) noexcept nogil:
    """Return the timestamp that a write would get now. Any thread may call it."""
    return max64(writer_clock(writer), atomic_load64(&writer.timestamp_min))


cdef void writer_choose_timestamp(Writer* writer, uint64_t agreed) noexcept nogil:
    """Choose the timestamp of a user transaction: the one that several shards have agreed on, or else the present.

    An agreed one may come from a clock that is ahead. No later write gets an earlier one, unless that is a wrong date.
    """
    if unlikely(writer.now < agreed <= writer.now + CLOCK_LEAD_TICKS_MAX):
        atomic_store64(&writer.timestamp_min, max64(writer.timestamp_min, agreed))
    writer.timestamp = agreed or max64(writer.now, writer.timestamp_min)


cdef void writer_follow_clock(Writer* writer, uint64_t ticks) noexcept nogil:
    """A shard stores a row from a node whose clock is ahead. The batches that replace it must not be dated earlier."""
    if writer.tables.buckets != NULL and ticks <= writer.now + CLOCK_LEAD_TICKS_MAX:
        atomic_store64(&writer.timestamp_min, max64(writer.timestamp_min, ticks))


cdef int writer_begin(Writer* writer, Txn* txn, const DocumentTables* known) noexcept nogil:
    tables_bind(known, txn, &writer.tables)
    table_use_fingers(&writer.tables.items, writer.fingers)
    writer.now = writer_clock(writer)
    cdef const uint8_t* rule = <const uint8_t*>atomic_load_pointer(&writer.compression_rule)
    cdef int code = OK if rule == NULL else compression_rule_write(&writer.tables, rule + 4, load32(rule))
    return code or writer_reload(writer)


cdef int writer_reload(Writer* writer) noexcept nogil:
    cdef int index
    for index in range(WRITER_COLLECTIONS):
        writer.collections[index].number = 0
        writer.collections[index].dirty = False
        writer.collections[index].key_size = 0
    writer.next_collection = 0
    writer.values.presence = TREE_UNKNOWN
    writer.values.collection = 0
    schedule_begin(&writer.schedule, writer_txn(writer))
    writer.known_count = 0
    writer.known_dirty = False
    cdef int code = state_read(&writer.tables, &writer.state)
    code = code or compression_begin(&writer.compression, &writer.tables, &writer.tables)
    if code == OK:
        writer.known_count = known_read(&writer.tables, writer.known)
        if writer.known_count < 0:
            code = -writer.known_count
            writer.known_count = 0
    code = code or writer_choose_author(writer)
    return broken(writer, b"no state") if code == E_NOT_FOUND else code


cdef const char* ENTRY_KEY = "strong entry"
cdef const char* OWN_ETAG_KEY = "strong own etag"
STRONG_ENTRY = ENTRY_KEY.decode()
STRONG_OWN_ETAG = OWN_ETAG_KEY.decode()


cdef int strong_read(Writer* writer, const char* key, uint64_t* number) noexcept nogil:
    number[0] = 0
    cdef int code = position_read(&writer.tables, <const uint8_t*>key, strlen(key), number)
    return OK if code == E_NOT_FOUND else code


cdef int writer_choose_author(Writer* writer) noexcept nogil:
    """Choose the id for the change vectors of new versions. All members of a strong database share one.

    The versions that the instance has made earlier under its own id then count as known, as those of others do.
    """
    cdef uint64_t seed = 0
    cdef uint64_t own_etag = 0
    cdef int code = strong_read(writer, ENTRY_KEY, &seed) if writer.is_strong else OK
    writer.names_sequence = seed != 0
    if not writer.names_sequence:
        memcpy(writer.author_id, writer.tables.database_id, DATABASE_ID_SIZE)
        return code
    memcpy(writer.author_id, &seed, sizeof(seed))
    memcpy(writer.author_id + sizeof(seed), &seed, sizeof(seed))
    code = strong_read(writer, OWN_ETAG_KEY, &own_etag)
    known_raise(writer, writer.tables.database_id, own_etag, VECTOR_ENTRIES_MAX - 2)
    return code


cdef void known_raise(Writer* writer, const uint8_t* id, uint64_t etag, int capacity) noexcept nogil:
    """Merge an entry with this node's tag into `writer.known`, unless it is new and there is no room."""
    cdef VectorEntry entry
    entry.etag = etag
    entry.tag = writer.tables.tag
    memcpy(entry.id, id, DATABASE_ID_SIZE)
    if etag:
        known_raise_entry(writer, &entry, capacity)


cdef void known_raise_entry(Writer* writer, const VectorEntry* entry, int capacity) noexcept nogil:
    cdef int count = vector_merge(writer.known, writer.known_count, max(capacity, writer.known_count), entry, 1)
    if count >= 0:
        writer.known_count = count


cdef int writer_flush(Writer* writer) noexcept nogil:
    cdef int index
    cdef int code = OK
    for index in range(WRITER_COLLECTIONS):
        if writer.collections[index].dirty and code == OK:
            code = collection_save(writer, &writer.collections[index])
    if code == OK and unlikely(writer.known_dirty):
        code = known_write(&writer.tables, writer.known, writer.known_count)
        writer.known_dirty = False
    return state_write(&writer.tables, &writer.state) if code == OK else code


# ---- collections

cdef int collection_save(Writer* writer, WriterCollection* slot) noexcept nogil:
    slot.dirty = False
    return collection_write(&writer.tables, slot.number, &slot.record)


cdef WriterCollection* collection_slot(Writer* writer, uint32_t number, int* code) noexcept nogil:
    cdef WriterCollection* slot
    cdef const uint8_t* name
    cdef size_t name_size
    cdef int index
    for index in range(WRITER_COLLECTIONS):
        if writer.collections[index].number == number:
            return &writer.collections[index]
    slot = &writer.collections[writer.next_collection]
    writer.next_collection = (writer.next_collection + 1) % WRITER_COLLECTIONS
    code[0] = collection_save(writer, slot) if slot.dirty else OK
    if code[0] != OK:
        return NULL
    slot.number = 0
    slot.key_size = 0
    slot.name_size = 0
    slot.rule_known = False
    slot.unique_rules_known = False
    code[0] = collection_read(&writer.tables, number, &slot.record, &name, &name_size)
    if code[0] != OK:
        if code[0] == E_NOT_FOUND:
            code[0] = broken(writer, b"a collection is missing")
        return NULL
    slot.number = number
    if name_size <= WRITER_NAME_SIZE_MAX:
        memcpy(slot.name, name, name_size)
        slot.name_size = <uint32_t>name_size
    return slot


cdef int collection_resolve(Writer* writer, const Command* command, uint32_t* number) noexcept nogil:
    cdef size_t size = command.header.collection_key_size
    cdef WriterCollection* slot
    cdef int index
    cdef int code
    for index in range(WRITER_COLLECTIONS):
        slot = &writer.collections[index]
        if slot.key_size == size and slot.number and not memcmp(slot.key, command.collection_key, size):
            number[0] = slot.number
            return OK
    number[0] = 0
    code = collection_find(&writer.tables, command.collection_key, size, number)
    if code == E_NOT_FOUND:
        return OK
    if code != OK:
        return code
    slot = collection_slot(writer, number[0], &code)
    if slot == NULL:
        return code
    if size <= WRITER_NAME_SIZE_MAX:
        memcpy(slot.key, command.collection_key, size)
        slot.key_size = <uint32_t>size
    return OK


cdef int collection_add(Writer* writer, const Command* command, uint32_t* number) noexcept nogil:
    writer.state.collections += 1
    number[0] = writer.state.collections
    return collection_create(&writer.tables, command.collection_key, command.header.collection_key_size,
                             command.collection, command.header.collection_size, number[0])


cdef int row_count(Writer* writer, uint32_t collection, uint8_t kind, int change) noexcept nogil:
    """Count a row in (1) or out (-1), in the database and in its collection."""
    cdef const KindTraits* traits = kind_traits(kind)
    cdef WriterCollection* slot
    cdef int code = OK
    rows_count(&writer.state, traits.state_count, change)
    if unlikely(not traits.by_collection):
        return OK
    slot = collection_slot(writer, collection, &code)
    if slot == NULL:
        return code
    slot.dirty = True
    rows_count(&slot.record, traits.collection_count, change)
    if change > 0:
        slot.record.last_etag = writer.state.last_etag
    return OK


# ---- what is there

cdef int subject_find(Writer* writer, Subject* subject) noexcept nogil:
    cdef int code = table_find(&writer.tables.items, INDEX_ID, subject.key, subject.key_size, &subject.entry)
    subject.found = code == OK
    subject.exists = False
    subject.conflicted = False
    if code == OK:
        memcpy(&subject.cover, subject.entry.cover, sizeof(Cover))
        subject.exists = subject.cover.kind == ITEM_DOCUMENT
        subject.conflicted = subject.cover.kind == ITEM_CONFLICT
        if unlikely(not kind_known(subject.cover.kind)):
            return entry_refuse(writer_txn(writer), &subject.entry)
    return OK if code == E_NOT_FOUND else code


cdef int subject_row(Writer* writer, Subject* subject, Item* item) noexcept nogil:
    cdef Value row
    cdef int code = table_row(&writer.tables.items, subject.entry.row_id, subject.entry.page,
                              cover_offset(&subject.cover), &row)
    if code == E_NOT_FOUND:
        return broken(writer, b"an index entry leads to no row")
    return code if code != OK else item_decode(writer_txn(writer), subject.entry.row_id, &row, item)


cdef int version_row(Writer* writer, uint64_t etag, Item* item) noexcept nogil:
    cdef Value row
    cdef int code = tree_get64(&writer.tables.items.rows, etag, &row)
    if code == E_NOT_FOUND:
        return broken(writer, b"a conflict lists a row that is missing")
    return code if code != OK else item_decode(writer_txn(writer), etag, &row, item)


cdef inline void subject_begin(Writer* writer, Subject* subject, const uint8_t* id, size_t id_size, const uint8_t* key,
                               size_t key_size) noexcept nogil:
    memset(subject, 0, sizeof(Subject))
    subject.etag = writer.state.last_etag + 1
    subject.id = id
    subject.id_size = id_size
    subject.key = key
    subject.key_size = key_size
    subject.last_modified = writer.timestamp


cdef int subject_start(Writer* writer, const Command* command, Subject* subject) noexcept nogil:
    cdef const CommandHeader* header = command.header
    subject_begin(writer, subject, command.id, header.id_size, command.key, header.key_size)
    subject.body = command.body
    subject.body_size = header.body_size
    subject.flags = header.flags
    if unlikely(header.timed):
        subject_agreed(command, subject)
    if header.make_id:
        return subject_make_id(writer, command, subject)
    if header.spelling_known:
        subject.fresh.spelling = header.spelling
        subject.fresh.flags = COVER_SPELLING
    return subject_find(writer, subject)


cdef void subject_agreed(const Command* command, Subject* subject) noexcept nogil:
    """Apply an `AgreedOrder`: a cluster-wide write has one time on all instances, and an import keeps its times."""
    cdef AgreedOrder agreed
    memcpy(&agreed, command.body, sizeof(AgreedOrder))
    if agreed.last_modified:
        subject.last_modified = agreed.last_modified
    subject.body += sizeof(AgreedOrder)
    subject.body_size -= sizeof(AgreedOrder)


cdef int subject_make_id(Writer* writer, const Command* command, Subject* subject) noexcept nogil:
    """Put the next etag and the node's tag behind an id that ends in "/" or the batch's separator.

    A new instance has lower etags than the one that it replaces, so it may meet a long run of ids with its tag.
    """
    cdef uint64_t tries
    cdef uint64_t spelling
    cdef int code = OK
    for tries in range(MAKE_ID_TRIES_MAX):
        if writer.tables.buckets == NULL:
            subject_number(writer, command, subject, subject.etag, 0)
        else:
            code = subject_number_in_shard(writer, command, subject)
        code = code or subject_find(writer, subject)
        if code != OK:
            return code
        if not subject.exists and not subject.conflicted:
            if identifier_spelling(subject.id, subject.id_size, subject.key, subject.key_size, &spelling):
                subject.fresh.spelling = spelling
                subject.fresh.flags = COVER_SPELLING
            return OK
        subject.etag += 1 + tries * tries // 256
    return E_INVALID


cdef int subject_number_in_shard(Writer* writer, const Command* command, Subject* subject) noexcept nogil:
    """Give the subject an id of this shard. Its number is the time in ticks, so that ids ascend across all shards."""
    cdef size_t head_size = prefix_head_size(command.id, command.header.id_size)
    for _ in range(SHARD_ID_TRIES_MAX):
        writer.id_number = max64(writer.id_number + 1, writer.now)
        subject_number(writer, command, subject, writer.id_number, head_size)
        if not is_foreign(writer.tables.buckets, subject.key, subject.key_size):
            return OK
    return E_FOREIGN


cdef void subject_number(Writer* writer, const Command* command, Subject* subject, uint64_t number,
                         size_t head_size) noexcept nogil:
    """Complete the id of a command. With a `head_size`, "a/$b$/" becomes "a/", the number, the tag and "$b"."""
    cdef size_t size = head_size or command.header.id_size
    cdef size_t tail_size = command.header.id_size - head_size - 2 if head_size else 0
    cdef int digit
    memcpy(writer.id, command.id, size)
    for digit in range(ID_NUMBER_DIGITS):
        writer.id[size + ID_NUMBER_DIGITS - 1 - digit] = <uint8_t>(c'0' + number % 10)
        number //= 10
    size += ID_NUMBER_DIGITS
    writer.id[size] = c'-'
    size += 1 + tag_format(atomic_load32(&writer.id_tag) or writer.tables.tag, <char*>writer.id + size + 1)
    memcpy(writer.id + size, command.id + head_size, tail_size)
    subject.id = writer.id
    subject.id_size = size + tail_size
    subject.key = writer.key
    subject.key_size = identifier_key(writer.id, subject.id_size, writer.key)


cdef int subject_keep_spelling(Writer* writer, Subject* subject) noexcept nogil:
    """Give the subject the id as the stored row spells it. The row is read only if its cover cannot tell."""
    cdef Item item
    cdef size_t index
    cdef int code
    if likely(subject.cover.flags & COVER_SPELLING):
        if subject.fresh.flags & COVER_SPELLING and subject.fresh.spelling == subject.cover.spelling:
            return OK
        memcpy(writer.id, subject.key, subject.key_size)
        subject.id_size = subject.key_size
        for index in range(subject.key_size if subject.key_size < 64 else 64):
            if (subject.cover.spelling >> index) & 1:
                writer.id[index] -= 0x20
    else:
        code = subject_row(writer, subject, &item)
        if code != OK:
            return code
        memcpy(writer.id, item.id, item.header.id_size)
        subject.id_size = item.header.id_size
    subject.id = writer.id
    subject.fresh.spelling = subject.cover.spelling
    subject.fresh.flags = subject.cover.flags & COVER_SPELLING
    return OK


# ---- the row

cdef int subject_vector(Writer* writer, Subject* subject, VectorEntry* entries, int count) noexcept nogil:
    cdef VectorEntry seen[VECTOR_ENTRIES_MAX]
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef Item item
    cdef int versions = 1
    cdef int index
    cdef int code = OK
    etags[0] = subject.entry.row_id
    if subject.conflicted:
        code = conflict_read(&writer.tables, subject.key, subject.key_size, etags, &versions)
        if code == E_NOT_FOUND:
            code = broken(writer, b"a conflict without a list")
    for index in range(versions):
        if code == OK:
            code = subject_row(writer, subject, &item) if versions == 1 else version_row(writer, etags[index], &item)
        if code != OK:
            return -code
        # A row has room for one entry less than a vector, so that a merge that is refused is refused here.
        count = vector_merge(entries, count, VECTOR_ENTRIES_MAX - 1, seen, item_vector(&writer.tables, &item, seen))
        if count < 0:
            return -E_TOO_LARGE
    return count


cdef inline int vector_own(Writer* writer, Subject* subject, const VectorEntry* source,
                           int source_count) noexcept nogil:
    """Build writer.vector for a local write. Return its count, 0 for the usual vector, or a negated ErrorCode."""
    cdef VectorEntry own
    cdef int count = 0
    if likely(source_count == 0 and writer.known_count == 0 and not writer.names_sequence
              and (not subject.found or subject.cover.flags & COVER_SIMPLE_VECTOR)):
        return 0
    if subject.found and (writer.names_sequence or not subject.cover.flags & COVER_SIMPLE_VECTOR):
        count = subject_vector(writer, subject, writer.vector, 0)
        if count < 0:
            return count
    # A row has room for one entry less than a vector, so that a merge that is refused is refused here.
    count = vector_merge(writer.vector, count, VECTOR_ENTRIES_MAX - 1, writer.known, writer.known_count)
    if count >= 0:
        count = vector_merge(writer.vector, count, VECTOR_ENTRIES_MAX - 1, source, source_count)
    if count < 0:
        return -E_TOO_LARGE
    # Etags that were given by these files before they were restored from an old copy are not given again.
    own.etag = vector_etag(writer.vector, count, writer.author_id)
    if own.etag < subject.etag:
        own.etag = subject.etag
    elif own.etag < ETAG_MAX:
        own.etag += 1
    else:
        return -E_TOO_LARGE
    own.tag = writer.tables.tag
    memcpy(own.id, writer.author_id, DATABASE_ID_SIZE)
    count = vector_merge(writer.vector, count, VECTOR_ENTRIES_MAX - 1, &own, 1)
    if count < 0:
        return -E_TOO_LARGE
    subject.etag = own.etag
    return 0 if count == 1 and not writer.names_sequence else count


cdef int vector_in_full(Writer* writer, uint64_t etag, int count) noexcept nogil:
    """Expand a count of 0 into the one entry that it stands for, in writer.vector. Return the real count."""
    if count == 0:
        writer.vector[0].etag = etag
        writer.vector[0].tag = writer.tables.tag
        memcpy(writer.vector[0].id, writer.tables.database_id, DATABASE_ID_SIZE)
    return count if count else 1


cdef bint was_brought(Writer* writer, const VectorEntry* vector, int vector_count) noexcept nogil:
    """Whether this version was here before: received from others, or made here before the last purged deletion."""
    if writer.is_following:  # Each agreed commit comes once, and members purge at different times.
        return False
    return is_counted(writer, vector, vector_count, writer.state.purged_etag)


cdef bint is_counted(Writer* writer, const VectorEntry* vector, int vector_count, uint64_t own_etag) noexcept nogil:
    """Whether the database's vector covers a version, if its own entry is taken to be `own_etag`."""
    cdef VectorEntry seen[VECTOR_ENTRIES_MAX]
    cdef VectorEntry own
    cdef int count = writer.known_count
    if count == 0 and own_etag == 0:
        return False
    memcpy(seen, writer.known, <size_t>count * sizeof(VectorEntry))
    own.etag = own_etag
    own.tag = writer.tables.tag
    memcpy(own.id, writer.tables.database_id, DATABASE_ID_SIZE)
    count = vector_merge(seen, count, VECTOR_ENTRIES_MAX, &own, 1)
    if writer.names_sequence and count >= 0:
        memcpy(own.id, writer.author_id, DATABASE_ID_SIZE)
        count = max(count, vector_merge(seen, count, VECTOR_ENTRIES_MAX, &own, 1))
    return vector_compare(vector, vector_count, seen, count) in (VECTOR_OLDER, VECTOR_EQUAL)


cdef int row_write(Writer* writer, Subject* subject, uint8_t kind, uint32_t collection, int vector_count,
                   IndexEntry* entry) noexcept nogil:
    """Append the row; `entry` and `subject.fresh` are its index entry then."""
    cdef uint64_t size = sizeof(ItemHeader) + <uint64_t>vector_count * sizeof(VectorEntry) + subject.id_size
    cdef uint64_t page
    cdef uint32_t offset
    cdef ItemHeader* header
    cdef uint8_t* row
    cdef int code
    cdef StoredBody body = body_compress(&writer.compression, kind, collection, subject.etag, subject.body,
                                         subject.body_size)
    size += subject.name_size
    row = table_append(&writer.tables.items, subject.etag, size + body.size, &page, &offset)
    if unlikely(row == NULL):
        code = writer_txn(writer).error.code
        return code if code != OK else broken(writer, b"the last etag is behind the rows")
    if unlikely(subject.body_size >= HUGE_DOCUMENT_BYTES) and kind == ITEM_DOCUMENT:
        huge_note(writer.tables.database_id, subject.id, subject.id_size, subject.body_size)
    if unlikely(subject.last_modified > writer.now):
        writer_follow_clock(writer, subject.last_modified)
    header = <ItemHeader*>row
    memset(header, 0, sizeof(ItemHeader))
    header.kind = kind
    header.coding = body.coding
    header.id_size = <uint16_t>subject.id_size
    header.flags = subject.flags
    header.collection = collection
    header.body_size = <uint32_t>subject.body_size
    header.last_modified = subject.last_modified
    header.user_txn = writer.user_txn
    header.tag = writer.tables.tag
    header.vector_count = <uint16_t>vector_count
    memcpy(row + sizeof(ItemHeader), writer.vector, <size_t>vector_count * sizeof(VectorEntry))
    memcpy(row + size - subject.name_size - subject.id_size, subject.id, subject.id_size)
    if unlikely(subject.name_size != 0):
        header.name_size = <uint16_t>subject.name_size
        memcpy(row + size - subject.name_size, subject.name, subject.name_size)
        if not kind_extends(kind):
            writer.state.is_extended = True
    if body.size:
        memcpy(row + size, body.data, body.size)
    writer.state.last_etag = subject.etag
    subject.fresh.kind = kind
    subject.fresh.collection = collection
    cover_set_offset(&subject.fresh, offset)
    subject.fresh.flags |= cover_flags(subject.flags)
    if vector_count == 0:
        subject.fresh.flags |= COVER_SIMPLE_VECTOR
    if size + body.size + 8 > INLINE_SIZE_MAX:
        subject.fresh.flags |= COVER_LARGE
    entry.row_id = subject.etag
    entry.page = page
    memcpy(entry.cover, &subject.fresh, sizeof(Cover))
    return OK


cdef int row_join(Writer* writer, uint64_t etag, uint8_t kind, uint32_t collection) noexcept nogil:
    """A new row comes into its sets and counts."""
    cdef int code = set_add(&writer.tables.items, tables_home(collection, kind), etag)
    if code == OK and tables_listed(kind):
        code = set_add(&writer.tables.items, tables_set(0, kind), etag)
    return code if code != OK else row_count(writer, collection, kind, 1)


cdef int row_append(Writer* writer, Subject* subject, uint8_t kind, uint32_t collection,
                    int vector_count) noexcept nogil:
    cdef IndexEntry entry
    cdef int code = row_write(writer, subject, kind, collection, vector_count, &entry)
    if code == OK:
        code = table_index_put(&writer.tables.items, INDEX_ID, subject.key, subject.key_size, &entry)
    if code == OK and subject.found:
        code = subject_leave(writer, subject)
        if code == OK and unlikely(subject.cover.collection != collection) and not subject.conflicted:
            code = subject_depart(writer, subject)
    if code == OK:
        code = row_join(writer, subject.etag, kind, collection)
    # These codes are normal results of a table, but here they mean that the tables are inconsistent.
    return broken(writer, b"sets and index") if code == E_NOT_FOUND or code == E_INVALID else code


cdef int subject_leave(Writer* writer, Subject* subject) noexcept nogil:
    """What was there, a row or the versions of a conflict, leaves sets and counts."""
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef int versions
    cdef int index
    cdef int code
    if likely(not subject.conflicted):
        return row_retire(writer, subject)
    code = conflict_read(&writer.tables, subject.key, subject.key_size, etags, &versions)
    if code != OK:
        return code
    for index in range(versions):
        if code == OK:
            code = version_retire(writer, etags[index])
    writer.state.conflicts -= 1
    return conflict_delete(&writer.tables, subject.key, subject.key_size) if code == OK else code


cdef int row_retire(Writer* writer, Subject* subject) noexcept nogil:
    """Mark the old row as dead, for the cleaner. A large row, which has pages of its own, is deleted at once."""
    cdef uint64_t etag = subject.entry.row_id
    cdef int code = OK
    if tables_listed(subject.cover.kind):
        code = set_remove(&writer.tables.items, tables_set(0, subject.cover.kind), etag)
    if code == OK:
        if subject.cover.flags & COVER_LARGE:
            code = table_delete(&writer.tables.items, etag)
        else:
            code = set_remove(&writer.tables.items, SET_ALL, etag)
    return code if code != OK else row_count(writer, subject.cover.collection, subject.cover.kind, -1)


cdef int subject_depart(Writer* writer, Subject* subject) noexcept nogil:
    cdef int code = OK
    cdef WriterCollection* slot = collection_slot(writer, subject.cover.collection, &code)
    if slot == NULL:
        return code
    slot.dirty = True
    slot.record.last_etag = subject.etag
    return departure_add(&writer.tables, subject.cover.collection, subject.key, subject.key_size, subject.id,
                         subject.id_size, subject.etag)


# ---- rows of conflicts

cdef int version_append(Writer* writer, Subject* subject, uint32_t collection, int vector_count,
                        IndexEntry* entry) noexcept nogil:
    cdef int code = row_write(writer, subject, ITEM_CONFLICT, collection, vector_count, entry)
    return code if code != OK else row_join(writer, subject.etag, ITEM_CONFLICT, collection)


cdef int version_retire(Writer* writer, uint64_t etag) noexcept nogil:
    cdef Value row
    cdef int code = tree_get64(&writer.tables.items.rows, etag, &row)
    if code == OK:
        if row.size + 8 > INLINE_SIZE_MAX:
            code = table_delete(&writer.tables.items, etag)
        else:
            code = set_remove(&writer.tables.items, SET_ALL, etag)
    return code if code != OK else row_count(writer, 0, ITEM_CONFLICT, -1)


# ---- results

cdef int result_append(Writer* writer, const Command* command, Subject* subject, uint32_t collection, int vector_count,
                       Output* results) noexcept nogil:
    cdef ResultHeader header
    cdef VectorEntry own
    cdef WriterCollection* slot
    cdef CollectionRecord record
    cdef const uint8_t* name
    cdef size_t name_size
    cdef int code = OK
    slot = collection_slot(writer, collection, &code)
    if slot == NULL:
        return code
    name = slot.name
    name_size = slot.name_size
    if name_size == 0:
        code = collection_read(&writer.tables, collection, &record, &name, &name_size)
        if code != OK:
            return code
    memset(&header, 0, sizeof(ResultHeader))
    header.kind = command.header.kind
    header.deleted = subject.fresh.kind == ITEM_TOMBSTONE
    header.id_size = <uint16_t>subject.id_size
    header.collection_size = <uint16_t>name_size
    header.vector_count = <uint16_t>(vector_count if vector_count else 1)
    header.flags = subject.flags
    header.etag = subject.etag
    header.last_modified = subject.last_modified
    header.user_txn = writer.user_txn
    header.size = <uint32_t>(sizeof(ResultHeader) + subject.id_size + name_size
                             + header.vector_count * sizeof(VectorEntry))
    if not output_reserve(results, header.size):
        return results.failure
    output_append(results, &header, sizeof(ResultHeader))
    output_append(results, subject.id, subject.id_size)
    output_append(results, name, name_size)
    if vector_count:
        output_append(results, writer.vector, <size_t>vector_count * sizeof(VectorEntry))
    else:
        own.etag = subject.etag
        own.tag = writer.tables.tag
        memcpy(own.id, writer.tables.database_id, DATABASE_ID_SIZE)
        output_append(results, &own, sizeof(VectorEntry))
    return OK


cdef int result_nothing(const Command* command, Output* results) noexcept nogil:
    cdef ResultHeader header
    memset(&header, 0, sizeof(ResultHeader))
    header.kind = command.header.kind
    header.id_size = command.header.id_size
    header.size = <uint32_t>(sizeof(ResultHeader) + header.id_size)
    output_append(results, &header, sizeof(ResultHeader))
    output_append(results, command.id, header.id_size)
    return results.failure
