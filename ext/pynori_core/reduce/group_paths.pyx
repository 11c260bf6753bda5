"""The map of an automatic map-reduce index, which groups by the values at some paths and sums those at others.

For each document it collects the values at the paths of the keys, and writes rows. A row's key is a JSON array of
those values. The row itself holds a count of 1 and the sums (`sums.pyx`).

A document normally gives one row. If a key's path goes through an array with `[]`, as in `lines[].product`, the
array is *taken apart*, and each item gives a row (`KeyForm` has the alternatives). A sum whose path goes through the
same array is computed for each item. Any other sum has the same value in every row of the document.
"""

cimport cython
from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t
from libc.string cimport memset

from pynori_core.base cimport (
    E_EXPRESSION, OK, Output, arena_init, arena_release, arena_reset, error_clear, error_set, output_append,
    output_byte,
)
from pynori_core.documents cimport Item
from pynori_core.encoding cimport (
    FIELD_ARRAY, FIELD_DOUBLE, FIELD_INTEGER, FIELD_MISSING, FIELD_OBJECT, FieldSink, FieldValue, blittable_root,
)
from pynori_core.expressions cimport (
    PROPERTY_KEY, PROPERTY_LENGTH, PROPERTY_VALUE, VALUE_ENTRY, Walk, list_items, set_blittable, set_missing,
    value_plain, walk_item, walk_open,
)
from pynori_core.index cimport (
    COMPUTED_BYTES_MAX, FeedDocument, path_parse, path_skips_entries, path_special, path_step, path_value_write,
    path_walk,
)

cdef enum KeyForm:                     # what the items on a key's way become
    KEY_EACH = 0                       # `lines[].product`: a row each
    KEY_ARRAY = 1                      # `array(lines[].product)`: one array, with null for what an item lacks
    KEY_PRESENT = 2                    # `lines.product`: one array of what is there


@cython.final
cdef class GroupPaths(RowProgram):
    """A document goes to the group of what lies at `keys`, and adds 1 and what lies at `sums`."""

    def __cinit__(self, keys not None, sums not None, *, as_array=()):
        cdef list taken_apart = []     # the paths of the items that give a row each
        arena_init(&self.work.arena, COMPUTED_BYTES_MAX)
        self.work.steps_left = UINT64_MAX
        if not 1 <= len(keys) <= GROUP_PATHS_MAX or len(sums) > GROUP_PATHS_MAX:
            raise ValueError(f"1 to {GROUP_PATHS_MAX} keys, and up to as many sums")
        self.names = []
        self.reduce = SumReduce(<uint32_t>len(sums))
        self.map = rows_map
        for path in keys:
            path_parse(&self.keys[self.key_count], path, self.names)
            self.keys[self.key_count].field = (
                KEY_PRESENT if "[]" not in path else KEY_ARRAY if path in as_array else KEY_EACH)
            if self.keys[self.key_count].field == KEY_EACH:
                taken_apart.append(path[:path.rindex("[]") + 2])
            self.key_count += 1
        for path in sums:
            sum_parse(&self.sums[self.sum_count], path, taken_apart, self.names)
            self.sum_count += 1

    def __dealloc__(self):
        arena_release(&self.work.arena)


cdef int sum_parse(FieldPath* path, str text, list taken_apart, list names) except -1:
    """Parse a sum's path. If it goes through an array that a key takes apart, it follows the key, even without `[]`."""
    cdef list parts = text.split(".")
    cdef Py_ssize_t count
    path_parse(path, text, names)
    for items in sorted(taken_apart, key=len, reverse=True):
        count = items.count(".") + 1
        if ".".join(parts[:count]).replace("[]", "") != items.replace("[]", ""):
            continue
        if len(parts) == count + 1 and path.steps[path.step_count - 1].counts_entries:
            continue                   # `lines.Count` is about the whole array
        path.step_count = 0
        path.field = count + items.count("[]")
        return path_parse(path, ".".join([items] + parts[count:]), names)
    return 0


# ---- the values of a document

cdef inline Work* work_of(const GroupFeed* feed) noexcept nogil:
    return &(<GroupPaths>feed.program).work


cdef int value_push(GroupFeed* feed, const FieldValue* value) noexcept nogil:
    if feed.value_count == feed.value_capacity:
        if not grow(<void**>&feed.values, &feed.value_capacity, sizeof(FieldValue)):
            return reduce_no_memory(feed.state)
    feed.values[feed.value_count] = value[0]
    feed.value_count += 1
    return OK


cdef int values_collect(GroupFeed* feed, const FieldPath* path, uint32_t step, uint32_t end, const FieldValue* value,
                        bint* repeats) noexcept nogil:
    """Collect one value for each array item on a path, even a missing one, so that paths stay aligned by item."""
    cdef FieldValue found
    cdef int code
    if step == end or value.kind == FIELD_MISSING:
        return value_push(feed, value)
    if value.kind == VALUE_ENTRY and path.steps[step].property not in (PROPERTY_KEY, PROPERTY_VALUE):
        value = &list_items(value)[1]
    if path.steps[step].name == NULL:
        if value.kind == FIELD_OBJECT and path_skips_entries(work_of(feed), path, step, value):
            return values_collect(feed, path, step + 1, end, value, repeats)
        if value.kind == FIELD_ARRAY or value.kind == FIELD_OBJECT:
            return items_collect(feed, path, step + 1, end, value, repeats)
        set_missing(&found)
        return value_push(feed, &found)
    if value.kind == FIELD_ARRAY and not (step + 1 == path.step_count and path.steps[step].property == PROPERTY_LENGTH):
        return items_collect(feed, path, step, end, value, repeats)
    code = path_step(work_of(feed), path, &step, end, value, &found)
    return code if code != OK else values_collect(feed, path, step, end, &found, repeats)


cdef int items_collect(GroupFeed* feed, const FieldPath* path, uint32_t step, uint32_t end, const FieldValue* value,
                       bint* repeats) noexcept nogil:
    cdef Walk walk
    cdef FieldValue item
    cdef size_t index = 0
    cdef int code = walk_open(work_of(feed), value, &walk)
    repeats[0] = True
    while code == OK and index < walk.count:
        code = walk_item(work_of(feed), &walk, index, &item)
        if code == OK:
            code = values_collect(feed, path, step, end, &item, repeats)
        index += 1
    return code


cdef int paths_collect(GroupFeed* feed, const FieldValue* root, Sums* common, size_t* rows) noexcept nogil:
    """The values of the keys and the items of the sums; `common` gets the sums that are the same in each row."""
    cdef uint32_t key_count = (<GroupPaths>feed.program).key_count
    cdef const FieldPath* path
    cdef bint repeated = False
    cdef size_t longest = 0
    cdef uint32_t index
    cdef int code
    feed.value_count = 0
    for index in range(key_count + (<GroupPaths>feed.program).sum_count):
        feed.repeats[index] = False
        if index < key_count:
            path = &(<GroupPaths>feed.program).keys[index]
            code = values_collect(feed, path, 0, path.step_count, root, &feed.repeats[index])
            if path.field == KEY_EACH and feed.repeats[index]:
                repeated = True
                longest = max(longest, feed.value_count - feed.starts[index])
        else:
            path = &(<GroupPaths>feed.program).sums[index - key_count]
            if path.field:
                code = values_collect(feed, path, 0, path.field, root, &feed.repeats[index])
            else:
                code = sum_below(feed, path, root, &common.each[index - key_count])
        if code != OK:
            return code
        feed.starts[index + 1] = feed.value_count
    rows[0] = longest if repeated else 1
    return OK


cdef inline const FieldValue* value_of(const GroupFeed* feed, uint32_t path, size_t row) noexcept nogil:
    """Return the value that a path has for a row, or NULL if the path has fewer items."""
    cdef size_t place = feed.starts[path] + (row if feed.repeats[path] else 0)
    return &feed.values[place] if place < feed.starts[path + 1] else NULL


cdef int sum_below(GroupFeed* feed, const FieldPath* path, const FieldValue* value, Sum* sum) noexcept nogil:
    """Add the numbers at the rest of a sum's path."""
    cdef FieldSink sink = FieldSink(sum, number_add, NULL)
    return path_walk(work_of(feed), path, path.field, value, &sink)


cdef int number_add(void* sum, uint32_t field, const FieldValue* value) noexcept nogil:
    if value.kind == FIELD_INTEGER:
        sum_integer(<Sum*>sum, value.integer)
    elif value.kind == FIELD_DOUBLE:
        sum_double(<Sum*>sum, value.number)
    return OK


# ---- rows

cdef int rows_map(GroupFeed* feed, const Item* item) noexcept nogil:
    """The rows that a document gives, into state.mapped."""
    cdef Work* work = work_of(feed)
    cdef FeedDocument document
    cdef FieldValue root
    cdef Sums sums
    cdef size_t rows = 0
    cdef size_t row = 0
    cdef int code
    document.item = item
    if blittable_root(item.body, item.body_size, &document.root) != OK:
        return reduce_corrupt(feed.state, b"a stored document is malformed")
    arena_reset(&work.arena)
    set_blittable(&root, &document.root)
    memset(sums.each, 0, (<GroupPaths>feed.program).sum_count * sizeof(Sum))
    sums.count = 1
    code = paths_collect(feed, &root, &sums, &rows)
    while code == OK and row < rows:
        code = row_map(feed, &document, row, &sums)
        row += 1
    if code == OK:
        feed.rows += rows
    elif code == E_EXPRESSION:
        code = refuse(feed.program, item, b"Map", &work.error)
        error_clear(&work.error)
    return code


cdef int row_map(GroupFeed* feed, const FeedDocument* document, size_t row, Sums* sums) noexcept nogil:
    cdef uint32_t key_count = (<GroupPaths>feed.program).key_count
    cdef uint32_t sum_count = (<GroupPaths>feed.program).sum_count
    cdef const FieldPath* paths = (<GroupPaths>feed.program).sums
    cdef Output* out = &feed.state.bytes
    cdef uint8_t packed[SUM_HEAD + SUM_SIZE * SUM_FIELDS_MAX]
    cdef size_t start = out.size
    cdef size_t key_size
    cdef const FieldValue* value
    cdef uint32_t index
    cdef int code = OK
    for index in range(key_count):
        output_byte(out, c"," if index else c"[")
        code = code or part_write(feed, document, index, row)
    output_byte(out, c"]")
    key_size = out.size - start
    if row == REDUCE_ROWS_MAX or out.size - feed.state.first_byte > REDUCE_KEY_SIZE_MAX:
        error_set(&work_of(feed).error, E_EXPRESSION,
                  b"a document can add at most %d rows to groups, with at most %d bytes together",
                  <int>REDUCE_ROWS_MAX, <int>REDUCE_KEY_SIZE_MAX)
        return E_EXPRESSION
    for index in range(sum_count):
        if code == OK and paths[index].field:
            sums.each[index].kind = SUM_NONE
            value = value_of(feed, key_count + index, row)
            if value != NULL:
                code = sum_below(feed, &paths[index], value, &sums.each[index])
    output_append(out, packed, sums_write(sums, sum_count, packed))
    return code or mapped_push(feed.state, key_size, out.size - start - key_size)


cdef int part_write(GroupFeed* feed, const FeedDocument* document, uint32_t index, size_t row) noexcept nogil:
    """The JSON of one of a row's keys."""
    cdef const FieldPath* path = &(<GroupPaths>feed.program).keys[index]
    cdef FieldSink sink = FieldSink(feed, special_write, NULL)
    cdef Output* out = &feed.state.bytes
    cdef size_t start = out.size
    cdef size_t place
    cdef int code = OK
    if path.step_count == 0:
        return path_special(path, document, &sink)
    if path.field == KEY_EACH or not feed.repeats[index]:
        return value_write(feed, value_of(feed, index, row))
    output_byte(out, c"[")
    for place in range(feed.starts[index], feed.starts[index + 1]):
        if code == OK and (path.field == KEY_ARRAY or feed.values[place].kind != FIELD_MISSING):
            if out.size > start + 1:
                output_byte(out, c",")
            code = value_write(feed, &feed.values[place])
    output_byte(out, c"]")
    return code


cdef int special_write(void* feed, uint32_t field, const FieldValue* value) noexcept nogil:
    return value_write(<GroupFeed*>feed, value)


cdef int value_write(GroupFeed* feed, const FieldValue* value) noexcept nogil:
    cdef FieldValue plain
    cdef int code = OK
    if value == NULL or value.kind == FIELD_MISSING:
        output_append(&feed.state.bytes, b"null", 4)
    elif value.kind == VALUE_ENTRY:
        return value_write(feed, &list_items(value)[1])
    elif value.kind <= FIELD_ARRAY:
        path_value_write(&feed.state.bytes, value)
    else:
        code = value_plain(work_of(feed), value, &plain)
        if code == OK:
            path_value_write(&feed.state.bytes, &plain)
    return code
