"""A *column* says which value of a document an index holds: a path of names, how to read it, and its default.

Two columns with the same bytes mean the same, so a find recognizes its indexes by comparing them.
"""

from libc.stdint cimport uint8_t, uint16_t, uint32_t
from libc.string cimport memchr, memcmp, memcpy

from pynori_core.base cimport OK, Output, load32, output_append, output_clear, output_reserve
from pynori_core.conditions cimport element_of, root_of
from pynori_core.documents cimport Item, Text, identifier_key
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_INTEGER, BLITTABLE_NULL, BLITTABLE_OBJECT, BLITTABLE_STRING, BLITTABLE_TRUE,
    BlittableValue, blittable_count, blittable_get, blittable_string,
)

cdef enum:
    # With these sizes, the key of an entry always fits into a tree.
    TEXT_SIZE_MAX = 256
    ITEMS_MAX = 1024                   # A document with more values in one column is irregular.
    FIELD_OFFSET = 5                   # of the bytes of a Column that do not depend on its direction

cdef struct ColumnValues:              # what `column_read` has appended: each key after its size (u32)
    size_t start
    size_t count
    int flags                          # ValueFlag
    KeyForm form
    ListRule list_rule


# ---- making columns

cdef bint names_append(Output* output, const BlittableValue* names) noexcept nogil:
    cdef BlittableValue name
    cdef Text text = Text(NULL, 0)
    cdef uint32_t index, size
    for index in range(blittable_count(names)):
        name = element_of(names, index)
        if name.type != BLITTABLE_STRING:
            return False
        blittable_string(&name, &text.data, &text.size)
        size = <uint32_t>text.size
        output_append(output, &size, sizeof(size))
        key_append(output, text, False)
    return True


cdef bint column_end(Output* output, Column column, size_t start) noexcept nogil:
    """Write the fixed part of the column that begins at an offset, now that its size is known."""
    if output.failure != OK:
        return False
    column.size = <uint32_t>(output.size - start)
    memcpy(output.data + start, &column, sizeof(Column))
    return True


cdef bint column_append(Output* output, Column column, const BlittableValue* names,
                        const BlittableValue* default) noexcept nogil:
    cdef size_t start = output.size
    output_append(output, &column, sizeof(Column))
    if default.type != 0 and operand_encode(output, default, &column) & (IS_SHORTENED | IS_IRREGULAR):
        output.size = start + sizeof(Column)
    column.default_size = <uint16_t>(output.size - start - sizeof(Column))
    return names_append(output, names) and column_end(output, column, start)


cdef bint described_column_append(Output* output, const BlittableValue* description) noexcept nogil:
    """Append a column of a plan (`pynori/documents/finds.py`), or return False if it is malformed."""
    cdef BlittableValue names = element_of(description, 0)
    cdef BlittableValue reading = element_of(description, 1)
    cdef BlittableValue default = element_of(description, 4)
    cdef bint fans_out = element_of(description, 2).type == BLITTABLE_TRUE
    cdef bint is_descending = element_of(description, 3).type == BLITTABLE_TRUE
    if names.type != BLITTABLE_ARRAY or reading.type != BLITTABLE_INTEGER or not 0 <= reading.integer < READ_INSTANT:
        return False
    return column_append(output, Column(0, is_descending, fans_out, <uint8_t>reading.integer, TEXT_SIZE_MAX, 0), &names,
                         &default)


cdef bint columns_append(Output* output, const BlittableValue* descriptions) noexcept nogil:
    cdef BlittableValue description
    cdef uint32_t index
    for index in range(blittable_count(descriptions)):
        description = element_of(descriptions, index)
        if element_of(&description, 2).type == BLITTABLE_TRUE or not described_column_append(output, &description):
            return False
    return True


cdef bint are_columns_sound(Text columns) noexcept nogil:
    """Return whether stored columns can be read without leaving their bytes."""
    cdef const Column* column
    cdef size_t offset = 0
    cdef size_t end
    cdef int count = 0
    while offset + sizeof(Column) <= columns.size and count < RULE_COLUMNS_MAX:
        column = <const Column*>(columns.data + offset)
        end = offset + column.size
        if end > columns.size:
            return False
        offset += sizeof(Column) + column.default_size
        while offset + sizeof(uint32_t) <= end:
            offset += sizeof(uint32_t) + load32(columns.data + offset)
        if offset != end:
            return False
        count += 1
    return offset == columns.size


cdef inline bint is_column_of(const Column* column, Text columns) noexcept nogil:
    """Return False for the position after the last column."""
    return columns.size != 0 and <const uint8_t*>column < columns.data + columns.size


cdef inline bint have_same_field(const Column* first, const Column* second) noexcept nogil:
    """Return whether two columns differ at most in their direction."""
    return first.size == second.size and not memcmp(
        <const uint8_t*>first + FIELD_OFFSET, <const uint8_t*>second + FIELD_OFFSET, first.size - FIELD_OFFSET)


# ---- reading them from a document

cdef ColumnValues column_read(Output* output, const Column* column, const BlittableValue* document, Text id,
                              KeyForm form, ListRule list_rule) noexcept nogil:
    """Append the ascending keys of a document's values. Only a column that fans out may have none or several."""
    cdef ColumnValues values = ColumnValues(output.size, 0, 0, form, list_rule)
    cdef const uint8_t* path = <const uint8_t*>(column + 1) + column.default_size
    if column.reading in (READ_ID, READ_KEY, READ_FOLDED_ID) and path < <const uint8_t*>column_after(column):
        id_add(output, &values, column, member_at(document, path), id)
    else:
        path_follow(output, &values, column, path, document[0])
    if output.failure != OK:
        values.flags |= IS_IRREGULAR
    return values


cdef inline BlittableValue member_at(const BlittableValue* holder, const uint8_t* step) noexcept nogil:
    cdef BlittableValue member = root_of(NULL, 0)
    blittable_get(holder, <const char*>step + sizeof(uint32_t), load32(step), &member)
    return member


cdef void path_follow(Output* output, ColumnValues* values, const Column* column, const uint8_t* step,
                      BlittableValue value) noexcept nogil:
    """Add the values to which the rest of a path leads. The depth of a document bounds the recursion."""
    cdef const uint8_t* end = <const uint8_t*>column_after(column)
    cdef BlittableValue item
    cdef uint32_t index
    while step < end and value.type == BLITTABLE_OBJECT:
        value = member_at(&value, step)
        step += sizeof(uint32_t) + load32(step)
    if value.type != BLITTABLE_ARRAY or not column.fans_out:
        if step < end and value.type > BLITTABLE_NULL:
            values.flags |= IS_IRREGULAR
        else:
            value_add(output, values, column, &value, values.list_rule != ONLY_ITEMS)
        return
    values.flags |= IS_FANNED_OUT
    for index in range(blittable_count(&value)):
        item = element_of(&value, index)
        if step < end:
            path_follow(output, values, column, step, item)
        elif item.type == BLITTABLE_ARRAY:
            values.flags |= IS_IRREGULAR
        else:
            value_add(output, values, column, &item, values.list_rule != ONLY_SCALARS)
        if values.flags & IS_IRREGULAR:
            break


cdef void value_add(Output* output, ColumnValues* values, const Column* column, const BlittableValue* value,
                    bint is_wanted) noexcept nogil:
    """A value that is not wanted is left out, but may still be irregular."""
    cdef const uint8_t* default = <const uint8_t*>(column + 1)
    cdef size_t start = value_begin(output)
    if value.type != 0:
        values.flags |= value_encode(output, value, column, values.form)
    elif column.default_size == 0:
        values.flags |= IS_IRREGULAR
    else:
        output_append(output, default, column.default_size)
        values.flags |= LACKS_SCALAR if default[0] == TAG_NULL else 0
    if is_wanted:
        value_end(output, values, start)
    else:
        output.size = start


cdef inline size_t value_begin(Output* output) noexcept nogil:
    cdef size_t start = output.size
    cdef uint32_t size = 0
    output_append(output, &size, sizeof(size))
    return start


cdef inline void value_end(Output* output, ColumnValues* values, size_t start) noexcept nogil:
    cdef uint32_t size = <uint32_t>(output.size - start - sizeof(uint32_t))
    if output.failure == OK:
        memcpy(output.data + start, &size, sizeof(size))
    values.count += 1
    if values.count > ITEMS_MAX:
        values.flags |= IS_IRREGULAR


cdef void id_add(Output* output, ColumnValues* values, const Column* column, BlittableValue stored,
                 Text id) noexcept nogil:
    """Add the value of an id field, whose stored one is given."""
    cdef size_t start
    if stored.type == 0 or (stored.type == BLITTABLE_NULL and column.reading == READ_KEY):
        start = value_begin(output)
        values.flags |= string_encode(output, id, column, values.form)
        value_end(output, values, start)
    elif column.reading != READ_KEY or (stored.type == BLITTABLE_STRING
                                        and names_id(column, text_of_string(&stored), id)):
        value_add(output, values, column, &stored, True)
    else:
        values.flags |= IS_IRREGULAR


cdef bint names_id(const Column* column, Text key, Text id) noexcept nogil:
    """Return whether a key is certain to name an id: it is the id, or is all that follows the prefix."""
    cdef const uint8_t* prefix = <const uint8_t*>(column + 1) + 1
    cdef size_t prefix_size = column.default_size - 2  # without its tag and its end
    cdef size_t offset
    if keys_compare(key, id) == 0:
        return True
    if column.default_size < 2 or key.size == 0 or id.size != prefix_size + key.size:
        return False
    for offset in range(prefix_size):
        if id.data[offset] + 1 != prefix[offset]:
            return False
    return (memcmp(id.data + prefix_size, key.data, key.size) == 0 and memchr(key.data, c'/', key.size) == NULL
            and key.data[key.size - 1] != c'|')


cdef inline Text value_key_at(const Output* output, size_t offset) noexcept nogil:
    return Text(output.data + offset + sizeof(uint32_t), load32(output.data + offset))


cdef inline size_t value_after(const Output* output, size_t offset) noexcept nogil:
    return offset + sizeof(uint32_t) + load32(output.data + offset)


cdef void item_id_append(Output* key, const Item* item) noexcept nogil:
    """As `id_append`, for the id of a row."""
    cdef size_t size
    if output_reserve(key, sizeof(uint16_t) + 2 * item.header.id_size + 8):
        size = identifier_key(item.id, item.header.id_size, key.data + key.size + sizeof(uint16_t))
        size_append(key, size)
        key.size += size


cdef bint sort_key_append(Output* key, Text order, const Item* item, Output* values) noexcept nogil:
    cdef BlittableValue document = root_of(item.body, item.body_size)
    cdef Text id = Text(item.id, item.header.id_size)
    cdef const Column* column = <const Column*>order.data
    cdef int flags
    while is_column_of(column, order):
        output_clear(values)
        flags = column_read(values, column, &document, id, FORM_SORT, LISTS_AND_SCALARS).flags
        if flags & IS_IRREGULAR or value_key_at(values, 0).data[0] == TAG_CONTAINER:
            return False
        key_append(key, value_key_at(values, 0), column.is_descending)
        column = column_after(column)
    item_id_append(key, item)
    return key.failure == OK
