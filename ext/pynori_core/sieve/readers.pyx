"""A *reader* tests the documents in a range of etags, and lists those that may be needed: the *candidates*."""

from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memset
from posix.time cimport CLOCK_THREAD_CPUTIME_ID, clock_gettime, timespec

from pynori_core.base cimport (
    E_NOT_FOUND, OK, ErrorDetail, Output, Thread, load32, load64_be, output_append, output_clear, output_init,
    output_release, output_reserve, store32,
)
from pynori_core.documents cimport ITEM_ARCHIVED, Item, Snapshot, Text, Walk, walk_collection_since, walk_next
from pynori_core.encoding cimport FieldSink, FieldValue, blittable_root
from pynori_core.index cimport TERM_ROOM, EvaluateFunction, FeedDocument, FieldPaths, tie_prefix

cdef enum:
    # A range is cut short after this many bytes of documents, so that a scan soon notices that it has been cancelled.
    RANGE_SIZE_BYTES_MAX = 33554432
    DOCUMENT_OVERHEAD_BYTES = 256
    BY_ETAG = -1
    KEPT = 0                           # the rank of a candidate that is needed wherever the page ends

cdef struct Candidate:
    uint64_t etag
    uint64_t rank                      # A certain match comes after all those of a lower rank.

cdef struct FieldTerms:
    EvaluateFunction evaluate          # of a FieldPaths that no other reader has
    void* path
    uint8_t seen_kinds                 # a bit for each kind of term that the reader has met
    bint is_read                       # for the current document
    size_t start, end                  # offsets in the reader's `terms`

cdef struct Reader:
    const Node* nodes
    const Field* fields
    FieldTerms* field_terms            # for each of them
    uint32_t field_count
    int order_field                    # or BY_ETAG
    bint is_descending
    Output scratch
    # The current document.
    FeedDocument document
    Output terms                       # each after its size, a u32
    bint is_kept                       # It has a new kind of term, or an error, which the index then reports.
    ErrorDetail error
    # The current range.
    Snapshot view
    Text collection
    Thread thread
    bint has_thread
    uint64_t after_etag
    uint64_t last_etag
    # What it has made of the range.
    int code
    uint64_t next_etag                 # of the first document that it has not read; UINT64_MAX if there is none
    uint64_t read_bytes
    double cpu_ms                      # of its own thread
    Output candidates


cdef list reader_init(Reader* reader, Condition condition, list paths):
    """Return the objects into which the reader points."""
    cdef list programs = [FieldPaths([numbered_path]) for numbered_path in enumerate(paths)]
    cdef FieldPaths program
    reader.nodes = condition.nodes
    reader.fields = condition.fields
    reader.field_count = condition.field_count
    reader.document.snapshot = &reader.view
    output_init(&reader.scratch, 0)
    output_init(&reader.terms, 0)
    output_init(&reader.candidates, 0)
    # The room at the end keeps two threads from writing to one cache line.
    reader.field_terms = <FieldTerms*>calloc(reader.field_count + 2, sizeof(FieldTerms))
    if reader.field_terms == NULL:
        raise MemoryError()
    for number, program in enumerate(programs):
        reader.field_terms[number].evaluate = program.evaluate
        reader.field_terms[number].path = program.state
    return programs


cdef void reader_forget_kinds(Reader* reader) noexcept nogil:
    cdef uint32_t number
    for number in range(reader.field_count):
        reader.field_terms[number].seen_kinds = 0


cdef void reader_release(Reader* reader) noexcept nogil:
    free(reader.field_terms)
    output_release(&reader.terms)
    output_release(&reader.scratch)
    output_release(&reader.candidates)


cdef void* reader_main(void* argument) noexcept nogil:
    cdef Reader* reader = <Reader*>argument
    cdef timespec used
    range_read(reader)
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used)
    reader.cpu_ms = used.tv_sec * 1e3 + used.tv_nsec / 1e6
    return NULL


cdef void range_read(Reader* reader) noexcept nogil:
    cdef Walk walk
    cdef uint64_t read_bytes = 0
    cdef int code = walk_collection_since(&walk, &reader.view, reader.collection.data, reader.collection.size,
                                          reader.after_etag, UINT64_MAX)
    output_clear(&reader.candidates)
    while code == OK:
        code = walk_next(&walk)
        if code != OK or walk.item.etag > reader.last_etag or read_bytes >= RANGE_SIZE_BYTES_MAX:
            break
        read_bytes += DOCUMENT_OVERHEAD_BYTES + walk.item.body_size
        if not walk.item.header.flags & ITEM_ARCHIVED:
            document_read(reader, &walk.item)
    reader.read_bytes = read_bytes
    reader.next_etag = walk.item.etag if code == OK else UINT64_MAX
    reader.code = OK if code == E_NOT_FOUND else code


cdef void document_read(Reader* reader, const Item* item) noexcept nogil:
    cdef Candidate candidate = Candidate(item.etag, KEPT)
    cdef uint8_t verdict = MAYBE
    cdef uint32_t number
    output_clear(&reader.terms)
    reader.document.item = item
    reader.is_kept = blittable_root(item.body, item.body_size, &reader.document.root) != OK
    if not reader.is_kept:
        for number in range(reader.field_count):
            reader.field_terms[number].is_read = False
            if reader.fields[number].needs_kinds:
                terms_of(reader, number)
        verdict = node_verdict(reader, 0)
    if verdict == YES:
        candidate.rank = item.etag if reader.order_field == BY_ETAG else document_rank(reader)
    if reader.is_kept:
        candidate.rank = KEPT
    if reader.is_kept or verdict != NO:
        output_append(&reader.candidates, &candidate, sizeof(Candidate))


cdef uint8_t node_verdict(Reader* reader, uint32_t position) noexcept nogil:
    cdef const Node* node = &reader.nodes[position]
    cdef uint8_t decisive = NO if node.kind == OP_AND else YES
    cdef uint8_t verdict = YES - decisive
    cdef uint8_t operand_verdict
    cdef uint32_t operand = position + 1
    if node.kind == OP_IN or node.kind == OP_TEST:
        return leaf_verdict(reader, node)
    if node.kind == OP_MAYBE:
        return MAYBE
    while operand < node.end and verdict != decisive:
        operand_verdict = node_verdict(reader, operand)
        verdict = min(verdict, operand_verdict) if node.kind == OP_AND else max(verdict, operand_verdict)
        operand = reader.nodes[operand].end
    return YES - verdict if node.kind == OP_NOT else verdict


cdef inline uint8_t leaf_verdict(Reader* reader, const Node* leaf) noexcept nogil:
    cdef const FieldTerms* terms = terms_of(reader, leaf.test.field)
    cdef size_t offset = terms.start
    cdef uint8_t verdict = NO
    cdef Text term
    while offset < terms.end and verdict != YES:
        term = next_term(reader, &offset)
        verdict = max(verdict, term_verdict(leaf, term.data, term.size))
    return verdict


cdef uint64_t document_rank(Reader* reader) noexcept nogil:
    """Return the first 8 bytes of the term by which the document is sorted, inverted for a descending order."""
    cdef const FieldTerms* terms = terms_of(reader, reader.order_field)
    cdef uint64_t inversion = UINT64_MAX if reader.is_descending else 0
    cdef uint64_t rank = UINT64_MAX
    cdef size_t offset = terms.start
    cdef uint8_t prefix[8]
    cdef Text term
    if offset == terms.end:
        return tie_prefix(0) ^ inversion
    while offset < terms.end:
        term = next_term(reader, &offset)
        memset(prefix, 0, sizeof(prefix))
        memcpy(prefix, term.data, min(term.size, sizeof(prefix)))
        rank = min(rank, load64_be(prefix) ^ inversion)
    return rank


cdef inline Text next_term(const Reader* reader, size_t* offset) noexcept nogil:
    cdef const uint8_t* head = reader.terms.data + offset[0]
    offset[0] += sizeof(uint32_t) + load32(head)
    return Text(head + sizeof(uint32_t), load32(head))


cdef inline const FieldTerms* terms_of(Reader* reader, uint32_t number) noexcept nogil:
    """Return the terms of a field in the current document. They are made when they are first needed."""
    cdef FieldTerms* terms = &reader.field_terms[number]
    cdef FieldSink sink = FieldSink(reader, term_add, entry_end)
    if not terms.is_read:
        terms.is_read = True
        terms.start = reader.terms.size
        if terms.evaluate(terms.path, &reader.document, &sink, &reader.error) != OK:
            reader.is_kept = True
        terms.end = reader.terms.size
    return terms


cdef int term_add(void* context, uint32_t number, const FieldValue* value) noexcept nogil:
    """Append the term that an index would make of a value."""
    cdef Reader* reader = <Reader*>context
    cdef FieldTerms* terms = &reader.field_terms[number]
    if not output_reserve(&reader.terms, sizeof(uint32_t) + TERM_ROOM):
        return reader.terms.failure
    cdef uint8_t* head = reader.terms.data + reader.terms.size
    cdef uint8_t* term = head + sizeof(uint32_t)
    cdef size_t size = field_term(&reader.fields[number], value, term, &reader.scratch)
    if size == 0:
        return reader.scratch.failure
    store32(head, <uint32_t>size)
    reader.terms.size += sizeof(uint32_t) + size
    if reader.fields[number].needs_kinds and not terms.seen_kinds & (1 << term[0]):
        terms.seen_kinds |= 1 << term[0]
        reader.is_kept = True
    return OK


cdef int entry_end(void* context) noexcept nogil:
    return OK
