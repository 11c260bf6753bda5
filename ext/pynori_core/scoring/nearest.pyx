"""Finds the vectors in a field of an index that are most similar to a query vector, the *question*.

Each index entry has a *record*, which holds its vectors in full and its *term*, a hash of the field's value. Results
are terms. Each vector also has a *sketch*, a rounded copy that gives an upper bound of its similarity (*likeness*,
see `vectors.pyx`). Sketches are clustered into *lists*. Each list has a *centre* and is stored in blocks.

The search reads the list with the nearest centre first, and begins no further list once it has compared
`sketches_max` sketches. If the bound of a sketch shows that its entry could be among the best so far, the entry's
record is compared in full. So the result is exact for the lists that were read, and the stale sketch of a vector
that was replaced or deleted costs only a lookup.

A search may be restricted to the entries in `within`. If those are few, their records are compared directly.
"""

from libc.math cimport NAN
from libc.stdio cimport snprintf
from libc.stdlib cimport calloc, free, realloc
from libc.string cimport memcmp

from pynori_core.base cimport E_NOT_FOUND, OK, load64
from pynori_core.index cimport (
    EntryView, FieldView, IdBits, IndexSnapshot, IndexTrees, IndexWriter, View, bits_add, bits_has, bits_init,
    bits_release, entry_find, entry_read, out_of_memory, trees_corrupt, trees_in_time, trees_step,
)
from pynori_core.trees cimport Cursor, Value, cursor_init, cursor_next, cursor_seek, cursor_value, tree_get

cdef extern from * nogil:
    void ask_memory "__builtin_prefetch"(const void* address) noexcept

cdef enum:
    KEY_ROOM = 48
    ID_DIGITS = 16
    RECORD_HEAD_SIZE = 12              # u64 term, u32 serial
    RECORD_COST = 48                   # sketches that are read in the time of one record
    TAKEN_PER_RESULT = 64              # places; about ln(entries) terms enter the heap for each that stays
    AHEAD_SIZE = 2048                  # bytes of a block that are asked of memory before they are read

cdef struct Search:
    IndexTrees* trees
    const Layout* layout
    uint32_t field
    const uint8_t* vector
    int16_t* question
    double question_loss               # the most that its rounding changes an estimate
    double likeness_min                # rises once the heap is full
    const uint64_t* within             # NULL: all entries
    size_t within_count
    IdBits within_bits                 # no words: the ids are too far apart
    uint64_t compared                  # sketches so far
    Best best                          # keys: likeness, negated; tags: terms
    Best first                         # the sketches of a block that were looked at first; tags: their places
    double* bounds                     # malloc'd; `likeness_max` of each sketch of a block, or NaN outside `within`
    size_t bounds_capacity
    uint64_t* taken                    # terms that have entered the heap, by their hash; 0: none
    size_t taken_count
    size_t taken_capacity
    char record_key[KEY_ROOM]          # the prefix of the field's records, and room for the id of an entry
    size_t record_prefix_size


def nearest(IndexSnapshot snapshot not None, uint32_t field, VectorSpace space not None, bytes centres not None,
            bytes vector not None, uint32_t count, double likeness_min, Matches within, uint64_t sketches_max):
    cdef bytearray items = bytearray(count * sizeof(Ranked))
    cdef Ranked* found = <Ranked*>PyByteArray_AS_STRING(items)
    cdef const uint64_t* ids = within.ids if within is not None else NULL
    cdef size_t id_count = 0 if within is None else within.count
    cdef size_t found_count = 0
    cdef size_t index
    cdef Question question
    cdef View view
    cdef int code
    snapshot.field_flags(field)
    if count == 0 or (within is not None and id_count == 0):
        return []
    question_init(&question, field, space, centres, vector, count, likeness_min, sketches_max)
    snapshot.enter(&view)
    with nogil:
        code = nearest_find(&view.trees, &question, ids, id_count, found, &found_count)
    snapshot.leave(&view, code)
    return [(found[index].tag, -found[index].key) for index in range(found_count)]


cdef int question_init(Question* question, uint32_t field, object space, bytes centres, bytes vector, uint32_t count,
                       double likeness_min, uint64_t sketches_max) except -1:
    if not isinstance(space, VectorSpace):
        raise TypeError("expected a VectorSpace")
    question.field = field
    question.layout = (<VectorSpace>space).layout
    question.centres = centres
    question.list_count = len(centres) // question.layout.sketch_size
    question.vector = vector_of(&question.layout, vector)
    question.count = count
    question.likeness_min = likeness_min
    question.sketches_max = sketches_max
    return 0


cdef int nearest_find(IndexTrees* trees, const Question* question, const uint64_t* within, size_t within_count,
                      Ranked* found, size_t* found_count) noexcept nogil:
    cdef const Layout* layout = &question.layout
    cdef Best lists = Best(NULL, 0, question.list_count, NULL, 0)
    cdef Search search
    cdef int code
    found_count[0] = 0
    if question.count == 0:
        return OK
    memset(&search, 0, sizeof(Search))
    search.trees = trees
    search.layout = layout
    search.field = question.field
    search.vector = question.vector
    search.likeness_min = question.likeness_min
    search.question_loss = sqrt(1 if layout.bits == 1 else layout.dimensions) / <double>QUESTION_CODE_MAX
    search.within = within
    search.within_count = within_count
    search.best = Best(found, 0, question.count, NULL, 0)
    search.record_prefix_size = snprintf(search.record_key, KEY_ROOM, b"mvectors/%u/record/", question.field)
    search.taken_capacity = question.count * TAKEN_PER_RESULT
    search.taken = <uint64_t*>calloc(search.taken_capacity, sizeof(uint64_t))
    search.question = <int16_t*>calloc(layout.codes_size, sizeof(int16_t))
    search.first = Best(<Ranked*>calloc(question.count, sizeof(Ranked)), 0, question.count, NULL, 0)
    lists.items = <Ranked*>calloc(question.list_count + 1, sizeof(Ranked))
    if search.taken == NULL or search.question == NULL or search.first.items == NULL or lists.items == NULL:
        code = out_of_memory(trees)
    elif within != NULL and within_count * RECORD_COST < trees.fields.records[question.field].entries:
        code = search_records(&search)
    else:
        question_write(layout, layout.bits, search.vector, search.question)
        code = search_lists(&search, question.centres, &lists, question.sketches_max)
    free(search.bounds)
    free(search.taken)
    free(search.question)
    free(search.first.items)
    free(lists.items)
    best_sort(&search.best)
    found_count[0] = search.best.count
    return code


def count_with_field(IndexWriter writer not None, uint32_t field):
    writer.live()
    writer.flush()
    return writer.trees.fields.records[field].entries if 0 < field < writer.trees.fields.count else 0


def has_field(IndexWriter writer not None, uint32_t field, uint64_t entry):
    writer.live()
    writer.flush()
    cdef int code = entry_check(&writer.trees, field, entry)
    if code != E_NOT_FOUND:
        writer.checked(code)
    return code == OK


cdef int entry_check(IndexTrees* trees, uint32_t field, uint64_t entry) noexcept nogil:
    """E_NOT_FOUND: the entry is gone, or no longer has the field."""
    cdef Cursor cursor
    cdef EntryView record
    cdef FieldView found
    cursor_init(&cursor, &trees.entries)
    cdef int code = entry_read(trees, &cursor, entry, &record)
    return entry_find(&record, field, &found) if code == OK else code


cdef int search_records(Search* search) noexcept nogil:
    cdef size_t index = 0
    cdef int code = OK
    while code == OK and index < search.within_count:
        code = search_record(search, search.within[index])
        index += 1
    return code


cdef int search_lists(Search* search, const uint8_t* centres, Best* lists, uint64_t sketches_max) noexcept nogil:
    cdef const Layout* layout = search.layout
    cdef Ranked item
    cdef size_t index
    cdef int code = OK
    for index in range(lists.capacity):
        item.key, item.tag = -estimate(layout, search.question, <Sketch*>(centres + index * layout.sketch_size)), index
        best_add(lists, item)
    best_sort(lists)
    if search.within != NULL:
        if bits_init(&search.within_bits, search.within[0], search.within[search.within_count - 1]) == OK:
            bits_add(&search.within_bits, search.within, search.within_count)
    for index in range(lists.count):
        code = search_list(search, <uint32_t>lists.items[index].tag)
        if code != OK or search.compared >= sketches_max:
            break
    bits_release(&search.within_bits)
    return code


cdef int search_list(Search* search, uint32_t number) noexcept nogil:
    cdef char key[KEY_ROOM]
    cdef size_t size = snprintf(key, KEY_ROOM, b"mvectors/%u/list/%u/", search.field, number)
    cdef Cursor cursor
    cdef Value block
    cursor_init(&cursor, &search.trees.meta)
    cdef int code = cursor_seek(&cursor, key, size)
    while code == OK and cursor.key_size > size and memcmp(cursor.key, key, size) == 0:
        code = cursor_value(&cursor, &block) or search_block(search, &block) or cursor_next(&cursor)
    return trees_in_time(search.trees) if code in (OK, E_NOT_FOUND) else code


cdef int search_block(Search* search, const Value* block) noexcept nogil:
    cdef size_t count = block.size // search.layout.sketch_size
    cdef Ranked item
    cdef size_t place
    cdef int code
    if block.size % search.layout.sketch_size:
        return trees_corrupt(search.trees, b"a list of vectors ends within a sketch", 0)
    code = search_bound(search, block, count)
    search.first.count = 0
    if code == OK and search.best.count < search.best.capacity:
        code = search_promising(search, block, count)
    if code != OK:
        return code
    for place in range(count):
        item.key = -search.bounds[place]
        item.tag = place
        if -item.key >= search.likeness_min and not was_first(search, item):
            code = search_record(search, sketch_at(search, block, place).entry)
            if code != OK:
                return code
    return OK


cdef int search_bound(Search* search, const Value* block, size_t count) noexcept nogil:
    """Fill `bounds` for a block. No branch depends on a bound here, so the processor works on several at once."""
    cdef const Sketch* sketch
    cdef void* memory
    cdef size_t place
    cdef size_t asked = 0
    if count > search.bounds_capacity:
        memory = realloc(search.bounds, count * sizeof(double))
        if memory == NULL:
            return out_of_memory(search.trees)
        search.bounds = <double*>memory
        search.bounds_capacity = count
    for place in range(count):
        while asked < min((place + 1) * search.layout.sketch_size + AHEAD_SIZE, block.size):
            ask_memory(block.data + asked)
            asked += 64
        sketch = sketch_at(search, block, place)
        if search.within != NULL and not search_admits(search, sketch.entry):
            search.bounds[place] = NAN     # it reaches no minimum, not even minus infinity
            continue
        search.compared += 1
        search.bounds[place] = likeness_max(search, sketch)
    return OK


cdef int search_promising(Search* search, const Value* block, size_t count) noexcept nogil:
    """Fill the heap from the best sketches of a block. Few of the others can then win, so few records are read."""
    cdef double bound_min = search.likeness_min
    cdef Ranked item
    cdef size_t index, place
    cdef int code = OK
    for place in range(count):
        item.key = -search.bounds[place]
        item.tag = place
        if -item.key >= bound_min and best_wants(&search.first, item):
            best_add(&search.first, item)
            if search.first.count == search.first.capacity:
                bound_min = -search.first.items[0].key
    for index in range(search.first.count):
        code = code or search_record(search, sketch_at(search, block, search.first.items[index].tag).entry)
    return code


cdef inline const Sketch* sketch_at(const Search* search, const Value* block, size_t place) noexcept nogil:
    return <const Sketch*>(block.data + place * search.layout.sketch_size)


cdef inline bint was_first(const Search* search, Ranked item) noexcept nogil:
    """Return whether `search_promising` has looked at a sketch that may win. The root of its heap is its worst."""
    return search.first.count != 0 and not best_before(&search.first, search.first.items[0], item)


cdef inline double likeness_max(const Search* search, const Sketch* sketch) noexcept nogil:
    return estimate(search.layout, search.question, sketch) + sketch.loss + search.question_loss


cdef inline bint search_admits(const Search* search, uint64_t entry) noexcept nogil:
    if search.within_bits.words != NULL:
        return bits_has(&search.within_bits, entry)
    cdef size_t at = ids_find(search.within, search.within_count, entry)
    return at < search.within_count and search.within[at] == entry


cdef inline size_t record_key_write(Search* search, uint64_t entry) noexcept nogil:
    """Complete `record_key` with the id of an entry in hexadecimal, and return the size of the key."""
    cdef const char* digits = b"0123456789abcdef"
    cdef size_t size = search.record_prefix_size + ID_DIGITS
    cdef size_t index
    for index in range(ID_DIGITS):
        search.record_key[size - 1 - index] = digits[(entry >> (4 * index)) & 15]
    return size


cdef int search_record(Search* search, uint64_t entry) noexcept nogil:
    """Compare all vectors of an entry; the one that is most alike counts."""
    cdef size_t size = record_key_write(search, entry)
    cdef size_t offset = RECORD_HEAD_SIZE
    cdef Value record
    cdef Ranked item
    cdef int code = trees_step(search.trees) or tree_get(&search.trees.meta, search.record_key, size, &record)
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    if record.size <= offset or (record.size - offset) % search.layout.vector_size:
        return trees_corrupt(search.trees, b"the record of vectors has a wrong size", entry)
    item.key, item.tag = 2, load64(record.data)
    cdef uint64_t* place = search_place(search, item.tag)
    if place[0]:
        return OK
    while offset < record.size:
        item.key = min(item.key, -likeness_of(search.layout, search.vector, record.data + offset))
        offset += search.layout.vector_size
    if -item.key < search.likeness_min or not best_wants(&search.best, item):
        return OK
    code = entry_check(search.trees, search.field, entry)
    if code == OK:
        search_take(search, item, place)
    return OK if code == E_NOT_FOUND else code


cdef uint64_t* search_place(Search* search, uint64_t term) noexcept nogil:
    """Return the term's slot in the hash table `taken`, or the empty slot where it belongs."""
    cdef size_t index = term % search.taken_capacity
    while search.taken[index] and search.taken[index] != term:
        index = (index + 1) % search.taken_capacity
    return search.taken + index


cdef void search_take(Search* search, Ranked item, uint64_t* place) noexcept nogil:
    cdef size_t index
    best_add(&search.best, item)
    if search.best.count == search.best.capacity:
        search.likeness_min = -search.best.items[0].key
    place[0] = item.tag
    search.taken_count += 1
    if search.taken_count * 2 > search.taken_capacity:  # what has left the heap cannot come back
        memset(search.taken, 0, search.taken_capacity * sizeof(uint64_t))
        for index in range(search.best.count):
            search_place(search, search.best.items[index].tag)[0] = search.best.items[index].tag
        search.taken_count = search.best.count
