"""Merges a batch of documents (batch.pyx) into the trees of an index, writing only what has changed.

`batch_flush` first looks up the entries that each document already has. New entries reuse those ids, in order. It then
compares each entry's old and new *record* (the list of its terms), and notes a change for every term that was added or
removed. In a text field whose tokens differ, all terms are rewritten, because their positions may have moved.

The changes are grouped by term in a hash table, and the groups are sorted. Each is then merged into the term's *blocks*
of entry ids (posting.pyx), so the terms tree is visited once from left to right. The other trees are also written in
key order, through a *finger*, which remembers the position of the last access.

*Presence* is a special term of each field that lists the entries which have the field. That of FIELD_ALL lists all
entries. Codes such as X3 in error messages name the invariants in pynori/indexes/FORMAT.md.
"""

from libc.stdlib cimport calloc, free, malloc, qsort, realloc
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_CORRUPT, E_NOT_FOUND, E_NO_MEMORY, OK, Output, arena_take, error_set, hash64, load64_be, output_append,
    output_clear, output_init, output_release, store64_be,
)
from pynori_core.storage cimport TreeHeader
from pynori_core.trees cimport (
    Cursor, Finger, Value, cursor_first, cursor_init, cursor_next, finger_delete, finger_get, finger_init,
    finger_put, finger_seek_before, prefetch, tree_header,
)

cdef enum:
    CHANGES_FIRST = 16             # so that the merge of one document gets its memory from the allocator's fast lists
    CHANGES_MAX = 0xFFFFFFFF
    AHEAD = 8                      # how many items ahead to prefetch

cdef const uint8_t* NO_POSITIONS = <const uint8_t*>b"\0"      # for a value in a text field that is not a token

cdef struct TermChange:            # one entry comes to a term or leaves it
    PostingChange change
    uint32_t group

cdef struct TermGroup:             # all changes of one term
    const uint8_t* data
    uint32_t size
    uint32_t field
    uint32_t end                   # of its changes in Flush.by_term
    uint32_t count

cdef struct Slot:
    uint32_t hash
    uint32_t group                 # plus 1; 0: the slot is free

cdef struct Presence:              # entries that get a field or lose it
    IdList added
    IdList removed
    ColumnBlock* column            # malloc'd with the first change; NULL: none

cdef struct Flush:
    IndexBatch* batch
    IndexTrees* trees
    TermChange* changes            # malloc'd, as all of these
    size_t change_count
    size_t change_capacity
    TermGroup* groups
    size_t group_count
    size_t group_capacity
    Slot* slots                    # hash table of groups
    size_t slot_mask
    Presence* presences            # by field
    uint32_t presence_count
    SortItem* items                # the documents by key
    SortItem* by_entry             # the same by their first entry, and new ones as they came
    uint32_t* by_term              # the changes in the order of their terms
    uint64_t first_new             # the lowest id that no entry had before
    PostingChange* sorted          # the changes of one term, ascending
    size_t sorted_capacity
    PostingList old
    PostingList merged
    Output blocks                  # values of new blocks
    IdList spare
    Finger finger                  # in the tree that is being written
    Cursor cursor                  # over terms
    Cursor entries                 # over entries, while they are only read


cdef int batch_flush(IndexBatch* batch, IndexTrees* trees, FlushCounts* counts) noexcept nogil:
    cdef Flush flush
    cdef int code
    if batch.count == 0:
        return OK
    memset(&flush, 0, sizeof(Flush))
    flush.batch = batch
    flush.trees = trees
    output_init(&flush.blocks, 0)
    list_init(&flush.old, False)
    list_init(&flush.merged, False)
    ids_init(&flush.spare)
    code = flush_begin(&flush)
    if code == OK:
        code = documents_find(&flush)
    if code == OK:
        entries_number(&flush)
        changed_note(&flush, counts)
        code = documents_order(&flush) or documents_compare(&flush, counts)
    if code == OK:
        code = entries_write(&flush)
    if code == OK:
        code = flush_documents(&flush)
    if code == OK:
        code = terms_write(&flush)
    if code == OK:
        code = presences_write(&flush)
    if code == E_NO_MEMORY:
        error_set(&trees.txn.error, E_NO_MEMORY, b"no memory for a batch of an index")
    flush_release(&flush)
    batch_clear(batch)
    return code


cdef int flush_begin(Flush* flush) noexcept nogil:
    flush.presence_count = flush.trees.state.fields + 1
    flush.presences = <Presence*>calloc(flush.presence_count, sizeof(Presence))
    flush.items = <SortItem*>malloc(flush.batch.count * sizeof(SortItem))
    flush.by_entry = <SortItem*>malloc(flush.batch.count * sizeof(SortItem))
    flush.first_new = flush.trees.state.next_entry
    flush.slot_mask = CHANGES_FIRST - 1
    flush.slots = <Slot*>calloc(CHANGES_FIRST, sizeof(Slot))
    if flush.presences == NULL or flush.items == NULL or flush.by_entry == NULL or flush.slots == NULL:
        return E_NO_MEMORY
    return OK


cdef void flush_release(Flush* flush) noexcept nogil:
    cdef uint32_t index
    if flush.presences != NULL:
        for index in range(flush.presence_count):
            ids_release(&flush.presences[index].added)
            ids_release(&flush.presences[index].removed)
            free(flush.presences[index].column)
    free(flush.presences)
    free(flush.items)
    free(flush.by_entry)
    free(flush.by_term)
    free(flush.slots)
    free(flush.groups)
    free(flush.changes)
    free(flush.sorted)
    flush.old.with_payload = flush.merged.with_payload = True
    list_release(&flush.old)
    list_release(&flush.merged)
    output_release(&flush.blocks)
    ids_release(&flush.spare)


# ---- documents

cdef int documents_find(Flush* flush) noexcept nogil:
    """Sort the documents by key, take the last of those that come twice, and read which entries they have."""
    cdef IndexBatch* batch = flush.batch
    cdef BatchDocument* document
    cdef const TreeHeader* header = tree_header(&flush.trees.documents)
    cdef Value value
    cdef size_t index
    cdef int code
    if header == NULL:
        return flush.trees.txn.error.code
    for index in range(batch.count):
        flush.items[index].data = batch.documents[index].key
        flush.items[index].size = batch.documents[index].key_size
        flush.items[index].index = <uint32_t>index
    if sort_bytes(flush.items, batch.count, 0) != OK:
        return E_NO_MEMORY
    for index in range(1, batch.count):
        if sorted_same(&flush.items[index - 1], &flush.items[index]):
            batch.documents[flush.items[index - 1].index].superseded = True
    if header.entries == 0:
        return OK
    finger_init(&flush.finger, &flush.trees.documents)
    for index in range(batch.count):
        document = document_at(flush, flush.items, index)
        if document.superseded:
            continue
        code = finger_get(&flush.finger, document.key, document.key_size, &value)
        if code == E_NOT_FOUND:
            continue
        if code == OK:
            code = document_old(flush, document, &value)
        if code != OK:
            return code
    return OK


cdef int document_old(Flush* flush, BatchDocument* document, const Value* value) noexcept nogil:
    cdef int code
    flush.spare.count = 0
    flush.spare.unsorted = False
    code = entries_decode(value, &flush.spare)
    if code == E_CORRUPT or (code == OK and flush.spare.count == 0):
        return trees_corrupt(flush.trees, b"X4 violated: the entries of a document are not a list of ids", 0)
    document.old = <uint64_t*>arena_take(&flush.batch.arena, flush.spare.count * 8, 8)
    if code != OK or document.old == NULL:
        return E_NO_MEMORY
    document.old_count = <uint32_t>flush.spare.count
    memcpy(document.old, flush.spare.ids, flush.spare.count * 8)
    return OK


cdef int documents_order(Flush* flush) noexcept nogil:
    """Fill flush.by_entry, so that records, columns and lengths are changed from left to right."""
    cdef const BatchDocument* document
    cdef bint ascending = True
    cdef uint64_t place
    cdef size_t index
    for index in range(flush.batch.count):
        document = &flush.batch.documents[index]
        place = document.old[0] if document.old_count else flush.first_new + index
        flush.by_entry[index] = SortItem(place, NULL, 0, <uint32_t>index)
        ascending &= index == 0 or flush.by_entry[index - 1].cache < place
    return OK if ascending else sort_bytes(flush.by_entry, flush.batch.count, 8)


cdef void entries_number(Flush* flush) noexcept nogil:
    """Give entries their ids, in the order in which the documents came."""
    cdef const BatchDocument* document
    cdef BatchEntry* entry
    cdef uint32_t place
    cdef size_t index
    for index in range(flush.batch.count):
        document = &flush.batch.documents[index]
        entry = document.entries
        for place in range(0 if document.superseded else document.entry_count):
            entry.id = document.old[place] if place < document.old_count else flush.trees.state.next_entry
            flush.trees.state.next_entry += place >= document.old_count
            entry = entry.next


cdef void changed_note(const Flush* flush, FlushCounts* counts) noexcept nogil:
    cdef size_t index, place
    cdef uint64_t id
    for index in range(flush.batch.count):
        for place in range(flush.batch.documents[index].old_count):
            counts.changed_ids[counts.changed % CHANGED_IDS_MAX] = flush.batch.documents[index].old[place]
            counts.changed += 1
    for id in range(flush.first_new, flush.trees.state.next_entry):
        counts.changed_ids[counts.changed % CHANGED_IDS_MAX] = id
        counts.changed += 1


cdef inline BatchDocument* document_at(Flush* flush, const SortItem* order, size_t index) noexcept nogil:
    """Return the document at `index` in the given order, and prefetch later ones."""
    cdef BatchDocument* documents = flush.batch.documents
    if index + 2 * AHEAD < flush.batch.count:
        prefetch(&documents[order[index + 2 * AHEAD].index])
        prefetch(documents[order[index + AHEAD].index].key)
        prefetch(documents[order[index + AHEAD].index].entries)
    return &documents[order[index].index]


cdef int documents_compare(Flush* flush, FlushCounts* counts) noexcept nogil:
    """Compare the new entries of each document with its old ones, note the changes, and update the counts."""
    cdef IndexBatch* batch = flush.batch
    cdef BatchDocument* document
    cdef BatchEntry* entry
    cdef size_t index
    cdef uint32_t place
    cdef int code = OK
    finger_init(&flush.finger, &flush.trees.lengths)
    cursor_init(&flush.entries, &flush.trees.entries)
    for index in range(batch.count):
        document = document_at(flush, flush.by_entry, index)
        if document.superseded:
            continue
        entry = document.entries
        place = 0
        while code == OK and (entry != NULL or place < document.old_count):
            code = entry_compare(flush, document.old[place] if place < document.old_count else 0, entry)
            entry = entry.next if entry != NULL else NULL
            place += 1
        if code != OK:
            return code
        counts.entries += document.entry_count
        counts.deleted += document.old_count > 0 and document.entry_count == 0
        flush.trees.state.entries += document.entry_count
        flush.trees.state.entries -= document.old_count
        flush.trees.state.documents += document.entry_count > 0
        flush.trees.state.documents -= document.old_count > 0
    return OK


cdef int flush_documents(Flush* flush) noexcept nogil:
    """Write the list of entry ids of each document, in key order. A list of unchanged length is already right."""
    cdef BatchDocument* document
    cdef BatchEntry* entry
    cdef uint64_t before
    cdef size_t index, size
    cdef uint8_t bytes[10]
    cdef int code = OK
    finger_init(&flush.finger, &flush.trees.documents)
    for index in range(flush.batch.count):
        document = document_at(flush, flush.items, index)
        if document.superseded or document.entry_count == document.old_count:
            continue
        if document.entry_count == 0:
            code = finger_delete(&flush.finger, document.key, document.key_size)
        elif document.entry_count == 1:
            size = varint_write(bytes, document.entries.id)
            code = finger_put(&flush.finger, document.key, document.key_size, bytes, size)
        else:
            output_clear(&flush.blocks)
            before = 0
            entry = document.entries
            while entry != NULL:
                output_append(&flush.blocks, bytes, varint_write(bytes, entry.id - before))
                before = entry.id
                entry = entry.next
            if flush.blocks.failure != OK:
                return E_NO_MEMORY
            code = finger_put(&flush.finger, document.key, document.key_size, flush.blocks.data, flush.blocks.size)
        if code != OK:
            return code
    return OK


cdef int entries_write(Flush* flush) noexcept nogil:
    cdef BatchDocument* document
    cdef BatchEntry* entry
    cdef uint8_t key[8]
    cdef size_t index
    cdef uint32_t place
    cdef int code
    finger_init(&flush.finger, &flush.trees.entries)
    for index in range(flush.batch.count):
        document = document_at(flush, flush.by_entry, index)
        if document.superseded:
            continue
        entry = document.entries
        place = 0
        while entry != NULL:
            if entry.record != NULL:           # NULL: the stored record is unchanged
                store64_be(key, entry.id)
                code = finger_put(&flush.finger, key, sizeof(key), entry.record, entry.size)
                if code != OK:
                    return code
            entry = entry.next
            place += 1
        while place < document.old_count:
            store64_be(key, document.old[place])
            code = finger_delete(&flush.finger, key, sizeof(key))
            if code != OK:
                return code
            place += 1
    return OK


# ---- comparing an entry with what it was

cdef int entry_compare(Flush* flush, uint64_t old_id, BatchEntry* entry) noexcept nogil:
    """Note the changes from the record of `old_id` (0: none) to `entry` (NULL: none)."""
    cdef EntryView old_view, new_view
    cdef FieldView old_field, new_field
    cdef const uint8_t* old_here
    cdef const uint8_t* new_here
    cdef const Payload* payloads = NULL
    cdef int old_code = E_NOT_FOUND
    cdef int new_code = E_NOT_FOUND
    cdef int code = OK
    if old_id:
        code = entry_read(flush.trees, &flush.entries, old_id, &old_view)
        if code == E_NOT_FOUND:
            return trees_corrupt(flush.trees, b"X4 violated: an entry of a document is missing", old_id)
        if code != OK:
            return code
        old_here = old_view.fields
        old_code = entry_field(&old_view, &old_here, &old_field)
    if entry != NULL:
        if entry_open(entry.record, entry.size, &new_view) != OK:
            return trees_corrupt(flush.trees, b"a record that was just made is broken", entry.id)
        if old_id and entry_same(&old_view, entry):
            entry.record = NULL
            return OK
        payloads = entry.payloads
        new_here = new_view.fields
        new_code = entry_field(&new_view, &new_here, &new_field)
    if not old_id or entry == NULL:
        code = presence_note(flush, FIELD_ALL, entry.id if entry != NULL else old_id, entry == NULL)
    while code == OK and (old_code == OK or new_code == OK):
        if new_code != OK or (old_code == OK and old_field.number < new_field.number):
            code = field_compare(flush, old_id, &old_field, NULL, NULL)
            old_code = entry_field(&old_view, &old_here, &old_field)
        elif old_code != OK or new_field.number < old_field.number:
            code = field_compare(flush, entry.id, NULL, &new_field, &payloads)
            new_code = entry_field(&new_view, &new_here, &new_field)
        else:
            code = field_compare(flush, entry.id, &old_field, &new_field, &payloads)
            old_code = entry_field(&old_view, &old_here, &old_field)
            new_code = entry_field(&new_view, &new_here, &new_field)
    if code == OK and (old_code == E_CORRUPT or new_code == E_CORRUPT):
        return trees_corrupt(flush.trees, b"X3 violated: the record of an entry is broken", old_id)
    return code


cdef inline bint entry_same(const EntryView* old, const BatchEntry* entry) noexcept nogil:
    """Return whether a stored record equals the new one. The view starts at the id, so the id's size is skipped."""
    cdef const uint8_t* old_end = old.fields_end + 1 + old.stored_size
    cdef uint8_t head[10]
    cdef size_t head_size = varint_write(head, old.id_size)
    cdef size_t size = <size_t>(old_end - old.id) + head_size
    return size == entry.size and memcmp(old.id, entry.record + head_size, size - head_size) == 0


cdef int field_compare(Flush* flush, uint64_t id, const FieldView* old, const FieldView* new,
                       const Payload** payloads) noexcept nogil:
    cdef uint32_t number = old.number if old != NULL else new.number
    cdef const uint8_t* old_here = old.terms if old != NULL else NULL
    cdef const uint8_t* new_here = new.terms if new != NULL else NULL
    cdef const uint8_t* old_term = NULL
    cdef const uint8_t* new_term = NULL
    cdef size_t old_size = 0
    cdef size_t new_size = 0
    cdef bint with_payload, replaced, old_more, new_more
    cdef int order
    cdef int code = OK
    if number >= flush.presence_count:
        return trees_corrupt(flush.trees, b"X3 violated: an entry has a field that is missing", id)
    with_payload = flush.trees.fields.records[number].flags & FIELD_TEXT
    if old == NULL or new == NULL:
        code = presence_note(flush, number, id, new == NULL)
    if code == OK and ((old != NULL and old.text) or (new != NULL and new.text)):
        code = tokens_note(flush, number, id, old.tokens if old != NULL else 0, new.tokens if new != NULL else 0)
    if code == OK and not with_payload:
        code = column_note(flush, number, id, old, new)
    replaced = with_payload and (old == NULL or new == NULL or old.hash != new.hash)
    old_more = old != NULL and field_term(old, &old_here, &old_term, &old_size)
    new_more = new != NULL and field_term(new, &new_here, &new_term, &new_size)
    while code == OK and (old_more or new_more):
        order = term_order(old_more, old_term, old_size, new_more, new_term, new_size)
        if order < 0:
            code = change_note(flush, number, old_term, old_size, id, NULL, True)
        elif order > 0 or replaced:
            code = change_note(flush, number, new_term, new_size, id,
                               payloads[0] if new.text else NULL, False)
        if order <= 0:
            old_more = field_term(old, &old_here, &old_term, &old_size)
        if order >= 0:
            if new.text:
                payloads[0] += 1
            new_more = field_term(new, &new_here, &new_term, &new_size)
    return code


cdef inline uint64_t lowest_prefix(const FieldView* field, bint* several) noexcept nogil:
    cdef const uint8_t* here
    cdef const uint8_t* term = NULL
    cdef size_t size = 0
    several[0] = False
    if field == NULL:
        return 0
    here = field.terms
    if not field_term(field, &here, &term, &size):
        return 0
    several[0] = here != field.terms_end
    return term_prefix64(term, size)


cdef int column_note(Flush* flush, uint32_t field, uint64_t id, const FieldView* old,
                     const FieldView* new) noexcept nogil:
    cdef Presence* presence = &flush.presences[field]
    cdef ColumnBlock* block = presence.column
    cdef bint several = False
    cdef uint64_t before = lowest_prefix(old, &several)
    cdef uint64_t now = lowest_prefix(new, &several)
    cdef uint64_t place = id & (COLUMN_ENTRIES - 1)
    cdef int code
    if several:
        flush.trees.fields.records[field].flags |= FIELD_SEVERAL
    if before == now:
        return OK
    if block == NULL:
        block = <ColumnBlock*>calloc(1, sizeof(ColumnBlock))
        if block == NULL:
            return E_NO_MEMORY
        block.group = id >> COLUMN_SHIFT
        presence.column = block
    if block.group != id >> COLUMN_SHIFT:
        code = column_write(flush.trees, field, block)
        if code != OK:
            return code
        block.group = id >> COLUMN_SHIFT
    block.values[place] = now
    block.changed[place >> 6] |= <uint64_t>1 << (place & 63)
    return OK


cdef inline int term_order(bint old_more, const uint8_t* old_term, size_t old_size, bint new_more,
                           const uint8_t* new_term, size_t new_size) noexcept nogil:
    cdef int order
    if not old_more:
        return 1
    if not new_more:
        return -1
    order = memcmp(old_term, new_term, old_size if old_size < new_size else new_size)
    return order if order else <int>(old_size > new_size) - <int>(old_size < new_size)


cdef int presence_note(Flush* flush, uint32_t field, uint64_t id, bint removed) noexcept nogil:
    cdef IdList* list = &flush.presences[field].removed if removed else &flush.presences[field].added
    ids_add(list, id)
    return E_NO_MEMORY if list.failed else OK


cdef int tokens_note(Flush* flush, uint32_t field, uint64_t id, uint64_t old, uint64_t new) noexcept nogil:
    flush.trees.fields.records[field].tokens += new - old
    return length_write(flush.trees, &flush.finger, field, id, new) if old != new else OK


# ---- changes by term

cdef int change_note(Flush* flush, uint32_t field, const uint8_t* term, size_t size, uint64_t id,
                     const Payload* payload, bint removed) noexcept nogil:
    cdef TermChange* change
    cdef uint32_t place
    cdef int code = group_find(flush, field, term, size, removed, &place)
    if code != OK:
        return code
    if flush.change_count == flush.change_capacity:
        if not grow(<void**>&flush.changes, &flush.change_capacity, sizeof(TermChange)):
            return E_NO_MEMORY
    change = &flush.changes[flush.change_count]
    change.change.id = id
    change.change.removed = removed
    if payload != NULL:
        change.change.payload = payload[0]
    else:
        change.change.payload.positions = NO_POSITIONS
        change.change.payload.size = 1
        change.change.payload.length_min = 0
        change.change.payload.frequency = 1
    change.group = place
    flush.groups[place].count += 1
    flush.change_count += 1
    return OK


cdef bint grow(void** memory, size_t* capacity, size_t item_size) noexcept nogil:
    cdef size_t wanted = capacity[0] * 2 if capacity[0] else <size_t>CHANGES_FIRST
    cdef void* grown = realloc(memory[0], wanted * item_size) if wanted < CHANGES_MAX else NULL
    if grown == NULL:
        return False
    memory[0] = grown
    capacity[0] = wanted
    return True


cdef int group_find(Flush* flush, uint32_t field, const uint8_t* term, size_t size, bint copied,
                    uint32_t* place) noexcept nogil:
    """Find or create the group of a term. With `copied`, a new group copies the term, whose page may change."""
    cdef uint32_t hash = <uint32_t>hash64(term, size, field)
    cdef size_t slot = hash & flush.slot_mask
    cdef TermGroup* group
    cdef uint8_t* copy
    while flush.slots[slot].group:
        group = &flush.groups[flush.slots[slot].group - 1]
        if (flush.slots[slot].hash == hash and group.size == size and group.field == field
                and memcmp(group.data, term, size) == 0):
            place[0] = flush.slots[slot].group - 1
            return OK
        slot = (slot + 1) & flush.slot_mask
    if flush.group_count == flush.group_capacity:
        if not grow(<void**>&flush.groups, &flush.group_capacity, sizeof(TermGroup)):
            return E_NO_MEMORY
    if copied:
        copy = <uint8_t*>arena_take(&flush.batch.arena, size, 1)
        if copy == NULL:
            return E_NO_MEMORY
        memcpy(copy, term, size)
        term = copy
    group = &flush.groups[flush.group_count]
    group.data = term
    group.size = <uint32_t>size
    group.field = field
    group.count = 0
    place[0] = <uint32_t>flush.group_count
    flush.group_count += 1
    flush.slots[slot] = Slot(hash, <uint32_t>flush.group_count)
    if flush.group_count * 4 > flush.slot_mask * 3:
        return slots_grow(flush)
    return OK


cdef int slots_grow(Flush* flush) noexcept nogil:
    cdef size_t count = (flush.slot_mask + 1) * 4
    cdef Slot* slots = <Slot*>calloc(count, sizeof(Slot))
    cdef size_t index, slot
    if slots == NULL:
        return E_NO_MEMORY
    for index in range(flush.slot_mask + 1):
        if flush.slots[index].group:
            slot = flush.slots[index].hash & (count - 1)
            while slots[slot].group:
                slot = (slot + 1) & (count - 1)
            slots[slot] = flush.slots[index]
    free(flush.slots)
    flush.slots = slots
    flush.slot_mask = count - 1
    return OK


cdef int change_compare(const void* left, const void* right) noexcept nogil:
    cdef uint64_t a = (<const PostingChange*>left).id
    cdef uint64_t b = (<const PostingChange*>right).id
    return <int>(a > b) - <int>(a < b)


cdef int terms_write(Flush* flush) noexcept nogil:
    cdef SortItem* items = <SortItem*>malloc(flush.group_count * sizeof(SortItem) + 1)
    cdef TermGroup* group
    cdef size_t index
    cdef int code = OK
    flush.by_term = <uint32_t*>malloc(flush.change_count * 4 + 1)
    if items == NULL or flush.by_term == NULL:
        free(items)
        return E_NO_MEMORY
    for index in range(flush.group_count):
        group = &flush.groups[index]
        items[index].data = group.data
        items[index].size = group.size
        items[index].index = <uint32_t>index
        items[index].cache = group_cache(group)
    if sort_bytes(items, flush.group_count, 6) != OK:
        free(items)
        return E_NO_MEMORY
    cursor_init(&flush.cursor, &flush.trees.terms)
    finger_init(&flush.finger, &flush.trees.terms)
    changes_order(flush, items)
    for index in range(flush.group_count):
        if index + AHEAD < flush.group_count:
            prefetch(&flush.groups[items[index + AHEAD].index])
            prefetch(items[index + AHEAD].data)
        group = &flush.groups[items[index].index]
        code = group_changes(flush, group)
        if code == OK:
            code = term_apply(flush, group.field, group.data, group.size, group.count)
        if code != OK:
            break
    free(items)
    return code


cdef inline uint64_t group_cache(const TermGroup* group) noexcept nogil:
    """The field, and the first 6 bytes of the term."""
    cdef uint64_t value = <uint64_t>group.field << 48
    cdef uint32_t index
    if group.size >= 8:
        return value | (load64_be(group.data) >> 16)
    for index in range(group.size if group.size < 6 else 6):
        value |= <uint64_t>group.data[index] << (40 - 8 * index)
    return value


cdef void changes_order(Flush* flush, const SortItem* groups) noexcept nogil:
    """Fill flush.by_term by a counting sort, so that the changes of each term are adjacent."""
    cdef TermGroup* group
    cdef uint32_t start = 0
    cdef size_t index
    for index in range(flush.group_count):
        group = &flush.groups[groups[index].index]
        group.end = start
        start += group.count
    for index in range(flush.change_count):
        group = &flush.groups[flush.changes[index].group]
        flush.by_term[group.end] = <uint32_t>index
        group.end += 1


cdef int group_changes(Flush* flush, const TermGroup* group) noexcept nogil:
    cdef size_t count = 0
    cdef size_t place
    cdef bint sorted = True
    if not sorted_reserve(flush, group.count):
        return E_NO_MEMORY
    for place in range(group.end - group.count, group.end):
        if place + 2 * AHEAD < flush.change_count:
            prefetch(&flush.changes[flush.by_term[place + 2 * AHEAD]])
            prefetch(&flush.changes[flush.by_term[place + 2 * AHEAD]].group)
            prefetch(flush.changes[flush.by_term[place + AHEAD]].change.payload.positions)
        flush.sorted[count] = flush.changes[flush.by_term[place]].change
        if count and flush.sorted[count].id < flush.sorted[count - 1].id:
            sorted = False
        count += 1
    if not sorted:
        qsort(flush.sorted, count, sizeof(PostingChange), change_compare)
    return OK


cdef bint sorted_reserve(Flush* flush, size_t count) noexcept nogil:
    cdef void* memory
    if count <= flush.sorted_capacity:
        return True
    memory = realloc(flush.sorted, count * 2 * sizeof(PostingChange))
    if memory == NULL:
        return False
    flush.sorted = <PostingChange*>memory
    flush.sorted_capacity = count * 2
    return True


# ---- one term in the tree

cdef int term_apply(Flush* flush, uint32_t field, const uint8_t* term, size_t size, size_t count) noexcept nogil:
    """Merge the first `count` of flush.sorted into the blocks of a term."""
    cdef uint8_t key[TERM_KEY_MAX]
    cdef Block block
    cdef uint64_t bound
    cdef size_t done = 0
    cdef size_t end
    cdef size_t prefix = size + 2
    cdef bint found
    cdef int code
    flush.old.with_payload = flush.merged.with_payload = (
        field != FIELD_ALL and term[0] != TERM_PRESENCE and flush.trees.fields.records[field].flags & FIELD_TEXT)
    while done < count:
        term_key(key, field, term, size, flush.sorted[done].id)
        code = block_find(flush, key, prefix, &found, &block, &bound)
        if code != OK:
            return code
        end = done + 1
        while end < count and flush.sorted[end].id < bound:
            end += 1
        output_clear(&flush.blocks)
        if found and end == done + 1 and not flush.old.with_payload \
                and block_patch(&block, &flush.sorted[done], &flush.blocks):
            store64_be(key + prefix, block.first)
            code = flush.blocks.failure or finger_put(&flush.finger, key, prefix + 8, flush.blocks.data,
                                                      flush.blocks.size)
        else:
            code = block_merge(flush, field, &block if found else NULL, done, end) \
                or blocks_write(flush, key, prefix, found, block.first if found else 0)
        if code != OK:
            return code
        done = end
    return OK


cdef int block_merge(Flush* flush, uint32_t field, const Block* block, size_t start, size_t end) noexcept nogil:
    """Decode a block (NULL: none) into flush.old, and merge it with flush.sorted[start:end] into flush.merged."""
    cdef int code
    flush.old.count = 0
    if block != NULL and block_list(block, &flush.old) != OK:
        return trees_corrupt(flush.trees, b"X6 violated: a block of ids is broken, the first is", block.first)
    code = list_merge(&flush.old, flush.sorted + start, end - start, &flush.merged)
    if code == OK and flush.merged.with_payload and flush.merged.count >= BOUNDED_IDS_MIN:
        lengths_complete(flush, field)
    return code


cdef void lengths_complete(Flush* flush, uint32_t field) noexcept nogil:
    """Look up the lengths that flush.merged lacks for its bounds: those of entries whose block had none."""
    cdef const uint8_t* lengths = NULL
    cdef uint64_t group = <uint64_t>-1
    cdef Payload* payload
    cdef size_t index
    flush.trees.state.format = INDEX_FORMAT
    for index in range(flush.merged.count):
        payload = &flush.merged.payloads[index]
        if payload.length_min == 0:
            payload.length_min = length_read(flush.trees, field, flush.merged.ids[index], &group, &lengths)


cdef int block_find(Flush* flush, const uint8_t* key, size_t prefix, bint* found, Block* block,
                    uint64_t* bound) noexcept nogil:
    """Open the block that an id belongs to: the last one that begins at or before it, else the first one of the
    term. `bound`: where the next block begins."""
    cdef Cursor* cursor = &flush.cursor
    cdef int code
    found[0] = False
    bound[0] = <uint64_t>-1
    if term_is_new(flush, key, prefix):
        return OK
    code = finger_seek_before(&flush.finger, cursor, key, prefix + 8)
    if code == E_NOT_FOUND:
        code = cursor_first(cursor)
    elif code == OK and not at_term(cursor, key, prefix):
        code = cursor_next(cursor)
    if code == E_NOT_FOUND or (code == OK and not at_term(cursor, key, prefix)):
        return OK
    if code == OK:
        code = block_at(flush.trees, cursor, block)
    if code != OK:
        return code
    found[0] = True
    code = cursor_next(cursor)
    if code == OK and at_term(cursor, key, prefix):
        bound[0] = load64_be(cursor.key + prefix)
    return OK if code == E_NOT_FOUND else code


cdef inline bint term_is_new(Flush* flush, const uint8_t* key, size_t prefix) noexcept nogil:
    """Return True only if the term has no block. A new entry's id is the highest, so the preceding key decides."""
    cdef Value before
    return (load64_be(key + prefix) >= flush.first_new
            and finger_get(&flush.finger, key, prefix + 8, &before) == E_NOT_FOUND and before.data != NULL
            and (before.size != prefix + 8 or memcmp(before.data, key, prefix) != 0))


cdef inline bint at_term(const Cursor* cursor, const uint8_t* key, size_t prefix) noexcept nogil:
    return cursor.key_size == prefix + 8 and memcmp(cursor.key, key, prefix) == 0


cdef int blocks_write(Flush* flush, uint8_t* key, size_t prefix, bint found, uint64_t old_first) noexcept nogil:
    """Write flush.merged in the place of the block that began with `old_first`."""
    cdef PostingList* merged = &flush.merged
    cdef bint spread = flush.old.count and merged.count and (
        merged.ids[merged.count - 1] == flush.old.ids[flush.old.count - 1])
    cdef size_t start = 0
    cdef size_t taken, begin, size
    cdef int code
    # The old block's bytes may be needed until all new ones are made.
    output_clear(&flush.blocks)
    while start < merged.count:
        begin = flush.blocks.size
        output_append(&flush.blocks, &begin, 8)
        taken = block_write(merged, start, spread, &flush.blocks)
        if flush.blocks.failure != OK:
            return E_NO_MEMORY
        size = flush.blocks.size - begin - 8
        memcpy(flush.blocks.data + begin, &size, 8)
        output_append(&flush.blocks, &taken, 8)
        start += taken
    if flush.blocks.failure != OK:
        return E_NO_MEMORY
    if found and (merged.count == 0 or merged.ids[0] != old_first):
        store64_be(key + prefix, old_first)
        code = finger_delete(&flush.finger, key, prefix + 8)
        if code != OK:
            return code
    return blocks_put(flush, key, prefix)


cdef int blocks_put(Flush* flush, uint8_t* key, size_t prefix) noexcept nogil:
    cdef const uint8_t* here = flush.blocks.data
    cdef size_t start = 0
    cdef uint64_t size, taken
    cdef int code
    while start < flush.merged.count:
        memcpy(&size, here, 8)
        memcpy(&taken, here + 8 + size, 8)
        store64_be(key + prefix, flush.merged.ids[start])
        code = finger_put(&flush.finger, key, prefix + 8, here + 8, size)
        if code != OK:
            return code
        here += 16 + size
        start += taken
    return OK


# ---- presence

cdef int presences_write(Flush* flush) noexcept nogil:
    cdef Presence* presence
    cdef uint8_t term[1]
    cdef uint32_t field
    cdef size_t count
    cdef int code
    term[0] = TERM_PRESENCE
    for field in range(flush.presence_count):
        presence = &flush.presences[field]
        if presence.column != NULL:
            code = column_write(flush.trees, field, presence.column)
            if code != OK:
                return code
        if field != FIELD_ALL:
            flush.trees.fields.records[field].entries += presence.added.count
            flush.trees.fields.records[field].entries -= presence.removed.count
        count = presence.added.count + presence.removed.count
        if count == 0:
            continue
        code = presence_changes(flush, presence)
        if code == OK:
            code = term_apply(flush, field, term, 1, count)
        if code != OK:
            return code
    return OK


cdef int presence_changes(Flush* flush, Presence* presence) noexcept nogil:
    cdef IdList* added = &presence.added
    cdef IdList* removed = &presence.removed
    cdef size_t i = 0
    cdef size_t j = 0
    cdef PostingChange* change
    cdef int code = ids_finish(added)
    if code == OK:
        code = ids_finish(removed)
    if code != OK or not sorted_reserve(flush, added.count + removed.count):
        return E_NO_MEMORY
    while i < added.count or j < removed.count:
        change = &flush.sorted[i + j]
        change.removed = i == added.count or (j < removed.count and removed.ids[j] < added.ids[i])
        if change.removed:
            change.id = removed.ids[j]
            j += 1
        else:
            change.id = added.ids[i]
            i += 1
    return OK
