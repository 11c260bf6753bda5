"""Collects documents and their index entries in memory, until flush.pyx merges them into the trees.

A document has any number of *entries*, and an entry has *terms*, the encoded values of its fields. The caller starts a
document with `batch_document`, adds terms with `batch_term` or `batch_token`, ends each entry with `batch_entry`, and
finishes with `batch_document_end`. A document without entries is a deletion. Nothing here needs the GIL.

`batch.each` lists the terms of the current entry. Their bytes are in a buffer that may move, so `data` is an offset
until `each_sort` turns it into a pointer. `batch_entry` then serializes the entry into a *record* (entry.pxd). A term
of a text field also gets a *payload*: its frequency and positions.
"""

from libc.stdint cimport UINT16_MAX, uint16_t
from libc.stdlib cimport free, qsort, realloc
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_NO_MEMORY, E_TOO_LARGE, OK, arena_init, arena_release, arena_reset, arena_take, compare_bytes, hash64,
    output_append, output_clear, output_init, output_release, output_reserve, store64,
)
from pynori_core.documents cimport identifier_key

cdef enum:
    DOCUMENTS_FIRST = 256
    EACH_FIRST = 64
    FEW_TERMS = 24                 # sorted by insertion
    HEADS_SIZE_MAX = 32            # of one field in a record: number, hash, tokens, size


cdef void batch_init(IndexBatch* batch) noexcept nogil:
    memset(batch, 0, sizeof(IndexBatch))
    arena_init(&batch.arena, BATCH_BYTES_MAX)
    output_init(&batch.terms, BATCH_BYTES_MAX)
    output_init(&batch.scratch, BATCH_BYTES_MAX)


cdef void batch_release(IndexBatch* batch) noexcept nogil:
    arena_release(&batch.arena)
    output_release(&batch.terms)
    output_release(&batch.scratch)
    free(batch.documents)
    free(batch.each)
    batch.documents = NULL
    batch.each = NULL
    batch.count = batch.capacity = batch.each_count = batch.each_capacity = 0


cdef void batch_clear(IndexBatch* batch) noexcept nogil:
    arena_reset(&batch.arena)
    batch.count = 0
    batch.each_count = 0
    output_clear(&batch.terms)


cdef size_t batch_bytes(const IndexBatch* batch) noexcept nogil:
    return batch.arena.taken_bytes + batch.count * sizeof(BatchDocument)


# ---- documents and entries

cdef int batch_document(IndexBatch* batch, const uint8_t* id, size_t size) noexcept nogil:
    cdef BatchDocument* document
    cdef size_t wanted
    cdef void* memory
    cdef uint8_t* copy
    if batch.count == batch.capacity:
        wanted = batch.capacity * 2 if batch.capacity else <size_t>DOCUMENTS_FIRST
        if batch.count >= BATCH_DOCUMENTS_MAX:
            return E_TOO_LARGE
        memory = realloc(batch.documents, wanted * sizeof(BatchDocument))
        if memory == NULL:
            return E_NO_MEMORY
        batch.documents = <BatchDocument*>memory
        batch.capacity = wanted
    copy = <uint8_t*>arena_take(&batch.arena, size * 2 + size // 2 + 16, 1)
    if copy == NULL:
        return E_NO_MEMORY
    memcpy(copy, id, size)
    document = &batch.documents[batch.count]
    document.key = copy + size
    document.key_size = <uint32_t>identifier_key(id, size, copy + size)
    document.entry_count = 0
    document.entries = NULL
    document.old = NULL
    document.old_count = 0
    document.superseded = False
    batch.count += 1
    batch.id = copy
    batch.id_size = size
    batch.tail = &document.entries
    batch.each_count = 0
    output_clear(&batch.terms)
    return OK


cdef inline int each_push(IndexBatch* batch, uint32_t field, const uint8_t* term, size_t size, uint32_t position,
                          bint token) noexcept nogil:
    cdef EntryTerm* each
    cdef size_t wanted
    cdef void* memory
    if batch.each_count == batch.each_capacity:
        if batch.each_count >= ENTRY_TERMS_MAX:
            return E_TOO_LARGE
        wanted = batch.each_capacity * 2 if batch.each_capacity else <size_t>EACH_FIRST
        memory = realloc(batch.each, wanted * sizeof(EntryTerm))
        if memory == NULL:
            return E_NO_MEMORY
        batch.each = <EntryTerm*>memory
        batch.each_capacity = wanted
    each = &batch.each[batch.each_count]
    each.data = <const uint8_t*>batch.terms.size
    each.size = <uint32_t>size
    each.field = field
    each.position = position
    each.token = token
    batch.each_count += 1
    output_append(&batch.terms, term, size)
    return batch.terms.failure


cdef int batch_term(IndexBatch* batch, uint32_t field, const uint8_t* term, size_t size) noexcept nogil:
    return each_push(batch, field, term, size, 0, False)


cdef int batch_token(IndexBatch* batch, uint32_t field, const uint8_t* term, size_t size,
                     uint32_t position) noexcept nogil:
    return each_push(batch, field, term, size, position, True)


cdef inline int each_order(const EntryTerm* left, const EntryTerm* right) noexcept nogil:
    cdef int order
    if left.field != right.field:
        return -1 if left.field < right.field else 1
    order = compare_bytes(left.data, left.size, right.data, right.size)
    if order:
        return order
    return <int>(left.position > right.position) - <int>(left.position < right.position)


cdef int each_compare(const void* left, const void* right) noexcept nogil:
    return each_order(<const EntryTerm*>left, <const EntryTerm*>right)


cdef void each_sort(IndexBatch* batch) noexcept nogil:
    cdef EntryTerm moved
    cdef size_t index, place, shifted
    for index in range(batch.each_count):
        batch.each[index].data = batch.terms.data + <size_t>batch.each[index].data
    if batch.each_count > FEW_TERMS:
        qsort(batch.each, batch.each_count, sizeof(EntryTerm), each_compare)
        return
    for index in range(1, batch.each_count):
        place = index
        while place > 0 and each_order(&batch.each[place - 1], &batch.each[index]) > 0:
            place -= 1
        if place != index:
            moved = batch.each[index]
            for shifted in range(index, place, -1):
                batch.each[shifted] = batch.each[shifted - 1]
            batch.each[place] = moved


cdef int batch_entry(IndexBatch* batch, const uint8_t* stored, size_t stored_size) noexcept nogil:
    cdef BatchDocument* document = &batch.documents[batch.count - 1]
    cdef BatchEntry* entry
    cdef Payload* payloads = NULL
    cdef uint8_t* record
    cdef uint8_t* here
    cdef size_t room, fields
    cdef size_t index
    cdef bint text = False
    each_sort(batch)
    for index in range(batch.each_count):
        text = text or batch.each[index].token
    # Each term has at most 2 bytes of size before it, each field a head; positions lie elsewhere.
    room = batch.id_size + 32 + batch.terms.size + batch.each_count * (2 + HEADS_SIZE_MAX) + stored_size
    entry = <BatchEntry*>arena_take(&batch.arena, sizeof(BatchEntry), 8)
    if text:
        payloads = <Payload*>arena_take(&batch.arena, batch.each_count * sizeof(Payload), 8)
        if payloads == NULL:
            return E_TOO_LARGE
    output_clear(&batch.scratch)
    if entry == NULL or not output_reserve(&batch.scratch, room):
        return E_TOO_LARGE
    fields = fields_write(batch, payloads, batch.scratch.data)
    if fields == <size_t>-1:
        return E_TOO_LARGE
    record = <uint8_t*>arena_take(&batch.arena, batch.id_size + fields + stored_size + 21, 1)
    if record == NULL:
        return E_TOO_LARGE
    here = record + varint_write(record, batch.id_size)
    memcpy(here, batch.id, batch.id_size)
    here += batch.id_size
    here += varint_write(here, fields)
    memcpy(here, batch.scratch.data, fields)
    here += fields
    here[0] = stored != NULL
    here += 1
    if stored != NULL:
        memcpy(here, stored, stored_size)
        here += stored_size
    entry.next = NULL
    entry.record = record
    entry.size = here - record
    entry.payloads = payloads
    entry.id = 0
    batch.tail[0] = entry
    batch.tail = &entry.next
    document.entry_count += 1
    batch.each_count = 0
    output_clear(&batch.terms)
    return OK


cdef size_t fields_write(IndexBatch* batch, Payload* payloads, uint8_t* out) noexcept nogil:
    """Write the fields of a record from the sorted terms. Return their size, or -1 if memory runs out."""
    cdef uint8_t* here = out
    cdef size_t start = 0
    cdef size_t end, index, terms
    cdef uint64_t hash
    cdef bint text
    cdef EntryTerm* each = batch.each
    while start < batch.each_count:
        end = start
        terms = 0
        text = False
        while end < batch.each_count and each[end].field == each[start].field:
            text = text or each[end].token
            if end == start or not same_term(&each[end], &each[end - 1]):
                terms += each[end].size + (1 if each[end].size < 128 else 2)
            end += 1
        here += varint_write(here, <uint64_t>each[start].field * 2 + text)
        if text:
            if not text_payloads(batch, start, end, &payloads, &hash):
                return <size_t>-1
            store64(here, hash)
            here += 8
            here += varint_write(here, end - start)
        here += varint_write(here, terms)
        for index in range(start, end):
            if index == start or not same_term(&each[index], &each[index - 1]):
                here += varint_write(here, each[index].size)
                memcpy(here, each[index].data, each[index].size)
                here += each[index].size
        start = end
    return here - out


cdef inline bint same_term(const EntryTerm* left, const EntryTerm* right) noexcept nogil:
    return left.size == right.size and memcmp(left.data, right.data, left.size) == 0


cdef bint text_payloads(IndexBatch* batch, size_t start, size_t end, Payload** payloads, uint64_t* hash) noexcept nogil:
    """Fill a payload for each distinct term of a text field, and set `hash` from all its tokens and positions."""
    cdef EntryTerm* each = batch.each
    cdef size_t first = start
    cdef size_t last, index
    cdef uint32_t position
    cdef uint8_t* bytes
    cdef size_t size, kept
    hash[0] = 0
    while first < end:
        last = first + 1
        while last < end and same_term(&each[last], &each[first]):
            last += 1
        kept = last - first if last - first < POSITIONS_MAX else POSITIONS_MAX
        bytes = <uint8_t*>arena_take(&batch.arena, kept * 5, 1)
        if bytes == NULL:
            return False
        size = 0
        position = 0
        for index in range(first, first + kept):
            size += varint_write(bytes + size, each[index].position - position)
            position = each[index].position
        payloads[0].positions = bytes
        payloads[0].size = <uint16_t>size
        payloads[0].length_min = <uint16_t>min(end - start, <size_t>UINT16_MAX)
        payloads[0].frequency = <uint32_t>(last - first)
        payloads[0] += 1
        hash[0] = hash64(each[first].data, each[first].size, hash[0])
        hash[0] = hash64(bytes, size, hash[0] + last - first)
        first = last
    return True


cdef void batch_document_end(IndexBatch* batch) noexcept nogil:
    batch.tail = NULL
    batch.each_count = 0


cdef void batch_document_drop(IndexBatch* batch) noexcept nogil:
    batch.documents[batch.count - 1].entries = NULL
    batch.documents[batch.count - 1].entry_count = 0
    batch_document_end(batch)
