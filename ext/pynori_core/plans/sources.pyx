"""Where the results of a query come from: an index, a find, a collection, some ids, or a prefix of ids.

Nothing here needs the GIL, except for the batches of a filter's script. The codes are those of results.pyx.

`source_write` is the entry point. With an index, it first finds the page of entries (pages.pyx), and then writes a
result for each. Without one, it walks the documents and writes them as it goes. A `filter` clause is tested match by
match, so with an index a longer page is ordered whenever too few of its matches have passed.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t

from pynori_core.base cimport E_BUSY, E_CLOSED, E_CONFLICT, E_NOT_FOUND, OK, error_clear
from pynori_core.documents cimport (
    FORM_FULL, ITEM_DOCUMENT, CollectionRecord, Cover, Item, Text, Walk, collection_find, collection_read, item_expand,
    item_write, monotonic_ns, snapshot_find, walk_collection, walk_next, walk_prefix,
)
from pynori_core.encoding cimport BlittableValue
from pynori_core.index cimport EntryView, IdList, entry_read, ids_add, ids_init, ids_release, trees_in_time, trees_step
from pynori_core.trees cimport Cursor, IndexEntry, Value, cursor_init, cursor_next, cursor_seek, cursor_value
from pynori_core.values cimport Finder, finder_begin, finder_release, finder_row, finder_row_count, finder_step

cdef enum:
    SKIPPED_MAX = 1048576              # documents of a collection; no deadline ends that count
    RESULTS_UNTIMED = 16               # between two looks at the clock, where the size of the response sets no end
    KEYS_UNTIMED = 1024
    FILTERED_FIRST = 256               # matches that are ordered at first for a filter, beyond those of a full page
    FILTERED_GROWTH = 8                # if too few of them pass, so many times as many are ordered

cdef enum Access:
    OF_INDEX
    OF_COLLECTION
    OF_IDS
    OF_PREFIX
    OF_FIND

cdef struct Source:
    Access access
    Text collection                    # its key; empty: any
    const void* keys                   # a tuple of bytes: the ids, or the one prefix
    BlittableValue find                # the plan of a find
    const void* facet_names            # as facets_write takes them
    const PlainFacet* facets
    uint64_t deadline_ns               # for reading without an index


cdef int source_write(Answering* answer, const Source* source) noexcept nogil:
    """Find the page, and write its results."""
    cdef uint32_t number = 0
    cdef int code = OK
    if answer.form == AS_FACETS:
        return facets_write(answer, source.facet_names, source.facets)
    if source.access == OF_INDEX and answer.is_filtered:
        return filtered_page_find(answer) or entries_write(answer)
    if source.access == OF_INDEX:
        return matches_page_find(answer, answer.take) or entries_write(answer)
    if source.access == OF_FIND:
        return found_write(answer, source)
    if source.collection.size:
        code = collection_find(&answer.documents.tables, source.collection.data, source.collection.size, &number)
    if code == OK and source.access == OF_COLLECTION:
        code = collection_write(answer, source, number)
    elif code == OK and source.access == OF_IDS:
        code = named_write(answer, source, number)
    elif code == OK:
        code = beginning_write(answer, source, number)
    if code != OK and code != E_NOT_FOUND:
        return code
    return OK if answer.batch.caller == NULL else batch_decide(answer, NULL)


cdef inline bint filter_is_done(const Answering* answer) noexcept nogil:
    """Whether a filter has filled the page. An empty page is never full, since it asks only for the counts."""
    return answer.take != 0 and answer.passed == answer.take


cdef inline uint64_t filtered_first_count(const Answering* answer) noexcept nogil:
    """Return how many matches of an index are ordered for the first attempt to fill the page."""
    if answer.take == 0:
        return answer.tested_max
    return min(answer.tested_max, answer.take + FILTERED_FIRST)


cdef inline bint test_count(Answering* answer, bint passes) noexcept nogil:
    """Count a match that the filter has tested, and return whether it is a result."""
    answer.tested += 1
    if passes:
        answer.passed += 1
    else:
        answer.skipped += 1
    return passes and answer.take != 0


# ---- with a script that runs in batches. `positions` is as in `page_test`, and NULL without an index.

cdef int batch_add(Answering* answer, Text id, const Item* item, Text group, size_t position,
                   IdList* positions) noexcept nogil:
    """Add a document, or a group if `item` is NULL, to the batch, and decide the batch if it is full."""
    cdef ScriptBatch* batch = &answer.batch
    cdef bint holds = False
    cdef int code = OK
    if condition_test(&answer.filtering, &answer.documents, id, item, group, &holds) != OK:
        return E_BUSY
    if not holds:
        batch.rejected_after += 1
        return OK
    script_batch_begin_line(batch)
    if item == NULL:
        append_text(&batch.lines, group)
    elif item.body_size > answer.size_bytes_max:
        return E_BUSY
    elif answer.is_scan:
        code = item_write(&answer.documents.tables, item, FORM_FULL, &batch.lines, NULL, NULL)
    else:
        code = kept_text_write_to(answer, id, &batch.lines)
    if (code or inner_test(&answer.filtering, &answer.documents, id, item, group)
            or script_batch_end_line(batch, &answer.filtering.json, item, position)):
        return E_BUSY
    return batch_decide(answer, positions) if script_batch_is_full(batch, answer.take, answer.passed) else OK


cdef int batch_add_entry(Answering* answer, const EntryView* entry, size_t position, IdList* positions) noexcept nogil:
    """As `batch_add`, for an entry of an index. A document that is gone or in conflict fails the filter."""
    cdef Text id = Text(entry.id, entry.id_size)
    cdef Text group = EMPTY_GROUP
    cdef Item item
    cdef int code
    if answer.is_reduced:
        if entry.stored != NULL and entry.stored_size:
            group = Text(entry.stored, entry.stored_size)
        return batch_add(answer, Text(<const uint8_t*>b"", 0), NULL, group, position, positions)
    code = document_find(answer, id, &item)
    if code == E_NOT_FOUND or code == E_CONFLICT:
        error_clear(&answer.documents.txn.error)
        answer.batch.rejected_after += 1
        return OK
    return code or batch_add(answer, id, &item, Text(NULL, 0), position, positions)


cdef int batch_decide(Answering* answer, IdList* positions) noexcept nogil:
    """Run the script, and count the matches of the batch up to the end of the page. Note or write the results."""
    cdef ScriptBatch* batch = &answer.batch
    cdef const Candidate* candidate
    cdef Item item
    cdef bint passes = False
    cdef size_t number
    cdef int code
    if batch.count and script_batch_run(batch) != OK:
        return E_BUSY
    for number in range(batch.count):
        if filter_is_done(answer):
            break
        candidate = <const Candidate*>batch.candidates.data + number
        rejected_count(answer, candidate.rejected_before)
        if script_batch_next(batch, &passes) != OK:
            return E_BUSY
        if not test_count(answer, passes):
            continue
        if positions != NULL:
            ids_add(positions, candidate.position)
            continue
        item = candidate.item
        code = item_expand(&answer.documents.txn, &item)
        code = code or result_write(answer, &item, Text(NULL, 0), candidate.position)
        if code != OK:
            return E_BUSY if code == E_NOT_FOUND else code
    if not filter_is_done(answer):
        rejected_count(answer, batch.rejected_after)
    script_batch_clear(batch)
    return OK


cdef inline void rejected_count(Answering* answer, uint64_t count) noexcept nogil:
    """Count matches that have failed the filter."""
    answer.tested += count
    answer.skipped += count


# ---- without an index

cdef int document_write(Answering* answer, const Source* source, const Item* item, size_t index) noexcept nogil:
    """Write the result of a document, unless the filter leaves it out."""
    cdef Text id = Text(item.id, item.header.id_size)
    cdef bint passes = False
    if (answer.is_filtered or answer.form == AS_PROJECTED) and monotonic_ns() > source.deadline_ns:
        return E_CLOSED
    if answer.batch.caller != NULL:
        return batch_add(answer, id, item, Text(NULL, 0), index, NULL)
    if answer.is_filtered:
        if document_test(&answer.filtering, &answer.documents, id, item, &passes) != OK:
            return E_BUSY
        if not test_count(answer, passes):
            return OK
    return result_write(answer, item, Text(NULL, 0), index)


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
    while code == OK and not is_full(answer) and not filter_is_done(answer):
        code = walk_next(&walk) or document_write(answer, source, &walk.item, index)
        index += 1
        if not answer.is_filtered and will_be_large(answer, index, min(finding.limit, finding.total - finding.skip)):
            return E_BUSY
        if answer.is_distinct and index % RESULTS_UNTIMED == 0 and monotonic_ns() > source.deadline_ns:
            return E_CLOSED
    return code


cdef inline bint next_is_wanted(Answering* answer) noexcept nogil:
    """Count a document; whether it belongs to the page."""
    cdef Finding* finding = &answer.finding
    finding.total += 1
    return finding.skip < finding.total <= page_end(finding) and not is_full(answer) and not filter_is_done(answer)


cdef int named_write(Answering* answer, const Source* source, uint32_t number) noexcept nogil:
    cdef Item item
    cdef Text key
    cdef size_t index
    cdef int code
    for index in range(tuple_size(source.keys)):
        key = text_at(source.keys, index)
        code = snapshot_find(&answer.documents, key.data, key.size, &item)
        if code == OK and (item.header.collection == number or not source.collection.size) and next_is_wanted(answer):
            code = document_write(answer, source, &item, answer.finding.total - 1)
        if code != OK and code != E_NOT_FOUND:
            return code
        if index % RESULTS_UNTIMED == RESULTS_UNTIMED - 1 and monotonic_ns() > source.deadline_ns:
            return E_CLOSED
    return OK


cdef int beginning_write(Answering* answer, const Source* source, uint32_t number) noexcept nogil:
    """Write the documents with a prefix of ids. The tree of ids has kind and collection, so only the page is read."""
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
            code = document_write(answer, source, &walk.item, answer.finding.total - 1)
            steps += KEYS_UNTIMED // RESULTS_UNTIMED
        if steps >= KEYS_UNTIMED:
            code, steps = code or (E_CLOSED if monotonic_ns() > source.deadline_ns else OK), 0
        code = code or cursor_next(&walk.cursor)
    return code


cdef int found_write(Answering* answer, const Source* source) noexcept nogil:
    """Write the results of a find. One that concerns the upkeep of value indexes is left to the Python form."""
    cdef Finder finder
    cdef int code = finder_begin(&finder, &answer.documents, source.collection, &source.find)
    if code != OK or finder.wanted.size or finder.idle_number:
        code = E_BUSY
    else:
        code = finder_run(&finder, source.deadline_ns) or finder_rows_write(answer, source, &finder)
    finder_release(&finder)
    return code


cdef int finder_run(Finder* finder, uint64_t deadline_ns) noexcept nogil:
    cdef int code = finder_step(finder)
    while code == E_BUSY:
        code = E_CLOSED if monotonic_ns() > deadline_ns else finder_step(finder)
    return code


cdef int finder_rows_write(Answering* answer, const Source* source, Finder* finder) noexcept nogil:
    cdef size_t first = min(answer.finding.skip, finder_row_count(finder))
    cdef size_t count = min(answer.finding.limit, finder_row_count(finder) - first)
    cdef size_t index
    cdef Item item
    answer.finding.total = finder.total
    for index in range(count):
        if will_be_large(answer, index, count) or finder_row(finder, first + index, &item) != OK:
            return E_BUSY
        if document_write(answer, source, &item, index) != OK:
            return E_BUSY
    return OK


# ---- with one

cdef int matches_page_find(Answering* answer, uint64_t count_max) noexcept nogil:
    """Find a page of matches. If documents count once, it is cut to `count_max` only after duplicates are dropped."""
    cdef int code = page_find(&answer.finding)
    if code == OK and answer.is_once:
        return firsts_keep(answer, count_max)
    return code


cdef int filtered_page_find(Answering* answer) noexcept nogil:
    """Find the page of the matches that pass the filter. Only about as many are ordered as have to be tested."""
    cdef Finding* finding = &answer.finding
    cdef bint may_repeat = not answer.is_once and finding.bonus_count == 0     # both keep state from a search
    cdef IdList positions
    cdef size_t index
    cdef int code
    if finding.bonus_count and not answer.is_once:
        finding.limit = answer.tested_max
    ids_init(&positions)
    while True:
        code = matches_page_find(answer, answer.tested_max) or page_test(answer, &positions)
        if code != OK or filter_is_done(answer) or not may_repeat:
            break
        if finding.limit == answer.tested_max or page_end(finding) >= finding.total:
            break
        page_clear(finding)
        finding.limit = min(answer.tested_max, finding.limit * FILTERED_GROWTH)
    if code == OK:
        for index in range(positions.count):
            page_move(finding, positions.ids[index], index)
        finding.page.count = positions.count
    ids_release(&positions)
    return code


cdef int page_test(Answering* answer, IdList* positions) noexcept nogil:
    """Test the entries of the page that are not tested yet, and note the positions of those that are results."""
    cdef Finding* finding = &answer.finding
    cdef Cursor cursor
    cdef EntryView entry
    cdef bint passes = False
    cdef size_t position
    cursor_init(&cursor, &finding.trees.entries)
    for position in range(answer.tested, finding.page.count):
        if filter_is_done(answer):
            break
        if trees_in_time(finding.trees) or entry_read(finding.trees, &cursor, finding.page.ids[position], &entry):
            return E_BUSY
        if answer.batch.caller != NULL:
            if batch_add_entry(answer, &entry, position, positions) != OK:
                return E_BUSY
            continue
        if entry_test(&answer.filtering, &answer.documents, &entry, answer.is_reduced, &passes) != OK:
            return E_BUSY
        if test_count(answer, passes):
            ids_add(positions, position)
    if answer.batch.caller != NULL and batch_decide(answer, positions) != OK:
        return E_BUSY
    return E_BUSY if positions.failed else OK


cdef int firsts_keep(Answering* answer, uint64_t count_max) noexcept nogil:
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
        if is_new and answer.seen.count > answer.skip and kept < count_max:
            page_move(finding, index, kept)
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
    answer.matched_ns = monotonic_ns()
    cursor_init(&cursor, &finding.trees.entries)
    for index in range(finding.page.count):
        if is_full(answer):
            break
        if will_be_large(answer, index, finding.page.count):
            return E_BUSY
        if entry_read(finding.trees, &cursor, finding.page.ids[index], &entry) != OK:
            return E_BUSY
        code = entry_write(answer, &entry, index)
        answer.skipped += code == E_NOT_FOUND and not (answer.is_distinct and index < answer.skip)
        if code != OK and code != E_NOT_FOUND:
            return code
        if answer.is_distinct and index % RESULTS_UNTIMED == 0 and trees_in_time(finding.trees) != OK:
            return E_CLOSED
        if answer.form == AS_PROJECTED and trees_in_time(finding.trees) != OK:
            return E_CLOSED
    return OK


cdef inline int entry_write(Answering* answer, const EntryView* entry, size_t index) noexcept nogil:
    """Write the result of one entry. Return E_NOT_FOUND if its document is gone."""
    cdef Text id = Text(entry.id, entry.id_size)
    cdef Text stored = Text(entry.stored, entry.stored_size if entry.stored != NULL else 0)
    cdef Item item
    if answer.is_reduced:
        return result_write(answer, NULL, stored, index)
    if answer.form == AS_RESULTS and answer.fields == NULL and answer.includes == NULL and not answer.notes_ids:
        return whole_write(answer, id, index)
    return document_find(answer, id, &item) or result_write(answer, &item, stored, index)
