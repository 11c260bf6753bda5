"""Where the results of a prepared query come from: an index, a collection, some ids, or a prefix of ids.

Nothing here needs the GIL. The codes are those of results.pyx.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint32_t, uint64_t

from pynori_core.base cimport E_BUSY, E_CLOSED, E_INVALID, E_NOT_FOUND, OK, output_byte
from pynori_core.documents cimport (
    ITEM_DOCUMENT, CollectionRecord, Cover, Item, Text, Walk, collection_find, collection_read, monotonic_ns,
    snapshot_find, walk_collection, walk_next, walk_prefix,
)
from pynori_core.index cimport EntryView, entry_read, trees_in_time, trees_step
from pynori_core.trees cimport Cursor, IndexEntry, Value, cursor_init, cursor_next, cursor_seek, cursor_value

cdef enum:
    SKIPPED_MAX = 1048576              # documents of a collection; no deadline ends that count
    RESULTS_UNTIMED = 16               # between two looks at the clock, where the size of the response sets no end
    KEYS_UNTIMED = 1024

cdef enum Access:
    OF_INDEX
    OF_COLLECTION
    OF_IDS
    OF_PREFIX

cdef struct Source:
    Access access
    Text collection                    # its key; empty: any
    const void* keys                   # a tuple of bytes: the ids, or the one prefix
    const void* facet_names            # as facets_write takes them
    const uint32_t* facet_fields
    uint64_t deadline_ns               # for reading without an index


cdef int source_write(Answering* answer, const Source* source) noexcept nogil:
    """Find the page, and write its results."""
    cdef uint32_t number = 0
    cdef int code = OK
    if answer.form == AS_FACETS:
        return facets_write(answer, source.facet_names, source.facet_fields)
    if source.access == OF_INDEX:
        return page_find(&answer.finding) or (firsts_keep(answer) if answer.is_once else OK) or entries_write(answer)
    if source.collection.size:
        code = collection_find(&answer.documents.tables, source.collection.data, source.collection.size, &number)
    if code == OK and source.access == OF_COLLECTION:
        code = collection_write(answer, source, number)
    elif code == OK and source.access == OF_IDS:
        code = named_write(answer, source, number)
    elif code == OK:
        code = beginning_write(answer, source, number)
    return OK if code == E_NOT_FOUND else code


# ---- without an index

cdef int collection_write(Answering* answer, const Source* source, uint32_t number) noexcept nogil:
    cdef Finding* finding = &answer.finding
    cdef CollectionRecord record
    cdef Text spelt
    cdef Walk walk
    cdef size_t index = 0
    cdef int code = E_BUSY if finding.skip > SKIPPED_MAX else collection_read(
        &answer.documents.tables, number, &record, &spelt.data, &spelt.size)
    finding.total = record.documents if code == OK else 0
    code = code or walk_collection(&walk, &answer.documents, source.collection.data, source.collection.size,
                                   finding.skip, finding.limit, False)
    while code == OK and not is_full(answer):
        code = walk_next(&walk) or result_write(answer, &walk.item, Text(NULL, 0), index)
        index += 1
        if answer.is_distinct and index % RESULTS_UNTIMED == 0 and monotonic_ns() > source.deadline_ns:
            return E_CLOSED
    return code


cdef inline bint next_is_wanted(Answering* answer) noexcept nogil:
    """Count a document; whether it belongs to the page."""
    cdef Finding* finding = &answer.finding
    finding.total += 1
    return finding.skip < finding.total <= page_end(finding) and not is_full(answer)


cdef int named_write(Answering* answer, const Source* source, uint32_t number) noexcept nogil:
    cdef Item item
    cdef Text key
    cdef size_t index
    cdef int code
    for index in range(tuple_size(source.keys)):
        key = text_at(source.keys, index)
        code = snapshot_find(&answer.documents, key.data, key.size, &item)
        if code == OK and (item.header.collection == number or not source.collection.size) and next_is_wanted(answer):
            code = result_write(answer, &item, Text(NULL, 0), answer.finding.total - 1)
        if code != OK and code != E_NOT_FOUND:
            return code
        if index % RESULTS_UNTIMED == RESULTS_UNTIMED - 1 and monotonic_ns() > source.deadline_ns:
            return E_CLOSED
    return OK


cdef int beginning_write(Answering* answer, const Source* source, uint32_t number) noexcept nogil:
    """The index by id tells kind and collection, so only the documents of the page are read."""
    cdef Text prefix = text_at(source.keys, 0)
    cdef const Cover* cover
    cdef size_t steps = 0
    cdef Value value
    cdef Walk walk
    cdef int code = walk_prefix(&walk, &answer.documents, prefix.data, prefix.size, prefix.data, 0, 0, 0)
    code = code or cursor_seek(&walk.cursor, prefix.data, prefix.size)
    while code == OK and begins_with(&walk.cursor, prefix):
        code = cursor_value(&walk.cursor, &value)
        if code != OK or value.size < sizeof(IndexEntry):
            return E_BUSY
        cover = <const Cover*>(<const IndexEntry*>value.data).cover
        steps += 1
        if (cover.kind == ITEM_DOCUMENT and (cover.collection == number or not source.collection.size)
                and next_is_wanted(answer)):
            if snapshot_find(&answer.documents, walk.cursor.key, walk.cursor.key_size, &walk.item) != OK:
                return E_BUSY
            code = result_write(answer, &walk.item, Text(NULL, 0), answer.finding.total - 1)
            steps += KEYS_UNTIMED // RESULTS_UNTIMED
        if steps >= KEYS_UNTIMED:
            code, steps = code or (E_CLOSED if monotonic_ns() > source.deadline_ns else OK), 0
        code = code or cursor_next(&walk.cursor)
    return code


# ---- with one

cdef int firsts_keep(Answering* answer) noexcept nogil:
    """Of all matches in their order, keep the page of those that are the first of their documents."""
    cdef Finding* finding = &answer.finding
    cdef Cursor cursor
    cdef EntryView entry
    cdef size_t index, kept = 0
    cdef bint is_new = False
    cdef int code
    cursor_init(&cursor, &finding.trees.entries)
    for index in range(finding.page.count):
        code = (trees_step(finding.trees) or entry_read(finding.trees, &cursor, finding.page.ids[index], &entry)
                or seen_add(&answer.seen, Text(entry.id, entry.id_size), &is_new))
        if code != OK:
            return E_BUSY
        if is_new and answer.seen.count > answer.skip and kept < answer.take:
            finding.page.ids[kept] = finding.page.ids[index]
            if finding.scores != NULL:
                finding.scores[kept] = finding.scores[index]
            if finding.distances != NULL:
                finding.distances[kept] = finding.distances[index]
            kept += 1
    finding.page.count, finding.total = kept, answer.seen.count
    return OK


cdef int entries_write(Answering* answer) noexcept nogil:
    """The results of the page that was found."""
    cdef Finding* finding = &answer.finding
    cdef Cursor cursor
    cdef EntryView entry
    cdef size_t index
    cdef int code = OK
    cursor_init(&cursor, &finding.trees.entries)
    for index in range(finding.page.count):
        if is_full(answer):
            break
        if entry_read(finding.trees, &cursor, finding.page.ids[index], &entry) != OK:
            return E_BUSY
        code = entry_write(answer, &entry, index)
        answer.skipped += code == E_NOT_FOUND and not (answer.is_distinct and index < answer.skip)
        if code != OK and code != E_NOT_FOUND:
            return code
        if answer.is_distinct and index % RESULTS_UNTIMED == 0 and trees_in_time(finding.trees) != OK:
            return E_CLOSED
    return OK


cdef inline int entry_write(Answering* answer, const EntryView* entry, size_t index) noexcept nogil:
    """E_NOT_FOUND: its document is gone."""
    cdef Text id = Text(entry.id, entry.id_size)
    cdef Text stored = Text(entry.stored, entry.stored_size if entry.stored != NULL else 0)
    cdef Item item
    cdef int code
    if answer.is_reduced:
        return result_write(answer, NULL, stored, index)
    if answer.form == AS_LINES:
        code = E_INVALID if stored.size else whole_write(answer, id, index)
        output_byte(answer.output, c'\n')
        return code
    if answer.form == AS_RESULTS and answer.fields == NULL and answer.includes == NULL:
        return whole_write(answer, id, index)
    code = document_find(answer, id, &item)
    if code == E_NOT_FOUND and answer.form == AS_ROWS:         # some projections have a result even so
        row_write(answer, id, stored, index)
        return OK
    return code or result_write(answer, &item, stored, index)
