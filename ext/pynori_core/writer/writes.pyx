"""Executes the basic commands on documents: put, delete, check, and the purge of tombstones.

A put or delete first makes every check that can refuse it, such as the expected change vector and an unchanged
collection. Only then does it write, through `document_write` (`owners.pyx`). So a refused command leaves no trace.
A plain delete that names a collection *spares* a document of another one, with the same result as for a missing one.
With COMMAND_SAME_SPELLING, it also spares one with another spelling (`spellings.pyx`), and a put over that is refused.

An *exact* command comes from a cluster-wide transaction. Every instance executes it with the same change vector, so
its result may already have arrived by replication (`overtaken`). It is one of two kinds:

- A *checked* one has a vector that covers the version against which it was checked. Any other version that it finds is
  concurrent, and the two meet as replicated versions do (`apply_checked`). ITEM_FROM_CLUSTER gives it precedence there.
- An *overwriting* one replaces whatever it finds, unless it is overtaken. It always has ITEM_FROM_CLUSTER.

`depart` records a *departure*, which tells the readers of a collection that an id has left it.
"""

from libc.stdint cimport uint32_t, uint64_t
from libc.stdlib cimport malloc
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_COLLECTION_MISMATCH, E_CONCURRENCY, E_CONFLICT, E_INVALID, E_NOT_FOUND, E_NO_MEMORY, E_TOO_LARGE, OK, error_set,
    likely, max64, output_append, unlikely,
)
from pynori_core.documents cimport (
    COMMAND_PURGE, COMMAND_SAME_SPELLING, CONFLICT_VERSIONS_MAX, COVER_SIMPLE_VECTOR, DATABASE_ID_SIZE, EXACT_CHECKED,
    EXACT_CHECKED_MISSING, EXPECT_ANY, EXPECT_NEVER, EXPECT_NONE, EXPECT_VECTOR, INDEX_ID, ITEM_FROM_CLUSTER,
    ITEM_TOMBSTONE, VECTOR_ENTRIES_MAX, VECTOR_EQUAL, VECTOR_NEWER, Command, Item, PurgeOrder, ResultHeader,
    VectorEntry, conflict_read, departure_add, departure_find, departures_purge, identifier_key, item_decode,
    item_vector, position_write, sole_kind, tables_set, vector_compare,
)
from pynori_core.trees cimport Value, set_next, table_index_delete, tree_get64


# ---- refusals

cdef int check_expected(Writer* writer, const Command* command, Subject* subject,
                        CommandFailure* failure) noexcept nogil:
    cdef uint8_t expected = command.header.expected
    cdef VectorEntry current[VECTOR_ENTRIES_MAX]
    cdef Item item
    cdef int count = 0
    cdef int code
    if expected == EXPECT_ANY:
        return OK
    if unlikely(subject.conflicted):
        return check_conflict(writer, command, subject, failure)
    if expected == EXPECT_NONE and not subject.exists:
        return OK
    if subject.exists:
        if subject.cover.flags & COVER_SIMPLE_VECTOR and command.header.expected_count == 1 and (
                command.expected.etag == subject.entry.row_id and command.expected.tag == writer.tables.tag
                and not memcmp(command.expected.id, writer.tables.database_id, DATABASE_ID_SIZE)):
            return OK
        code = subject_row(writer, subject, &item)
        if code != OK:
            return code
        count = item_vector(&writer.tables, &item, current)
        if expected != EXPECT_NONE and expected != EXPECT_NEVER and vector_compare(
                current, count, command.expected, command.header.expected_count) == VECTOR_EQUAL:
            return OK
    error_set(&failure.detail, E_CONCURRENCY, b"the expected change vector is not the current one")
    return failure_vector(failure, current, count)


cdef int failure_vector(CommandFailure* failure, const VectorEntry* current, int count) noexcept nogil:
    """Attach the current change vector to a refusal, and return the refusal's code."""
    if count:
        failure.actual = <VectorEntry*>malloc(<size_t>count * sizeof(VectorEntry))
        if failure.actual == NULL:
            return E_NO_MEMORY
        memcpy(failure.actual, current, <size_t>count * sizeof(VectorEntry))
    failure.actual_count = <uint32_t>count
    return failure.detail.code


cdef int refuse_conflict(Writer* writer, Subject* subject, CommandFailure* failure) noexcept nogil:
    """Refuse with E_CONFLICT, because a caller that expects one version of a conflict has not seen the others."""
    cdef VectorEntry current[VECTOR_ENTRIES_MAX]
    cdef int count = subject_vector(writer, subject, current, 0)
    if count < 0:
        return -count
    error_set(&failure.detail, E_CONFLICT, b"the document is in conflict")
    failure.detail.offset = subject.entry.row_id
    return failure_vector(failure, current, count)


cdef int check_conflict(Writer* writer, const Command* command, Subject* subject,
                        CommandFailure* failure) noexcept nogil:
    """A command that expects the union of the versions' change vectors has seen them all, and may proceed."""
    cdef uint8_t expected = command.header.expected
    cdef VectorEntry current[VECTOR_ENTRIES_MAX]
    cdef int count = subject_vector(writer, subject, current, 0)
    if count < 0:
        return -count
    if expected != EXPECT_NONE and expected != EXPECT_NEVER and vector_compare(
            current, count, command.expected, command.header.expected_count) == VECTOR_EQUAL:
        return OK
    return refuse_conflict(writer, subject, failure)


cdef int check_collection(Writer* writer, const Command* command, Subject* subject, uint32_t collection,
                          CommandFailure* failure) noexcept nogil:
    cdef int code = OK
    cdef WriterCollection* slot
    if not subject.exists or subject.cover.collection == collection:
        return OK
    slot = collection_slot(writer, subject.cover.collection, &code)
    if slot == NULL:
        return code
    error_set(&failure.detail, E_COLLECTION_MISMATCH,
              b"Changing '%.*s' from '%.*s' to '%.*s' via update is not supported. "
              b"Delete it and recreate the document.",
              <int>(subject.id_size if subject.id_size < 60 else 60), subject.id, <int>slot.name_size, slot.name,
              <int>(command.header.collection_size if command.header.collection_size < 60 else 60), command.collection)
    return E_COLLECTION_MISMATCH


cdef int check_spelling(Writer* writer, const Command* command, Subject* subject, bint* differs) noexcept nogil:
    """Set `differs` if the command asks for its own spelling, and the stored document has another one."""
    differs[0] = False
    if not command.header.flags & COMMAND_SAME_SPELLING:
        return OK
    subject.flags &= ~<uint32_t>COMMAND_SAME_SPELLING
    if subject.conflicted and command.header.expected == EXPECT_VECTOR:
        return OK                      # It resolves versions that its author has seen, whose spellings may differ.
    return spelling_compare(writer, command, subject, differs)


# ---- the commands

cdef int vector_next(Writer* writer, const Command* command, Subject* subject) noexcept nogil:
    """Build the new row's writer.vector. Return its count, 0 for this instance's entry alone, or a negated code."""
    if unlikely(command.header.exact):
        if command.header.source_count >= VECTOR_ENTRIES_MAX:
            return -E_TOO_LARGE
        memcpy(writer.vector, command.source, <size_t>command.header.source_count * sizeof(VectorEntry))
        # It takes the place of what is here, so it has seen that; else this would be in conflict with it elsewhere.
        return subject_vector(writer, subject, writer.vector, command.header.source_count) if subject.found \
            else command.header.source_count
    return vector_own(writer, subject, command.source, command.header.source_count)


cdef inline Origin origin_of(const Command* command) noexcept nogil:
    return MADE_ANYWHERE if command.header.exact else MADE_HERE


cdef inline bint is_checked(const Command* command) noexcept nogil:
    return command.header.exact in (EXACT_CHECKED, EXACT_CHECKED_MISSING)


cdef bint has_seen_all(Writer* writer, const Command* command, Subject* subject) noexcept nogil:
    """Whether the vector of an exact command is newer than all versions that are here."""
    cdef VectorEntry present[VECTOR_ENTRIES_MAX]
    cdef int count = subject_vector(writer, subject, present, 0)
    return count >= 0 and vector_compare(command.source, command.header.source_count, present, count) == VECTOR_NEWER


cdef int apply_checked(Writer* writer, const Command* command, const Subject* subject, Output* results,
                       CommandFailure* failure) noexcept nogil:
    """Apply a checked command that does not find what it was checked against. The result describes its own version."""
    cdef Subject written = subject[0]
    cdef Subject changed = subject[0]
    cdef int count = <int>command.header.source_count
    cdef uint32_t collection = 0
    cdef int code = version_of_exact(writer, command, &changed, failure)
    if code == OK:
        code = collection_resolve(writer, command, &collection)
    if code == OK and collection == 0:
        code = collection_add(writer, command, &collection)
    if code != OK:
        return code
    memcpy(writer.vector, command.source, <size_t>count * sizeof(VectorEntry))
    written.fresh.kind = sole_kind(written.body_size)
    return result_append(writer, command, &written, collection, count, results)


cdef int put(Writer* writer, const Command* command, Output* results, CommandFailure* failure) noexcept nogil:
    cdef Subject subject
    cdef uint32_t collection
    cdef int vector_count
    cdef bint has_other_spelling = False
    cdef int code = subject_start(writer, command, &subject)
    code = code or check_spelling(writer, command, &subject, &has_other_spelling)
    if code == OK and unlikely(has_other_spelling):
        return refuse_spelling(&subject, failure)
    if code == OK and unlikely(is_checked(command)) and subject.found and not has_seen_all(writer, command, &subject):
        return apply_checked(writer, command, &subject, results, failure)
    if code == OK:
        code = check_expected(writer, command, &subject, failure)
    if code == OK:
        code = collection_resolve(writer, command, &collection)
    if code == OK and unlikely(command.header.exact) and subject.found:
        code = overtaken(writer, command, &subject, results)
        if code != E_NOT_FOUND:
            return code
        code = OK
    cdef bint moves = code == OK and is_move(writer, command, &subject, collection)
    if code == OK and likely(not command.header.exact and not moves):
        code = check_collection(writer, command, &subject, collection, failure)
    if code == OK and writer.unique.rules.size != 0 and subject.exists:
        code = check_former_names(writer, command, &subject, failure)
    if unlikely(code != OK):
        return code
    vector_count = vector_next(writer, command, &subject)
    if unlikely(vector_count < 0):
        error_set(&failure.detail, -vector_count, b"a change vector must have at most 255 entries (VECTOR_ENTRIES_MAX)")
        return -vector_count
    # Nothing was changed so far, and nothing is refused from here on.
    if unlikely(collection == 0):
        code = collection_add(writer, command, &collection)
    if code == OK:
        code = document_write(writer, &subject, collection, vector_count, origin_of(command))
    if code == OK:
        code = result_append(writer, command, &subject, collection, vector_count, results)
    if code == OK and unlikely(moves):
        code = extensions_move(writer, command)
    return code


cdef int match_collection(Writer* writer, const Command* command, const Subject* subject) noexcept nogil:
    """Return E_COLLECTION_MISMATCH if a document, or any version of a conflict, is outside the command's collection."""
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef uint32_t collection
    cdef Item item
    cdef int count = 0
    cdef int index
    cdef int code = collection_resolve(writer, command, &collection)
    if code == OK and subject.cover.collection != collection:
        return E_COLLECTION_MISMATCH
    if code == OK and subject.conflicted:
        code = conflict_read(&writer.tables, subject.key, subject.key_size, etags, &count)
    for index in range(count):
        code = code or version_row(writer, etags[index], &item)
        if code == OK and item.header.collection != collection:
            return E_COLLECTION_MISMATCH
    return broken(writer, b"a conflict without a list") if code == E_NOT_FOUND else code


cdef int delete(Writer* writer, const Command* command, Output* results, CommandFailure* failure) noexcept nogil:
    cdef Subject subject
    cdef int vector_count
    cdef bint has_other_spelling = False
    cdef int code = subject_start(writer, command, &subject)
    code = code or check_spelling(writer, command, &subject, &has_other_spelling)
    if code == OK and unlikely(has_other_spelling):
        subject.exists = False
        subject.conflicted = False
        return check_expected(writer, command, &subject, failure) or result_nothing(command, results)
    if code == OK and unlikely(command.header.exact == EXACT_CHECKED_MISSING) and subject.found:
        # If replication has brought this deletion, its tombstone does not show that it had no document.
        code = subject_has_seen(writer, &subject, command.source, <int>command.header.source_count)
        if code != E_NOT_FOUND:
            return result_nothing(command, results) if code == OK else code
        code = OK
    if code == OK and unlikely(is_checked(command)):
        if subject.exists or subject.conflicted:
            if not has_seen_all(writer, command, &subject):
                return apply_checked(writer, command, &subject, results, failure)
        elif not command.header.flags & ITEM_FROM_CLUSTER:
            # The document has not arrived yet, and the tombstone keeps it out. A deletion with precedence need not have
            # had a document, so below it reports what it finds.
            return apply_checked(writer, command, &subject, results, failure)
    if code == OK:
        code = check_expected(writer, command, &subject, failure)
    if code == OK and unlikely(command.header.exact) and subject.found:
        code = overtaken(writer, command, &subject, results)
        if code != E_NOT_FOUND:
            return code
        code = OK
    if code == OK and not subject.exists and not subject.conflicted:
        if unlikely(command.header.exact) and command.header.collection_size:
            # A later document here must cover the deletion, or an instance that has yet to apply it would delete that.
            code = version_of_exact(writer, command, &subject, failure)
        return result_nothing(command, results) if code == OK else code
    if code == OK and command.header.collection_size and not command.header.exact:
        code = match_collection(writer, command, &subject)
        if code == E_COLLECTION_MISMATCH:
            return result_nothing(command, results)
    if code == OK:
        code = subject_keep_spelling(writer, &subject)
    if unlikely(code != OK):
        return code
    vector_count = vector_next(writer, command, &subject)
    if unlikely(vector_count < 0):
        error_set(&failure.detail, -vector_count, b"a change vector must have at most 255 entries (VECTOR_ENTRIES_MAX)")
        return -vector_count
    code = document_write(writer, &subject, subject.cover.collection, vector_count, origin_of(command))
    if code == OK:
        code = result_append(writer, command, &subject, subject.cover.collection, vector_count, results)
    return code


cdef int overtaken(Writer* writer, const Command* command, Subject* subject, Output* results) noexcept nogil:
    """If replication has already brought this command's write, append its result. Otherwise return E_NOT_FOUND."""
    cdef int count = <int>command.header.source_count
    cdef int code = subject_has_seen(writer, subject, command.source, count)
    if code != OK:
        return code
    memcpy(writer.vector, command.source, <size_t>count * sizeof(VectorEntry))
    subject.etag = subject.entry.row_id
    subject.fresh.kind = sole_kind(subject.body_size)
    return result_append(writer, command, subject, subject.cover.collection, count, results)


cdef int check(Writer* writer, const Command* command, Output* results, CommandFailure* failure) noexcept nogil:
    """Check the change vector of a document that the batch's author has read, without writing it."""
    cdef Subject subject
    cdef int code = subject_start(writer, command, &subject)
    if code == OK:
        code = check_expected(writer, command, &subject, failure)
    return result_nothing(command, results) if code == OK else code


cdef int note_position(Writer* writer, const Command* command, Output* results) noexcept nogil:
    cdef int code = position_write(&writer.tables, command.key, command.header.key_size, command.body)
    effect_of_position(writer, command)
    return code if code != OK else result_nothing(command, results)


cdef int depart(Writer* writer, const Command* command, Output* results) noexcept nogil:
    """The departure gets the etag of the id's row, as if that had replaced a row of the collection."""
    cdef Subject subject
    cdef uint32_t collection = 0
    cdef int code = subject_start(writer, command, &subject)
    if code == OK and subject.found:
        code = collection_resolve(writer, command, &collection)
        if code == OK and not collection:
            code = collection_add(writer, command, &collection)
        if code == OK and (subject.conflicted or subject.cover.collection != collection):
            code = departure_adopt(writer, &subject, collection)
    return code if code != OK else result_nothing(command, results)


cdef int departure_adopt(Writer* writer, const Subject* subject, uint32_t collection) noexcept nogil:
    cdef uint64_t etag
    cdef int code = departure_find(&writer.tables, collection, subject.key, subject.key_size, &etag)
    if code != E_NOT_FOUND:
        return code
    code = OK
    cdef WriterCollection* slot = collection_slot(writer, collection, &code)
    if slot == NULL:
        return code
    etag = subject.entry.row_id
    slot.dirty = True
    slot.record.last_etag = max64(slot.record.last_etag, etag)
    return departure_add(&writer.tables, collection, subject.key, subject.key_size, subject.id, subject.id_size, etag)


cdef int purge(Writer* writer, const Command* command, Output* results) noexcept nogil:
    """Drop departures, deleted extensions, then tombstones. The row with the last etag stays, as others rely on it."""
    cdef PurgeOrder order
    cdef ResultHeader header
    cdef uint64_t etag = 0
    cdef uint32_t gone = 0
    cdef int code
    memcpy(&order, command.body, sizeof(PurgeOrder))
    memset(&header, 0, sizeof(ResultHeader))
    header.kind = COMMAND_PURGE
    header.size = sizeof(ResultHeader)
    header.user_txn = writer.user_txn
    code = horizon_note_departures(writer, &order)
    if code == OK:
        code = departures_purge(&writer.tables, order.etag_max, order.count_max, &gone)
    if code == OK:
        code = extensions_purge(writer, &order, &gone)
    if code == OK:
        code = receipts_purge(writer)
    header.flags = gone
    while code == OK and header.flags < order.count_max:
        code = set_next(&writer.tables.items, tables_set(0, ITEM_TOMBSTONE), etag + 1, &etag)
        if code == E_NOT_FOUND or (code == OK and (etag > order.etag_max or etag >= writer.state.last_etag)):
            code = OK
            break
        if code == OK:
            code = purge_one(writer, etag)
            header.flags += 1
            writer.state.purged_etag = max64(writer.state.purged_etag, etag)
    if code == OK:
        output_append(results, &header, sizeof(ResultHeader))
        code = results.failure
    return broken(writer, b"tombstones, sets and index") if code == E_NOT_FOUND or code == E_INVALID else code


cdef int purge_one(Writer* writer, uint64_t etag) noexcept nogil:
    cdef Subject subject
    cdef Value row
    cdef Item item
    cdef int code = tree_get64(&writer.tables.items.rows, etag, &row)
    if code == OK:
        code = item_decode(writer_txn(writer), etag, &row, &item)
    if code != OK:
        return code
    subject.key = writer.key
    subject.key_size = identifier_key(item.id, item.header.id_size, writer.key)
    code = subject_find(writer, &subject)
    if code == OK and (not subject.found or subject.exists or subject.entry.row_id != etag):
        return E_NOT_FOUND
    if code == OK:
        code = horizon_note_tombstone(writer, &item)
    if code == OK:
        code = row_retire(writer, &subject)
    if code == OK:
        code = table_index_delete(&writer.tables.items, INDEX_ID, subject.key, subject.key_size)
    return code
