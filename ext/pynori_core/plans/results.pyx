"""Writes the results of a page, and what they include, as JSON. Nothing here needs the GIL.

`Answering` is the state of one response, and its `Form` says what is written for each result. A result is a document,
or a *group*, which is a result of a map-reduce index and is stored in its entry.

E_BUSY means that Python has to write the results, because the response is large or something about it is unusual.
E_INVALID means that a result cannot be made just by cutting fields out of JSON (selection.pyx), so that Python has
to make it.
"""

from libc.math cimport isfinite
from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memchr, memcmp

from pynori_core.base cimport E_BUSY, E_INVALID, E_NOT_FOUND, OK, Output, output_append, output_byte, output_clear
from pynori_core.documents cimport (
    FORM_FULL, FORM_METADATA, ID_KEY_SIZE_MAX, ID_SIZE_MAX, VECTOR_TEXT_MAX, IncludePath, IncludeSet, Item, Snapshot,
    Text, identifier_key, include_add, include_collect, include_parse, item_write, snapshot_find, snapshot_write,
)
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_STRING, BlittableValue, Builder, blittable_get, blittable_root, blittable_string,
    json_parse, json_write, json_write_double, json_write_string,
)

cdef enum:
    INCLUDES_MAX = 4096                # ids that results name, with their own
    SAMPLE_RESULTS = 8                 # from whose size that of the response is estimated

cdef enum Form:
    AS_RESULTS
    AS_METADATA                        # of each document nothing but its metadata, without score and distance
    AS_PROJECTED                       # by a simple script
    AS_FACETS

cdef struct Answering:
    Snapshot documents
    Finding finding
    uint64_t skip                      # the page. That of the finding has all matches where results may be left out
    uint64_t take
    Form form
    const void* fields                 # as selection_write takes them; NULL: whole results
    const void* loads                  # for the fields: a tuple of (name among them, path of the id), or NULL
    Scripting projection               # of AS_PROJECTED
    const void* includes               # a tuple of paths as bytes, or NULL
    Text score                         # of results that nothing ranks; empty: they have none
    bint is_reduced
    bint is_distinct
    bint is_scan                       # of a collection, whose documents are not worth a search among the kept texts
    bint is_explained                  # `explained` gets a row for each result
    bint is_once                       # a document counts once, by its first entry
    size_t size_bytes_max              # of the output, and of what is read for it
    Output* output
    size_t start                       # of the first result in it
    size_t end                         # of the last one
    Output whole                       # a document, before its fields are cut out
    size_t read_bytes                  # of documents and groups so far
    uint64_t skipped                   # entries whose document is gone or fails the filter, and repeated results
    uint64_t written                   # distinct results
    uint64_t match_count               # of plain facets
    Output explained
    Seen seen
    IncludeSet included
    Builder* builder                   # turns a group into a binary document; NULL until it is needed
    bint notes_ids                     # Python will add includes for the documents of the results
    Output ids                         # of those documents, as JSON strings with commas between them
    bint notes_ends                    # the caller takes the results one by one
    Output ends                        # of each result in `output`, as a size_t
    uint64_t matched_ns                # when the page was found in an index, or 0
    # With a `filter` clause, `skip` counts matches whether they pass or not, and `take` counts those that pass.
    bint is_filtered
    Filtering filtering
    ScriptBatch batch                  # the matches that wait for the filter's script, unless that is simple
    uint64_t tested_max                # of `filter_limit`
    uint64_t tested                    # matches from `skip` on
    uint64_t passed


cdef int document_find(Answering* answer, Text id, Item* item) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    if not 0 < id.size <= ID_SIZE_MAX:
        return E_NOT_FOUND
    return snapshot_find(&answer.documents, key, identifier_key(id.data, id.size, key), item)


cdef inline int answer_grow(Answering* answer, size_t read_bytes) noexcept nogil:
    answer.read_bytes += read_bytes
    return E_BUSY if answer.read_bytes > answer.size_bytes_max or answer.output.size > answer.size_bytes_max else OK


cdef inline bint will_be_large(const Answering* answer, uint64_t done_count, uint64_t count) noexcept nogil:
    """Return whether the first results show that all of them will be too large, so that little is written in vain."""
    if done_count != SAMPLE_RESULTS or answer.is_distinct:
        return False
    return max(answer.read_bytes, answer.output.size) / SAMPLE_RESULTS * count > answer.size_bytes_max


cdef inline int kept_text_write(Answering* answer, Text id) noexcept nogil:
    return kept_text_write_to(answer, id, answer.output)


cdef int kept_text_write_to(Answering* answer, Text id, Output* output) noexcept nogil:
    """Write the JSON of a document, which is only copied if the document is read often. E_NOT_FOUND: it is gone."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef char vector_text[VECTOR_TEXT_MAX]
    cdef size_t vector_size
    if not 0 < id.size <= ID_SIZE_MAX:
        return E_NOT_FOUND
    return snapshot_write(&answer.documents, key, identifier_key(id.data, id.size, key), answer.size_bytes_max,
                          output, vector_text, &vector_size)


cdef int whole_write(Answering* answer, Text id, size_t index) noexcept nogil:
    """As result_write, for a document of which nothing but its text is needed. E_NOT_FOUND: it is gone."""
    cdef Output* output = answer.output
    cdef size_t start = output.size
    cdef int code
    if start > answer.start:
        output_byte(output, c',')
    code = kept_text_write(answer, id)
    if code != OK:
        output.size = start
        return code
    numbers_write(answer, index)
    end_note(answer)
    if answer.is_explained:
        row_write(answer, id, index)
    return answer_grow(answer, 0)


cdef int result_write(Answering* answer, const Item* item, Text stored, size_t index) noexcept nogil:
    """Write the result at `index` of the finding's page. If `item` is NULL it is a group, given by `stored`."""
    cdef Output* output = answer.output
    cdef size_t start = output.size
    cdef int code
    if answer.is_distinct:             # what is repeated makes no response larger
        answer.read_bytes = 0
    code = answer_grow(answer, stored.size + (item.body_size if item != NULL else 0))
    if code == OK and answer.includes != NULL:
        code = group_includes_note(answer, stored) if item == NULL else document_includes_note(answer, item)
    if code != OK:
        return code
    if answer.notes_ids and item != NULL:
        id_note(answer, item)
    if start > answer.start:
        output_byte(output, c',')
    if answer.form == AS_METADATA:
        return E_BUSY if item == NULL else item_write(&answer.documents.tables, item, FORM_METADATA, output, NULL, NULL)
    if answer.form == AS_PROJECTED:
        code = projection_write(answer, item, stored)
    elif item == NULL and answer.fields == NULL:
        group_write(stored, output)
    elif item == NULL:
        code = selection_write(answer.fields, stored, stored, True, output)
    elif answer.fields == NULL and answer.is_scan:
        code = item_write(&answer.documents.tables, item, FORM_FULL, output, NULL, NULL)
    elif answer.fields == NULL:
        code = kept_text_write(answer, Text(item.id, item.header.id_size))
    else:
        output_clear(&answer.whole)
        code = part_write(answer, item) or loaded_write(answer, item) or selection_write(
            answer.fields, Text(answer.whole.data, answer.whole.size), stored, answer.is_distinct, output)
    if code == OK and answer.is_distinct:
        return output.failure or repeated_drop(answer, start, index)
    if code == OK and item != NULL:
        numbers_write(answer, index)
        if answer.is_explained:
            row_write(answer, Text(item.id, item.header.id_size), index)
    if code == OK:
        end_note(answer)
    return code


cdef inline void end_note(Answering* answer) noexcept nogil:
    if answer.notes_ends:
        output_append(&answer.ends, &answer.output.size, sizeof(size_t))


cdef void id_note(Answering* answer, const Item* item) noexcept nogil:
    if answer.ids.size:
        output_byte(&answer.ids, c',')
    json_write_string(&answer.ids, item.id, item.header.id_size)


cdef int projection_write(Answering* answer, const Item* item, Text stored) noexcept nogil:
    """Write the object that the script gives for a document or a group, with the metadata of a projection.

    Return E_INVALID if the script needs the script engine, or gives anything but an object without metadata.
    """
    cdef const Output* value = &answer.projection.value
    cdef Output* output = answer.output
    cdef Text group = Text(NULL, 0)
    cdef size_t metadata_start
    cdef int code
    if item == NULL:
        group = stored if stored.size else EMPTY_GROUP
    elif stored.size and stored_compare(answer, item, stored) != OK:
        return E_INVALID
    if not scripting_run(&answer.projection, &answer.documents, item, group, Text(NULL, 0)):
        return E_INVALID
    if value.size <= 2 or value.data[0] != c'{' or has_metadata(Text(value.data, value.size)):
        return E_INVALID
    append_text(output, Text(value.data, value.size - 1))
    if item == NULL:
        append(output, b',"@metadata":{"@projection":true}}')
        return E_INVALID if has_metadata(group) else OK
    metadata_start = output.size
    code = item_write(&answer.documents.tables, item, FORM_METADATA, output, NULL, NULL) or output.failure
    if code == OK:
        output.data[metadata_start] = c','     # in the place of the brace before `"@metadata"`
        output.size -= 2
        append(output, b',"@projection":true}}')
    return code


cdef inline bint has_metadata(Text json) noexcept nogil:
    """Return whether an object itself has metadata. Searching for the name is much faster than reading the object."""
    if memmem(json.data, json.size, METADATA_NAME.data, METADATA_NAME.size) == NULL:
        return False
    return member_of(json, METADATA_NAME).size != 0


cdef int loaded_write(Answering* answer, const Item* item) noexcept nogil:
    """Add the documents that the `load` clauses name to the object in `whole`."""
    cdef Output* whole = &answer.whole
    cdef const void* load
    cdef Text id = Text(NULL, 0)
    cdef Item loaded
    cdef size_t index
    cdef int code
    if answer.loads == NULL:
        return OK
    for index in range(tuple_size(answer.loads)):
        load = tuple_item(answer.loads, index)
        code = id_at(item, tuple_item(load, 1), &id) or document_find(answer, id, &loaded)
        if code == E_NOT_FOUND:
            continue
        code = code or answer_grow(answer, loaded.body_size) or whole.failure
        if code != OK:
            return code
        whole.data[whole.size - 1] = c','
        append_text(whole, text_at(load, 0))
        code = item_write(&answer.documents.tables, &loaded, FORM_FULL, whole, NULL, NULL)
        if code != OK:
            return code
        output_byte(whole, c'}')
    return whole.failure


cdef int id_at(const Item* item, const void* path, Text* id) noexcept nogil:
    """Find the string at a path of names. E_NOT_FOUND: there is none. E_INVALID: Python has to look further."""
    cdef BlittableValue value, holder
    cdef Text name
    cdef size_t place
    if blittable_root(item.body, item.body_size, &value) != OK:
        return E_INVALID
    for place in range(tuple_size(path)):
        name = text_at(path, place)
        holder = value
        if blittable_get(&holder, <const char*>name.data, name.size, &value) != OK:
            return E_NOT_FOUND if tuple_size(path) == 1 else E_INVALID
    if value.type == BLITTABLE_STRING:
        return blittable_string(&value, &id.data, &id.size)
    return E_INVALID if value.type == BLITTABLE_ARRAY else E_NOT_FOUND


cdef int stored_compare(Answering* answer, const Item* item, Text stored) noexcept nogil:
    """Return OK if the fields that an index stores are properties of the document with the same JSON, else E_INVALID.

    A script reads the stored fields in the place of those properties, which then makes no difference.
    """
    cdef const uint8_t* member = stored.data + 1
    cdef const uint8_t* end = stored.data + stored.size - 1
    cdef const uint8_t* name_end
    cdef const uint8_t* value_end
    cdef BlittableValue root, value
    cdef Output* json = &answer.whole
    if blittable_root(item.body, item.body_size, &root) != OK:
        return E_INVALID
    while member < end:
        name_end = closing_quote(member, end)
        value_end = member_end(member, end)
        if member[1] == c'@' or memchr(member, c'\\', name_end - member) != NULL:
            return E_INVALID
        if blittable_get(&root, <const char*>member + 1, name_end - member - 1, &value) != OK:
            return E_INVALID
        output_clear(json)
        if json_write(json, &value) != OK or value_end - name_end - 2 != <Py_ssize_t>json.size:
            return E_INVALID
        if memcmp(json.data, name_end + 2, json.size) != 0:
            return E_INVALID
        member = value_end + 1
    return OK


cdef int part_write(Answering* answer, const Item* item) noexcept nogil:
    """Into `whole`: the properties of a document in which the fields lie, and its metadata."""
    cdef Output* whole = &answer.whole
    cdef size_t end
    cdef int code
    if not properties_write(answer.fields, item.body, item.body_size, whole):
        output_clear(whole)
        return item_write(&answer.documents.tables, item, FORM_FULL, whole, NULL, NULL)
    end = whole.size
    code = item_write(&answer.documents.tables, item, FORM_METADATA, whole, NULL, NULL)
    if code == OK and end:
        whole.data[0], whole.data[end] = c'{', c','
    return code


cdef int repeated_drop(Answering* answer, size_t start, size_t index) noexcept nogil:
    """For `distinct`, remove the result just written if it is a repetition or lies before the page."""
    cdef Output* output = answer.output
    cdef size_t first = start + (start > answer.start)
    cdef bint is_new = False
    cdef int code = seen_add(&answer.seen, Text(output.data + first, output.size - first), &is_new)
    if is_new and index >= answer.skip and answer.take:
        answer.written += 1
    else:
        output.size = start
        answer.skipped += not is_new and index >= answer.skip
    return code


cdef inline bint is_full(const Answering* answer) noexcept nogil:
    return answer.written and answer.written == answer.take


cdef void row_write(Answering* answer, Text id, size_t index) noexcept nogil:
    """Note `[id, score, distance]` of a result."""
    cdef const Finding* finding = &answer.finding
    cdef Output* output = &answer.explained
    if output.size:
        output_byte(output, c',')
    output_byte(output, c'[')
    json_write_string(output, id.data, id.size)
    number_write(output, finding.scores, index)
    number_write(output, finding.distances, index)
    output_byte(output, c']')


cdef void number_write(Output* output, const double* numbers, size_t index) noexcept nogil:
    output_byte(output, c',')
    if numbers != NULL and isfinite(numbers[index]):
        json_write_double(output, numbers[index])
    else:
        append(output, b"null")


cdef void numbers_write(Answering* answer, size_t index) noexcept nogil:
    """Add score and distance to the metadata, which is the last property of the result just written."""
    cdef const Finding* finding = &answer.finding
    cdef Output* output = answer.output
    cdef bint is_whole = answer.fields == NULL and answer.form != AS_PROJECTED
    if output.failure != OK:
        return
    output.size -= 2
    if finding.scores != NULL:
        append(output, b',"@index-score":')
        json_write_double(output, finding.scores[index])
    elif answer.score.size:
        append(output, b',"@index-score":')
        append_text(output, answer.score)
    if finding.distances != NULL and is_whole and isfinite(finding.distances[index]):
        append(output, b',"@spatial":{"Distance":')
        json_write_double(output, finding.distances[index])
        output_byte(output, c'}')
    append(output, b"}}")


cdef int document_includes_note(Answering* answer, const Item* item) noexcept nogil:
    if answer.fields == NULL:
        include_add(&answer.included, item.id, item.header.id_size, True)
    return includes_note(answer, Text(item.body, item.body_size))


cdef int group_includes_note(Answering* answer, Text json) noexcept nogil:
    cdef Builder* builder = builder_provide(&answer.builder)
    if builder == NULL or json.size == 0 or json_parse(builder, json.data, json.size, 0, NULL, NULL) != OK:
        return E_BUSY
    return includes_note(answer, Text(builder.data, builder.size))


cdef int includes_note(Answering* answer, Text body) noexcept nogil:
    """Note the ids at the paths of `include` in a binary document."""
    cdef IncludePath path
    cdef Text text
    cdef size_t index
    for index in range(tuple_size(answer.includes)):
        text = text_at(answer.includes, index)
        if include_parse(text.data, text.size, &path) != OK:
            return E_BUSY
        include_collect(&answer.included, body.data, body.size, &path)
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
            code = kept_text_write(answer, Text(item.id, item.header.id_size))
        if code != OK and code != E_NOT_FOUND:
            return code
    output_byte(output, c'}')
    return OK
