"""Writes the results of a page, and what they include, as JSON. Nothing here needs the GIL.

E_BUSY means that the general path has to answer: the response is large, or something about it is unusual.
"""

from libc.math cimport isfinite
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t

from pynori_core.base cimport E_BUSY, E_NOT_FOUND, OK, Output, output_byte, output_clear
from pynori_core.documents cimport (
    FORM_FULL, ID_KEY_SIZE_MAX, ID_SIZE_MAX, VECTOR_TEXT_MAX, CollectionRecord, IncludePath, IncludeSet, Item, Snapshot,
    Text, Walk, collection_find, collection_read, identifier_key, include_add, include_collect, include_parse,
    item_write, snapshot_find, snapshot_write, walk_collection, walk_next,
)
from pynori_core.encoding cimport json_write_double, json_write_string
from pynori_core.index cimport EntryView, entry_read
from pynori_core.trees cimport Cursor, cursor_init

cdef enum:
    INCLUDES_MAX = 1024                # ids that results name, with their own
    SKIPPED_MAX = 1024                 # documents of a collection; no deadline ends that walk

cdef struct Answering:
    Snapshot documents
    Finding finding
    const void* fields                 # as selection_write takes them; NULL: whole results
    const void* includes               # a tuple of paths as bytes, or NULL
    Text score                         # of results that nothing ranks; empty: they have none
    bint is_reduced
    bint for_script                    # one line for each entry, empty where its document is gone
    size_t size_bytes_max
    Output* output
    size_t start                       # of the first result in it
    Output whole                       # a document, before its fields are cut out
    size_t read_bytes                  # of documents and groups so far
    size_t missing                     # entries whose document is gone
    IncludeSet included


cdef int document_find(Answering* answer, Text id, Item* item) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    if not 0 < id.size <= ID_SIZE_MAX:
        return E_NOT_FOUND
    return snapshot_find(&answer.documents, key, identifier_key(id.data, id.size, key), item)


cdef int collection_write(Answering* answer, Text name, const Text* id) noexcept nogil:
    """A page of a collection, or the document with an id if it belongs to it."""
    cdef Finding* finding = &answer.finding
    cdef CollectionRecord record
    cdef Text spelt
    cdef Walk walk
    cdef uint32_t number = 0
    cdef int code = collection_find(&answer.documents.tables, name.data, name.size, &number)
    if code == OK and id != NULL:
        code = document_find(answer, id[0], &walk.item)
        finding.total = code == OK and walk.item.header.collection == number
        if finding.total > finding.skip and finding.limit:
            code = result_write(answer, &walk.item, Text(NULL, 0), 0)
    elif code == OK:
        code = E_BUSY if finding.skip > SKIPPED_MAX else collection_read(
            &answer.documents.tables, number, &record, &spelt.data, &spelt.size)
        finding.total = record.documents if code == OK else 0
        code = code or walk_collection(&walk, &answer.documents, name.data, name.size, finding.skip, finding.limit,
                                       False)
        while code == OK:
            code = walk_next(&walk) or result_write(answer, &walk.item, Text(NULL, 0), 0)
    return OK if code == E_NOT_FOUND else code


cdef int entries_write(Answering* answer) noexcept nogil:
    """The results of the page that was found."""
    cdef Finding* finding = &answer.finding
    cdef Cursor cursor
    cdef EntryView entry
    cdef Item item
    cdef Text stored
    cdef size_t index
    cdef int code = OK
    cursor_init(&cursor, &finding.trees.entries)
    for index in range(finding.page.count):
        if entry_read(finding.trees, &cursor, finding.page.ids[index], &entry) != OK:
            return E_BUSY
        stored = Text(entry.stored, entry.stored_size if entry.stored != NULL else 0)
        if answer.is_reduced:
            code = result_write(answer, NULL, stored, index)
        elif answer.for_script:
            code = E_BUSY if stored.size else whole_write(answer, Text(entry.id, entry.id_size), index)
            output_byte(answer.output, c'\n')
        elif answer.fields == NULL and answer.includes == NULL:
            code = whole_write(answer, Text(entry.id, entry.id_size), index)
        else:
            code = document_find(answer, Text(entry.id, entry.id_size), &item) or result_write(
                answer, &item, stored, index)
        answer.missing += code == E_NOT_FOUND
        if code != OK and code != E_NOT_FOUND:
            return code
    return OK


cdef inline int answer_grow(Answering* answer, size_t read_bytes) noexcept nogil:
    answer.read_bytes += read_bytes
    return E_BUSY if max(answer.read_bytes, answer.output.size) > answer.size_bytes_max else OK


cdef int whole_write(Answering* answer, Text id, size_t index) noexcept nogil:
    """As result_write, for a document of which nothing but its text is needed. E_NOT_FOUND: it is gone."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef char vector_text[VECTOR_TEXT_MAX]
    cdef size_t vector_size
    cdef Output* output = answer.output
    cdef size_t start = output.size
    cdef int code = E_NOT_FOUND
    if start > answer.start and not answer.for_script:
        output_byte(output, c',')
    if 0 < id.size <= ID_SIZE_MAX:
        code = snapshot_write(&answer.documents, key, identifier_key(id.data, id.size, key), answer.size_bytes_max,
                              output, vector_text, &vector_size)
    if code != OK:
        output.size = start
        return code
    if not answer.for_script:
        numbers_write(answer, index)
    return answer_grow(answer, 0)


cdef int result_write(Answering* answer, const Item* item, Text stored, size_t index) noexcept nogil:
    """One result, at an index of the page. item NULL: a group, which is what is stored."""
    cdef Output* output = answer.output
    cdef int code = answer_grow(answer, stored.size + (item.body_size if item != NULL else 0))
    if code == OK and item != NULL and answer.includes != NULL:
        code = includes_note(answer, item)
    if code != OK:
        return code
    if answer.for_script:
        code = item_write(&answer.documents.tables, item, FORM_FULL, output, NULL, NULL)
        output_byte(output, c'\n')
        return code
    if output.size > answer.start:
        output_byte(output, c',')
    if item == NULL and answer.fields == NULL:
        group_write(stored, output)
    elif item == NULL:
        code = selection_write(answer.fields, stored, stored, True, output)
    elif answer.fields == NULL:
        code = item_write(&answer.documents.tables, item, FORM_FULL, output, NULL, NULL)
    else:
        output_clear(&answer.whole)
        code = item_write(&answer.documents.tables, item, FORM_FULL, &answer.whole, NULL, NULL) or selection_write(
            answer.fields, Text(answer.whole.data, answer.whole.size), stored, False, output)
    if code == OK and item != NULL:
        numbers_write(answer, index)
    return code


cdef void numbers_write(Answering* answer, size_t index) noexcept nogil:
    """Add score and distance to the metadata, which is the last property of the result just written."""
    cdef const Finding* finding = &answer.finding
    cdef Output* output = answer.output
    if output.failure != OK:
        return
    output.size -= 2
    if finding.scores != NULL:
        append(output, b',"@index-score":')
        json_write_double(output, finding.scores[index])
    elif answer.score.size:
        append(output, b',"@index-score":')
        append_text(output, answer.score)
    if finding.distances != NULL and answer.fields == NULL and isfinite(finding.distances[index]):
        append(output, b',"@spatial":{"Distance":')
        json_write_double(output, finding.distances[index])
        output_byte(output, c'}')
    append(output, b"}}")


cdef int includes_note(Answering* answer, const Item* item) noexcept nogil:
    cdef IncludePath path
    cdef Text text
    cdef size_t index
    include_add(&answer.included, item.id, item.header.id_size, True)
    for index in range(tuple_size(answer.includes)):
        text = text_at(answer.includes, index)
        if include_parse(text.data, text.size, &path) != OK:
            return E_BUSY
        include_collect(&answer.included, item.body, item.body_size, &path)
        if answer.included.failure != OK or answer.included.count > INCLUDES_MAX:
            return E_BUSY
    return OK


cdef int includes_write(Answering* answer) noexcept nogil:
    """End the results, and write the documents that they name and that are no results themselves."""
    cdef const IncludeSet* included = &answer.included
    cdef Output* output = answer.output
    cdef size_t start, index
    cdef Item item
    cdef int code
    append(output, b'],"Includes":{')
    start = output.size
    for index in range(included.count):
        code = E_NOT_FOUND if included.entries[index].is_asked else snapshot_find(
            &answer.documents, included.keys.data + included.entries[index].key_offset,
            included.entries[index].key_size, &item)
        code = code or answer_grow(answer, item.body_size)
        if code == OK:
            if output.size > start:
                output_byte(output, c',')
            json_write_string(output, item.id, item.header.id_size)
            output_byte(output, c':')
            code = item_write(&answer.documents.tables, &item, FORM_FULL, output, NULL, NULL)
        if code != OK and code != E_NOT_FOUND:
            return code
    output_byte(output, c'}')
    return OK
