"""Writes plain facets: every term of a field with the number of its matches, in the order of the terms' texts.

A plain facet may count the matches in some ranges instead. Both kinds may also have sums, averages, minima and maxima
of other fields, over the matches of each term or range.

They equal those of pynori/queries/results/facets.py. Nothing here needs the GIL. The codes are those of results.pyx.
"""

from libc.math cimport NAN, fabs
from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc, qsort
from libc.string cimport memcpy

from pynori_core.base cimport (
    E_BUSY, E_INVALID, E_NOT_FOUND, OK, Output, compare_bytes, load32, load64, output_append, output_byte,
    output_clear, output_decimal, output_init, output_release,
)
from pynori_core.documents cimport Text
from pynori_core.encoding cimport json_write_double, json_write_string
from pynori_core.index cimport (
    FIELD_SEVERAL, FIELD_TEXT, TERM_FALSE, TERM_NULL, TERM_NUMBER, TERM_ROOM, TERM_STRING, TERM_TRUE, Aggregate, Block,
    IdList, IndexTrees, Interval, TermTest, block_at, interval_equal, interval_field, numbers_aggregate, term_double,
    term_text, test_begin, trees_in_time, trees_step, values_aggregate, values_counts, walk_inside, walk_seek,
)
from pynori_core.trees cimport Cursor, cursor_next

cdef enum:
    FACET_TERMS_MAX = 8192             # more make a large response
    FACET_TEXT_SIZE_MAX = 400          # a longer term may have been cut
    COUNT_HEAD_SIZE = 12               # before a term, as values_counts writes it: its size and its count
    WALKED_RATIO = 100                 # COUNTS_RATIO of index/values.pyx
    WHOLE_DIGITS_MAX = 17              # that json_write_double writes without an exponent

cdef struct Counted:
    size_t offset                      # of its text
    Text text
    Text term
    uint64_t count

cdef enum AggregateKind:               # in the order of AGGREGATE_KINDS of pynori/queries/pipeline/facets.py
    AGGREGATE_SUM
    AGGREGATE_AVERAGE
    AGGREGATE_MIN
    AGGREGATE_MAX

cdef struct Aggregation:               # of one field, under one name
    Text name                          # a JSON string
    uint32_t field
    Text kinds                         # one byte for each AggregateKind
    uint64_t* slots                    # of the field's array of numbers, or NULL
    uint64_t slot_count

cdef struct FacetRange:
    Text name
    Node* condition

cdef struct PlainFacet:
    uint32_t field                     # unused if it has ranges
    FacetRange* ranges
    size_t range_count
    Aggregation* aggregations
    size_t aggregation_count


cdef int facets_write(Answering* answer, const void* names, const PlainFacet* facets) noexcept nogil:
    """Find the matches and write all facets. `names` is a tuple of JSON strings, one for each facet."""
    cdef Finding* finding = &answer.finding
    cdef EntrySet found
    cdef EntrySet candidates           # the same matches, as bits if they are many
    cdef const EntrySet* within = NULL if finding.root == NULL else &candidates
    cdef const PlainFacet* facet
    cdef size_t index
    cdef int code
    if answer.skip or answer.take < tuple_size(names):
        return E_BUSY
    set_init(&found, finding.trees)
    set_init(&candidates, finding.trees)
    code = OK if finding.root == NULL else matches_find(finding, NULL, &found)
    answer.match_count = finding.trees.state.entries if finding.root == NULL else found.count
    for index in range(tuple_size(names)):
        facet = &facets[index]
        if code == OK and (facet.aggregation_count or facet.range_count) and candidates.count == 0:
            code = set_fill(finding.trees, &candidates, found.list.ids, found.list.count)
        append(answer.output, b',{"Name":' if index else b'{"Name":')
        append_text(answer.output, text_at(names, index))
        append(answer.output, b',"Values":[')
        if facet.range_count:
            code = code or ranges_write(answer, facet, within)
        else:
            output_clear(&answer.whole)
            code = code or terms_count(finding, facet.field, &found.list, &answer.whole)
            code = code or counts_write(answer, facet, within)
        append(answer.output, b'],"RemainingTerms":[],"RemainingTermsCount":0,"RemainingHits":0}')
    set_clear(&candidates)
    set_clear(&found)
    finding.total = tuple_size(names)
    return code


cdef int ranges_write(Answering* answer, const PlainFacet* facet, const EntrySet* matches) noexcept nogil:
    """Write the values of a facet of ranges. matches NULL: all entries."""
    cdef IndexTrees* trees = answer.finding.trees
    cdef Node* condition
    cdef EntrySet bucket
    cdef size_t index
    cdef int code = OK
    set_init(&bucket, trees)
    for index in range(facet.range_count):
        if index:
            output_byte(answer.output, c',')
        condition = facet.ranges[index].condition
        code = code or trees_in_time(trees) or node_arrange(trees, condition, False)
        code = code or node_match(trees, condition, matches, &bucket)
        code = code or bucket_write(answer, facet, facet.ranges[index].name, bucket.count, &bucket)
        set_clear(&bucket)
    return code


cdef int terms_count(const Finding* finding, uint32_t field, const IdList* matches, Output* counts) noexcept nogil:
    cdef IndexTrees* trees = finding.trees
    if finding.root == NULL:
        return all_count(trees, field, counts)
    if (trees.fields.records[field].flags & (FIELD_TEXT | FIELD_SEVERAL)
            and 0 < matches.count * WALKED_RATIO < trees.fields.records[field].entries):
        return E_INVALID               # Python reads the records of so few, where this would walk all terms
    return values_counts(trees, field, matches.ids, matches.count, counts)


cdef int all_count(IndexTrees* trees, uint32_t field, Output* counts) noexcept nogil:
    """Count the entries of each term over the whole index, from the counts that the blocks of ids store."""
    cdef Interval interval
    cdef Cursor cursor
    cdef Block block
    cdef Text term = Text(NULL, 0)
    cdef uint64_t count = 0
    cdef size_t terms = 0
    cdef int code
    interval_field(&interval)
    code = walk_seek(trees, &cursor, field, &interval)
    while code == OK and walk_inside(&cursor, field, &interval):
        if count and compare_bytes(term.data, term.size, cursor.key + 2, cursor.key_size - 10) != 0:
            count_append(counts, term, count)
            count, terms = 0, terms + 1
        term = Text(cursor.key + 2, cursor.key_size - 10)
        code = E_BUSY if terms > FACET_TERMS_MAX else trees_step(trees) or block_at(trees, &cursor, &block)
        if code == OK:
            count += block.count
            code = cursor_next(&cursor)
    if count:
        count_append(counts, term, count)
    return counts.failure if code == OK or code == E_NOT_FOUND else code


cdef void count_append(Output* counts, Text term, uint64_t count) noexcept nogil:
    cdef uint32_t size = <uint32_t>term.size
    output_append(counts, &size, 4)
    output_append(counts, &count, 8)
    append_text(counts, term)


cdef int counts_write(Answering* answer, const PlainFacet* facet, const EntrySet* matches) noexcept nogil:
    """The values of a facet, from the counts in `whole`. matches NULL: all entries."""
    cdef const Output* counts = &answer.whole
    cdef Counted* counted = <Counted*>malloc((counts.size // COUNT_HEAD_SIZE + 1) * sizeof(Counted))
    cdef size_t index, size, count = 0, place = 0
    cdef Output texts
    cdef int code = E_BUSY if counted == NULL else OK
    output_init(&texts, 0)
    while place < counts.size and code == OK:
        size = load32(counts.data + place)
        counted[count].offset, counted[count].count = texts.size, load64(counts.data + place + 4)
        counted[count].term = Text(counts.data + place + COUNT_HEAD_SIZE, size)
        code = E_BUSY if count == FACET_TERMS_MAX else range_name(counts.data + place + COUNT_HEAD_SIZE, size, &texts)
        counted[count].text.size = texts.size - counted[count].offset
        count, place = count + 1, place + COUNT_HEAD_SIZE + size
    if code == OK:
        for index in range(count):
            counted[index].text.data = texts.data + counted[index].offset
        qsort(counted, count, sizeof(Counted), counted_compare)
        for index in range(count):
            if index:
                output_byte(answer.output, c',')
            code = code or term_write(answer, facet, &counted[index], matches)
    free(counted)
    output_release(&texts)
    return code or answer_grow(answer, 0)


cdef int term_write(Answering* answer, const PlainFacet* facet, const Counted* counted,
                    const EntrySet* matches) noexcept nogil:
    """Write the values of one term. Its entries are looked up only for aggregations."""
    cdef IndexTrees* trees = answer.finding.trees
    cdef EntrySet bucket
    cdef TermTest test
    cdef int code = OK
    set_init(&bucket, trees)
    if facet.aggregation_count:
        test_begin(&test, facet.field)
        interval_equal(&test.interval, counted.term.data, counted.term.size)
        code = trees_in_time(trees) or terms_match(trees, &test, matches, &bucket)
    code = code or bucket_write(answer, facet, counted.text, counted.count, &bucket)
    set_clear(&bucket)
    return code


cdef int bucket_write(Answering* answer, const PlainFacet* facet, Text range_text, uint64_t count,
                      EntrySet* bucket) noexcept nogil:
    """Write the values of one term or range: one for each aggregation, or one without a name."""
    cdef IndexTrees* trees = answer.finding.trees
    cdef size_t index
    cdef int code
    if facet.aggregation_count == 0:
        value_begin(answer.output, Text(<const uint8_t*>b"null", 4), range_text, count)
        output_byte(answer.output, c'}')
        return OK
    code = set_to_list(trees, bucket)
    for index in range(facet.aggregation_count):
        if index:
            output_byte(answer.output, c',')
        value_begin(answer.output, facet.aggregations[index].name, range_text, count)
        code = code or aggregation_write(trees, &facet.aggregations[index], &bucket.list, answer.output)
        output_byte(answer.output, c'}')
    return code or answer_grow(answer, 0)


cdef void value_begin(Output* output, Text name, Text range_text, uint64_t count) noexcept nogil:
    append(output, b'{"Name":')
    append_text(output, name)
    append(output, b',"Range":')
    json_write_string(output, range_text.data, range_text.size)
    append(output, b',"Count":')
    output_decimal(output, count)


cdef int aggregation_write(IndexTrees* trees, const Aggregation* aggregation, const IdList* ids,
                           Output* output) noexcept nogil:
    """Write the numbers that are asked for. Without values the sum is 0, and the others are NaN, which becomes null."""
    cdef Aggregate total
    cdef size_t index
    cdef uint8_t kind
    cdef double number
    cdef int code
    if aggregation.slots == NULL:
        code = values_aggregate(trees, aggregation.field, ids.ids, ids.count, &total)
    else:
        code = numbers_aggregate(trees, aggregation.field, aggregation.slots, aggregation.slot_count, ids.ids,
                                 ids.count, &total)
    if code != OK:
        return code
    for index in range(aggregation.kinds.size):
        kind = aggregation.kinds.data[index]
        if kind == AGGREGATE_SUM:
            append(output, b',"Sum":')
            number = total.sum
        elif kind == AGGREGATE_AVERAGE:
            append(output, b',"Average":')
            number = total.sum / total.count if total.count else NAN
        elif kind == AGGREGATE_MIN:
            append(output, b',"Min":')
            number = total.low
        else:
            append(output, b',"Max":')
            number = total.high
        aggregate_write(output, number)
    return OK


cdef void aggregate_write(Output* output, double number) noexcept nogil:
    """Write a number as Python's encoder does, which uses an exponent from 1e16 on; the engine's own from 1e17 on."""
    cdef uint8_t digits[WHOLE_DIGITS_MAX]
    cdef size_t count = WHOLE_DIGITS_MAX
    json_write_double(output, number)
    if output.failure != OK or not 1e16 <= fabs(number) < 1e17:
        return
    output.size -= WHOLE_DIGITS_MAX + 2        # with ".0"
    memcpy(digits, output.data + output.size, WHOLE_DIGITS_MAX)
    while digits[count - 1] == c'0':
        count -= 1
    output_byte(output, digits[0])
    if count > 1:
        output_byte(output, c'.')
        output_append(output, &digits[1], count - 1)
    append(output, b"e16")


cdef int range_name(const uint8_t* term, size_t size, Output* texts) noexcept nogil:
    """Append the name that the response gives a term."""
    cdef uint8_t text[TERM_ROOM]
    cdef double number = term_double(term) if term[0] == TERM_NUMBER else 0
    if term[0] == TERM_STRING and size <= FACET_TEXT_SIZE_MAX:
        size = term_text(term, size, text)
        append_text(texts, Text(&text[0], size) if size else Text(<const uint8_t*>b"EMPTY_STRING", 12))
    elif term[0] == TERM_NULL:
        append(texts, b"NULL_VALUE")
    elif term[0] == TERM_FALSE or term[0] == TERM_TRUE:
        append(texts, b"true" if term[0] == TERM_TRUE else b"false")
    elif term[0] == TERM_NUMBER and fabs(number) < 1e15 and number == <int64_t>number:
        append(texts, b"-" if number < 0 else b"")
        output_decimal(texts, <uint64_t>fabs(number))
    else:
        return E_INVALID
    return texts.failure


cdef int counted_compare(const void* left, const void* right) noexcept nogil:
    cdef const Counted* one = <const Counted*>left
    cdef const Counted* other = <const Counted*>right
    return compare_bytes(one.text.data, one.text.size, other.text.data, other.text.size) or (
        1 if one.offset > other.offset else -1)
