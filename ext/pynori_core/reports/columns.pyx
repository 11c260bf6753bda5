"""`ColumnScan`, which writes fields of a collection as batches of columns (`pynori/documents/column_batches.py`)."""

cimport cython
from libc.math cimport fabs, isfinite
from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memchr, memcmp, memset, strlen

from pynori_core.base cimport (
    E_NOT_FOUND, OK, Output, output_append, output_byte, output_clear, output_init, output_release, output_reserve,
)
from pynori_core.conditions cimport member_of
from pynori_core.documents cimport (
    FORM_METADATA, DocumentSnapshot, Item, Snapshot, Text, Walk, item_write, snapshot_exception, snapshot_view, text_of,
    walk_collection_since, walk_next,
)
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_FALSE, BLITTABLE_INTEGER, BLITTABLE_NULL, BLITTABLE_OBJECT, BLITTABLE_STRING,
    BLITTABLE_TRUE, BlittableTable, BlittableValue, blittable_count, blittable_decimal, blittable_double, blittable_get,
    blittable_name, blittable_open, blittable_root, blittable_string, json_write, json_write_double,
)

cdef enum:                             # as `Tag` in column_batches.py
    TAG_OMITTED, TAG_NULL, TAG_FALSE, TAG_TRUE, TAG_INTEGER, TAG_STRING, TAG_JSON, TAG_SPELLED, TAG_SHORTEST

cdef enum:
    FIXED_DIGITS_MAX = 15              # A double keeps every decimal with so many digits.
    CELL_SIZE_BYTES = 9                # without its text
    READ_BYTES_PER_BYTE = 64           # Reading counts towards a batch too, so that its time is bounded.

cdef struct Column:
    Text path                          # names, each followed by a zero byte; empty for the id
    uint8_t missing_tag
    Output tags
    Output numbers                     # This and `offsets` lack the rows after the last one that has needed them.
    Output offsets
    Output texts


cdef inline void numbers_fill(Column* column, size_t row_count) noexcept nogil:
    cdef size_t size = row_count * sizeof(int64_t) - column.numbers.size
    if size and output_reserve(&column.numbers, size):
        memset(column.numbers.data + column.numbers.size, 0, size)
        column.numbers.size += size


cdef inline void offsets_fill(Column* column, size_t row_count) noexcept nogil:
    """Give the rows that have no offset yet, and the one after them, that of the end of the texts."""
    cdef int64_t offset = column.texts.size
    while column.offsets.size <= row_count * sizeof(int64_t) and column.offsets.failure == OK:
        output_append(&column.offsets, &offset, sizeof(int64_t))


cdef inline void number_put(Column* column, const void* number) noexcept nogil:
    numbers_fill(column, column.tags.size)
    output_append(&column.numbers, number, sizeof(int64_t))


cdef inline void text_put(Column* column, const uint8_t* text, size_t size) noexcept nogil:
    offsets_fill(column, column.tags.size)
    if size:
        output_append(&column.texts, text, size)


cdef inline uint8_t value_put(Column* column, const BlittableValue* value, Output* scratch) noexcept nogil:
    """Write the number or the text of the next cell, and return its tag."""
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    if value.type == BLITTABLE_STRING:
        blittable_string(value, &text, &size)
        text_put(column, text, size)
        return TAG_STRING
    if value.type == BLITTABLE_INTEGER:
        number_put(column, &value.integer)
        return TAG_INTEGER
    if value.type == BLITTABLE_NULL:
        return TAG_NULL
    if value.type == BLITTABLE_FALSE or value.type == BLITTABLE_TRUE:
        return TAG_TRUE if value.type == BLITTABLE_TRUE else TAG_FALSE
    if value.type < BLITTABLE_OBJECT:
        return real_put(column, value, scratch)
    offsets_fill(column, column.tags.size)
    json_write(&column.texts, value)
    return TAG_JSON


cdef uint8_t real_put(Column* column, const BlittableValue* value, Output* scratch) noexcept nogil:
    """Write a number that is not a 64-bit integer, with its text unless the double and the tag tell that."""
    cdef int64_t digits = 0
    cdef int scale = 0
    cdef double real = 0
    cdef bint is_finite = blittable_double(value, &real) == OK and isfinite(real)
    cdef bint has_places = blittable_decimal(value, &digits, &scale) == OK and 0 < scale <= EXACT_POWER_MAX
    number_put(column, &real)
    if has_places and is_below(digits, FIXED_DIGITS_MAX):
        return TAG_SHORTEST + scale
    output_clear(scratch)
    json_write(scratch, value)
    cdef size_t size = scratch.size
    json_write_double(scratch, real)
    if scratch.failure != OK:
        column.texts.failure = scratch.failure
        return TAG_NULL
    cdef bint is_shortest = scratch.size == 2 * size and not memcmp(scratch.data, scratch.data + size, size)
    if has_places and is_shortest and 1e-4 <= fabs(real) < 1e15:  # Python writes these without an exponent.
        return TAG_SHORTEST
    text_put(column, scratch.data, size)
    cdef bint is_float = memchr(scratch.data, c'.', size) != NULL or memchr(scratch.data, c'e', size) != NULL
    return TAG_SPELLED if is_float and is_finite else TAG_JSON


cdef inline const uint8_t* name_follow(BlittableValue* value, const uint8_t* name) noexcept nogil:
    """Replace a value with its property. Return the next name of the path, or NULL if there is no such property."""
    cdef BlittableValue holder = value[0]
    cdef size_t size = strlen(<const char*>name)
    return name + size + 1 if blittable_get(&holder, <const char*>name, size, value) == OK else NULL


cdef bint is_surely_missing(BlittableValue value, Text path) noexcept nogil:
    """Return whether a path that leads to nothing has no other reading: through an array, or by a name with a dot."""
    cdef const uint8_t* name = path.data
    if strlen(<const char*>name) + 1 == path.size:
        return True
    while name != NULL:
        if value.type == BLITTABLE_ARRAY or has_dotted_name(&value):
            return False
        name = name_follow(&value, name)
    return True


cdef bint has_dotted_name(const BlittableValue* holder) noexcept nogil:
    cdef BlittableTable table
    cdef const uint8_t* name
    cdef size_t size = 0
    cdef uint32_t index
    if holder.type != BLITTABLE_OBJECT or not blittable_count(holder):
        return False
    blittable_open(holder, &table)
    for index in range(table.count):
        name = blittable_name(&table, index, &size)
        if memchr(name, c'.', size) != NULL:
            return True
    return False


cdef bytes output_take(Output* output):
    if output.failure != OK:
        raise MemoryError()
    cdef bytes content = output.data[:output.size] if output.size else b""
    output_clear(output)
    return content


cdef list column_take(Column* column):
    if column.numbers.size:
        numbers_fill(column, column.tags.size)
    if column.offsets.size:
        offsets_fill(column, column.tags.size)
    return [output_take(&column.tags), output_take(&column.numbers), output_take(&column.offsets),
            output_take(&column.texts)]


@cython.final
cdef class ColumnScan:
    cdef DocumentSnapshot snapshot
    cdef Snapshot view
    cdef str collection
    cdef list paths                    # into which the columns point
    cdef object cut
    cdef Column* columns
    cdef size_t column_count
    cdef readonly size_t size_bytes    # of the batch, roughly
    cdef Output metadata
    cdef Output version_steps
    cdef uint64_t version[2]           # the etag and the time of the batch's last row
    cdef Output pattern                # what a row must share with the last one to need no metadata of its own
    cdef Output scratch

    def __cinit__(self, DocumentSnapshot snapshot not None, str collection not None, fields, cut):
        cdef Column* column
        cdef bytes path
        self.snapshot = snapshot
        self.collection = collection
        self.cut = cut
        self.paths = []
        output_init(&self.metadata, 0)
        output_init(&self.version_steps, 0)
        output_init(&self.pattern, 0)
        output_init(&self.scratch, 0)
        self.columns = <Column*>calloc(len(fields), sizeof(Column))
        if self.columns == NULL:
            raise MemoryError()
        for names, omits_missing in fields:
            path = "".join([f"{name}\0" for name in names]).encode()
            self.paths.append(path)
            column = &self.columns[self.column_count]
            column.path = Text(<const uint8_t*>path, len(path))
            column.missing_tag = TAG_OMITTED if omits_missing else TAG_NULL
            output_init(&column.tags, 0)
            output_init(&column.numbers, 0)
            output_init(&column.offsets, 0)
            output_init(&column.texts, 0)
            self.column_count += 1

    def __dealloc__(self):
        cdef size_t position
        for position in range(self.column_count):
            output_release(&self.columns[position].tags)
            output_release(&self.columns[position].numbers)
            output_release(&self.columns[position].offsets)
            output_release(&self.columns[position].texts)
        free(self.columns)
        output_release(&self.metadata)
        output_release(&self.version_steps)
        output_release(&self.pattern)
        output_release(&self.scratch)

    def read_batch(self, uint64_t first_etag, uint64_t end_etag, size_t size_bytes):
        cdef Text collection = text_of(self.collection)
        cdef Walk walk
        cdef int code
        self.size_bytes = 0
        memset(self.version, 0, sizeof(self.version))
        output_clear(&self.pattern)
        self.snapshot.enter()
        try:
            with nogil:
                snapshot_view(&self.snapshot.snapshot, &self.view)
                code = walk_collection_since(&walk, &self.view, collection.data, collection.size, first_etag - 1,
                                             UINT64_MAX) or walk_next(&walk)
                while code == OK and walk.item.etag < end_etag and self.size_bytes < size_bytes:
                    code = self.add_row(&walk.item) or walk_next(&walk)
            if code != OK and code != E_NOT_FOUND:
                raise snapshot_exception(&self.view, code)
        finally:
            self.snapshot.leave()
        return self.take_buffers(), walk.item.etag if code == OK else None

    cdef list take_buffers(self):
        cdef size_t position
        if not self.size_bytes:
            return []
        buffers = [output_take(&self.metadata), output_take(&self.version_steps)]
        for position in range(self.column_count):
            buffers += column_take(&self.columns[position])
        return buffers

    cdef int add_row(self, const Item* item) except? -1 nogil:
        cdef BlittableValue root
        cdef Column* column
        cdef size_t position, size_before
        cdef int code = blittable_root(item.body, item.body_size, &root)
        if code != OK:
            return code
        for position in range(self.column_count):
            column = &self.columns[position]
            size_before = column.texts.size
            output_byte(&column.tags, self.add_cell(column, item, &root))
            self.size_bytes += CELL_SIZE_BYTES + column.texts.size - size_before
        size_before = self.metadata.size
        code = self.add_metadata(item, &root)
        self.size_bytes += self.metadata.size - size_before + item.body_size // READ_BYTES_PER_BYTE
        return code

    cdef inline int add_cell(self, Column* column, const Item* item, const BlittableValue* root) except -1 nogil:
        """Write a document's value into a column, and return its tag."""
        cdef BlittableValue value = root[0]
        cdef const uint8_t* name = column.path.data
        if not column.path.size:
            text_put(column, item.id, item.header.id_size)
            return TAG_STRING
        while name != NULL and name < column.path.data + column.path.size:
            name = name_follow(&value, name)
        if name != NULL:
            return value_put(column, &value, &self.scratch)
        return column.missing_tag if is_surely_missing(root[0], column.path) else self.add_undecided(column, root)

    cdef int add_undecided(self, Column* column, const BlittableValue* root) except -1 with gil:
        output_clear(&self.scratch)
        json_write(&self.scratch, root)
        self.size_bytes += self.scratch.size
        cdef bytes json = self.cut(output_take(&self.scratch), column - self.columns)
        if json is None:
            return column.missing_tag
        text_put(column, json, len(json))
        return TAG_JSON

    cdef int add_metadata(self, const Item* item, const BlittableValue* root) noexcept nogil:
        cdef BlittableValue stored = member_of(root, b"@metadata")
        cdef uint32_t[3] origin = [item.header.flags, item.header.tag, item.header.vector_count]
        cdef uint64_t[2] steps = [item.etag - self.version[0], item.header.last_modified - self.version[1]]
        cdef Output* pattern = &self.scratch
        cdef int code = OK
        output_append(&self.version_steps, steps, sizeof(steps))
        self.version[0] = item.etag
        self.version[1] = item.header.last_modified
        output_clear(pattern)
        output_append(pattern, origin, sizeof(origin))
        if stored.type:
            json_write(pattern, &stored)
        if pattern.failure != OK:
            return pattern.failure
        if item.header.vector_count or pattern.size != self.pattern.size \
                or memcmp(pattern.data, self.pattern.data, pattern.size):
            output_clear(&self.pattern)
            output_append(&self.pattern, pattern.data, pattern.size)
            code = item_write(&self.view.tables, item, FORM_METADATA, &self.metadata, NULL, NULL)
        output_byte(&self.metadata, c'\n')
        return code
