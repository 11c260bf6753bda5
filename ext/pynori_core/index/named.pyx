"""A sink that resolves fields by name, for map programs that store fields or create them dynamically.

The sink sits between a compiled map (program.pyx) and the feed (feed.pyx). It looks each field's name up in a hash
table that Python fills through `NamedFields.tell`, and passes the value on to be indexed. It also builds the JSON
object of the entry's stored fields.

The result must equal that of EntryWriter in pynori/indexes/entries.py. For an unknown name or an unusual value, the
sink returns E_BUSY. That *declines* the document, which Python then indexes instead.
"""

cimport cython
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp

from pynori_core.base cimport E_BUSY, OK, hash64, output_byte, output_clear, output_init, output_release
from pynori_core.encoding cimport (
    FIELD_ARRAY, FIELD_DOUBLE, FIELD_MISSING, FIELD_NULL, FIELD_OBJECT, FIELD_STRING, FieldValue, json_write_double,
    json_write_string,
)
from pynori_core.expressions cimport (
    MARK_FIELD, MARK_OPTIONS, VALUE_LIST, VALUE_MARKED, MarkedValue, TextPlace, Walk as Items, is_sequence, list_items,
    walk_item, walk_open,
)

cdef enum:
    NAME_SLOTS = 4096                  # half of them are used at most: twice the server's INDEX_FIELDS_MAX
    STORED_SIZE_MAX = 1048576          # of one entry
    NUMBER_DIGITS_MAX = 17             # of a number that a double holds


@cython.final
cdef class NamedFields:
    """The fields that an ExpressionFeed knows by name."""

    def __cinit__(self):
        self.names = []
        output_init(&self.naming.stored, STORED_SIZE_MAX)
        self.naming.slots = <NamedField*>calloc(NAME_SLOTS, sizeof(NamedField))
        if self.naming.slots == NULL:
            raise MemoryError()

    def __dealloc__(self):
        free(self.naming.slots)
        output_release(&self.naming.stored)

    def tell(self, str name not None, number, bint stored):
        cdef bytes encoded = name.encode("utf-8", "surrogatepass")
        cdef NamedField* field = named_find(&self.naming, encoded, len(encoded))
        if field.name == NULL:
            if len(self.names) == NAME_SLOTS // 2:
                return
            self.names.append(encoded)
            field.name = encoded
            field.name_size = len(encoded)
        field.number = -1 if number is None else number
        field.stored = stored


cdef NamedField* named_find(Naming* naming, const uint8_t* name, size_t size) noexcept nogil:
    """The slot of a name, which is free when the name is unknown."""
    cdef uint64_t slot = hash64(name, size, 0)
    cdef NamedField* field
    while True:
        field = &naming.slots[slot % NAME_SLOTS]
        if field.name == NULL or (field.name_size == size and memcmp(field.name, name, size) == 0):
            return field
        slot += 1


cdef void named_begin_entry(Naming* naming) noexcept nogil:
    naming.entry += 1
    naming.has_values = False
    naming.listing = 0
    output_clear(&naming.stored)


# ---- the sink, for an evaluation that tells of lists before their items

cdef int named_emit(void* context, uint32_t place, const FieldValue* value) noexcept nogil:
    cdef Naming* naming = <Naming*>context
    cdef const TextPlace* name = &naming.evaluation.code.texts[naming.evaluation.code.words[place]]
    cdef NamedField* field = named_find(naming, naming.evaluation.code.text_bytes + name.offset, name.size)
    if naming.listing != place + 1:
        stored_list_end(naming)
    if value.kind == VALUE_MARKED:
        return E_BUSY if naming.listing else created_emit(naming, <const MarkedValue*>value.text)
    if field.name == NULL or (field.stored and not naming.listing and not stored_name(naming, field)):
        return E_BUSY
    if not is_sequence(value):
        return E_BUSY if field.stored and not stored_value(naming, value) else named_term(naming, field, value)
    if field.stored and not naming.listing:
        output_byte(&naming.stored, c'[')
        naming.listing = place + 1
    return OK


cdef int named_end_entry(void* context) noexcept nogil:
    """Finish the entry with its stored JSON. An entry without any value is dropped."""
    cdef Naming* naming = <Naming*>context
    cdef Output* stored = &naming.stored
    cdef int code = OK
    stored_list_end(naming)
    if stored.size or stored.failure != OK:
        output_byte(stored, c'}')
        code = feed_entry(naming.feed, stored.data, stored.size) if stored.failure == OK else E_BUSY
    elif naming.has_values:
        code = feed_entry(naming.feed, NULL, 0)
    named_begin_entry(naming)
    return code


cdef int named_term(Naming* naming, const NamedField* field, const FieldValue* value) noexcept nogil:
    """Index one value. Objects are declined, since Python formats their numbers differently and tokenizes them."""
    cdef FieldValue plain = value[0]
    if field.number == 0:
        return OK
    if field.number < 0 or value.kind > FIELD_STRING:
        return E_BUSY
    if plain.kind == FIELD_MISSING:
        plain.kind = FIELD_NULL
    naming.has_values = True
    return feed_emit(naming.feed, field.number, &plain)


cdef int created_emit(Naming* naming, const MarkedValue* marked) noexcept nogil:
    """Index the result of CreateField. Its options matter only for a new name, which is declined to Python."""
    cdef NamedField* field
    cdef FieldValue item
    cdef Items items
    cdef size_t index
    cdef int code
    if marked.mark == MARK_OPTIONS and marked.value.kind == VALUE_MARKED:
        marked = <const MarkedValue*>marked.value.text
    if marked.mark != MARK_FIELD or marked.second.kind != FIELD_STRING:
        return E_BUSY
    field = named_find(naming, marked.second.text, marked.second.size)
    if field.name == NULL or field.number < 0 or not (field.number or field.stored):
        return E_BUSY
    if field.stored and not (stored_name(naming, field) and stored_value(naming, &marked.value)):
        return E_BUSY
    naming.has_values = True
    if marked.value.kind != FIELD_ARRAY and marked.value.kind != VALUE_LIST:
        return named_term(naming, field, &marked.value)
    code = walk_open(&naming.evaluation.work, &marked.value, &items)
    for index in range(items.count if code == OK else 0):
        code = code or walk_item(&naming.evaluation.work, &items, index, &item) or named_term(naming, field, &item)
    return code


# ---- stored fields; False declines

cdef bint stored_name(Naming* naming, NamedField* field) noexcept nogil:
    if field.entry == naming.entry or field.number < 0:
        return False
    field.entry = naming.entry
    output_byte(&naming.stored, c',' if naming.stored.size else c'{')
    json_write_string(&naming.stored, field.name, field.name_size)
    output_byte(&naming.stored, c':')
    return naming.stored.failure == OK


cdef bint stored_value(Naming* naming, const FieldValue* value) noexcept nogil:
    """Append a value to the stored JSON, either after its name or as the next item of an open list."""
    cdef Output* out = &naming.stored
    cdef size_t start = out.size
    cdef size_t index
    if out.data[start - 1] not in b":[":
        output_byte(out, c',')
    if value.kind == VALUE_LIST:
        output_byte(out, c'[')
        for index in range(value.size):
            if list_items(value)[index].kind > FIELD_ARRAY or not stored_value(naming, &list_items(value)[index]):
                return False
        output_byte(out, c']')
    elif value.kind == FIELD_DOUBLE:
        json_write_double(out, value.number)
    elif value.kind <= FIELD_ARRAY:
        path_value_write(out, value)
        return value.kind < FIELD_OBJECT or numbers_fit(out.data + start, out.data + out.size)
    else:
        return False
    return True


cdef inline void stored_list_end(Naming* naming) noexcept nogil:
    if naming.listing:
        output_byte(&naming.stored, c']')
        naming.listing = 0


cdef bint numbers_fit(const uint8_t* here, const uint8_t* end) noexcept nogil:
    """Return whether every number in this JSON surely fits a double. Python stores other numbers as strings."""
    cdef bint in_text = False
    cdef size_t digits = 0
    while here < end:
        if in_text or here[0] == c'"':
            in_text ^= here[0] == c'"'
            here += here[0] == c'\\'
        elif c'0' <= here[0] <= c'9':
            digits += 1
        elif digits > NUMBER_DIGITS_MAX or (digits and here[0] in b"eE"):
            return False
        elif here[0] != c'.':
            digits = 0
        here += 1
    return True
