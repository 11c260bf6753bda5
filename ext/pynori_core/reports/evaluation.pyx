"""Evaluates the nodes of a program for one document. Whatever is rare is left undecided."""

from libc.math cimport floor, isfinite
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memchr, memcmp, memcpy, strlen

from pynori_core.base cimport E_NOT_FOUND, OK, Arena, Output, arena_take, hash64, output_clear
from pynori_core.conditions cimport TEXT_BYTES_PER_STEP
from pynori_core.documents cimport ID_KEY_SIZE_MAX, ID_SIZE_MAX, Item, Snapshot, Text, identifier_key, snapshot_find
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_DECIMAL, BLITTABLE_DOUBLE, BLITTABLE_FALSE, BLITTABLE_INTEGER, BLITTABLE_NULL,
    BLITTABLE_NUMBER_TEXT, BLITTABLE_OBJECT, BLITTABLE_STRING, BLITTABLE_TRUE, BlittableValue, blittable_at,
    blittable_count, blittable_decimal, blittable_double, blittable_get, blittable_root, blittable_string,
    json_write_double,
)
from pynori_core.sieve cimport value_passes

cdef enum:
    LOAD_STEPS = 32

ctypedef const char* Word
cdef Word[6] PART_NAMES = [b"Year", b"Month", b"Day", b"Hour", b"Minute", b"Second"]

cdef struct Evaluator:
    const Program* program
    Snapshot* snapshot
    BlittableValue slots[SLOTS_MAX]
    Text id
    bint is_undecided                  # Once it is set, all results for this document are meaningless.
    int64_t steps_left                 # for this document
    Arena scratch                      # is reset for each document
    Output text_scratch
    const uint8_t* loaded_id           # where the id of `loaded` is stored; NULL before this document's first load
    BlittableValue loaded
    HashTable kept                     # the bodies of loaded documents by their ids as written, while the arena lasts
    Arena kept_arena


cdef inline bint may_continue(Evaluator* evaluator) noexcept nogil:
    evaluator.steps_left -= 1
    evaluator.is_undecided |= evaluator.steps_left < 0
    return not evaluator.is_undecided


cdef uint8_t* scratch_take(Evaluator* evaluator, size_t size) noexcept nogil:
    cdef uint8_t* piece = <uint8_t*>arena_take(&evaluator.scratch, size, 1)
    evaluator.steps_left -= size // TEXT_BYTES_PER_STEP
    evaluator.is_undecided |= piece == NULL
    return piece


# ---- stored values. A missing one has the type 0.

cdef inline uint32_t item_count(const BlittableValue* items) noexcept nogil:
    """A loop takes anything but an array for its only item."""
    return blittable_count(items) if items.type == BLITTABLE_ARRAY else 1


cdef inline bint item_bind(Evaluator* evaluator, uint32_t slot, const BlittableValue* items,
                           uint32_t index) noexcept nogil:
    if blittable_at(items, index, &evaluator.slots[slot]) != OK:
        evaluator.slots[slot] = items[0]
    return may_continue(evaluator)


cdef inline void locate(Evaluator* evaluator, const Node* node, BlittableValue* value) noexcept nogil:
    if node.operator == OP_SLOT:
        value[0] = evaluator.slots[node.numbers[0]]
    else:
        step_take(evaluator, node, value)


cdef void step_take(Evaluator* evaluator, const Node* node, BlittableValue* value) noexcept nogil:
    cdef BlittableValue holder
    value[0] = node.constant
    if node.operator == OP_CONSTANT:
        return
    locate(evaluator, node.first, &holder)
    if node.operator == OP_MEMBER:
        path_follow(evaluator, &holder, node, value)
    elif node.operator == OP_ATTRIBUTE:
        if holder.type == BLITTABLE_NULL:
            value[0] = holder
        else:
            blittable_get(&holder, <const char*>node.name, node.name_size, value)
            evaluator.is_undecided |= holder.type != BLITTABLE_OBJECT or value.type == 0
    elif node.operator == OP_ENTRIES:
        evaluator.is_undecided |= holder.type == BLITTABLE_OBJECT
        if holder.type == BLITTABLE_ARRAY:
            value[0] = holder
    elif node.operator == OP_AT:
        blittable_at(&holder, node.numbers[0], value)
    elif node.operator == OP_LOAD:
        document_load(evaluator, &holder, value)
    else:
        evaluator.is_undecided = True  # Most metadata is not stored in the body.


cdef inline const uint8_t* name_end(const uint8_t* here, const uint8_t* end) noexcept nogil:
    while here < end and here[0] != c'.':
        here += 1
    return here


cdef void path_follow(Evaluator* evaluator, BlittableValue* holder, const Node* node,
                      BlittableValue* value) noexcept nogil:
    """Follow names with dots between them. If an object lacks one, the next dot is taken as a part of the name."""
    cdef const uint8_t* name = node.name
    cdef const uint8_t* stop = name + node.first_size
    cdef const uint8_t* end = name + node.name_size
    while may_continue(evaluator):
        if blittable_get(holder, <const char*>name, stop - name, value) == OK:
            if stop == end:
                return
            holder[0] = value[0]
            value[0] = node.constant
            name = stop + 1
        elif stop == end or holder.type != BLITTABLE_OBJECT:
            property_compute(evaluator, holder, name, end - name, value)
            return
        stop = name_end(stop + 1, end)


cdef void property_compute(Evaluator* evaluator, const BlittableValue* holder, const uint8_t* name, size_t size,
                           BlittableValue* value) noexcept nogil:
    """Compute the usual properties of C#, for the rest of a path that is not stored."""
    cdef const uint8_t* text = NULL
    cdef size_t text_size = 0
    cdef size_t first_size = name_end(name, name + size) - name
    cdef Timestamp time
    cdef int part
    if holder.type == BLITTABLE_OBJECT:
        evaluator.is_undecided |= is_size_name(name, first_size) or is_named(name, first_size, b"Keys") \
            or is_named(name, first_size, b"Values")
    elif holder.type == BLITTABLE_ARRAY and is_size_name(name, size):
        value.type = BLITTABLE_INTEGER
        value.integer = blittable_count(holder)
    elif holder.type == BLITTABLE_ARRAY or holder.type == BLITTABLE_STRING:
        blittable_string(holder, &text, &text_size)
        for part in range(<int>TIME_PARTS):
            if is_named(name, size, PART_NAMES[part]) and timestamp_read(text, text_size, &time) and time.is_strict \
                    and 1 < time.parts[<int>YEAR] < 9999:
                value.type = BLITTABLE_INTEGER
                value.integer = time.parts[part]
                return
        evaluator.is_undecided = True


cdef inline bint is_named(const uint8_t* name, size_t size, const char* word) noexcept nogil:
    return size == strlen(word) and not memcmp(name, word, size)


cdef inline bint is_size_name(const uint8_t* name, size_t size) noexcept nogil:
    return is_named(name, size, b"Count") or is_named(name, size, b"Length") \
        or is_named(name, size, b"count") or is_named(name, size, b"length")


cdef void body_copy(Evaluator* evaluator, const Item* item, BlittableValue* root) noexcept nogil:
    """Give the root of a copy of a body, which outlasts the reading of other rows."""
    cdef uint8_t* copy = scratch_take(evaluator, item.body_size)
    if copy != NULL:
        memcpy(copy, item.body, item.body_size)
        evaluator.is_undecided |= blittable_root(copy, item.body_size, root) != OK


cdef void body_keep(Evaluator* evaluator, Text id, uint64_t hash, const Item* item) noexcept nogil:
    """Keep a copy of a loaded body if there is room, since finding it takes longer than all else in a report."""
    cdef uint8_t* copy = <uint8_t*>arena_take(&evaluator.kept_arena, item.body_size, 1)
    if copy == NULL:
        return
    cdef Entry* entry = entry_for(&evaluator.kept, &evaluator.kept_arena, id.data, id.size, hash)
    if entry != NULL:
        memcpy(copy, item.body, item.body_size)
        (<Text*>(entry + 1))[0] = Text(copy, item.body_size)


cdef void document_find(Evaluator* evaluator, Text id, BlittableValue* document) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Item item
    cdef const Text* body
    cdef uint64_t hash = hash64(id.data, id.size, evaluator.program.seed)
    cdef Entry* entry = bucket_for(&evaluator.kept, id.data, id.size, hash).entry if evaluator.kept.count else NULL
    if entry != NULL:
        body = <const Text*>(entry + 1)
        evaluator.is_undecided |= blittable_root(body.data, body.size, document) != OK
        return
    cdef int code = snapshot_find(evaluator.snapshot, key, identifier_key(id.data, id.size, key), &item)
    if code == OK:
        body_copy(evaluator, &item, document)
        body_keep(evaluator, id, hash, &item)
    elif code != E_NOT_FOUND:
        evaluator.is_undecided = True


cdef void document_load(Evaluator* evaluator, const BlittableValue* id, BlittableValue* document) noexcept nogil:
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    blittable_string(id, &text, &size)
    if id.type != BLITTABLE_STRING or not 0 < size <= ID_SIZE_MAX or not may_continue(evaluator):
        return
    if text == evaluator.loaded_id:
        document[0] = evaluator.loaded
        return
    document_find(evaluator, Text(text, size), document)
    evaluator.steps_left -= LOAD_STEPS
    evaluator.loaded_id = text
    evaluator.loaded = document[0]


# ---- cells

cdef void real_to_number(Evaluator* evaluator, double real, Cell* cell) noexcept nogil:
    """Give the shortest decimal that stands for a double."""
    cdef Output* text = &evaluator.text_scratch
    output_clear(text)
    json_write_double(text, real)
    if not isfinite(real) or text.failure != OK or not number_parse(text.data, text.size, cell):
        evaluator.is_undecided = True
        cell_set(cell, MISSING, 0)


cdef inline void cell_of(Evaluator* evaluator, const BlittableValue* value, bint has_floats, Cell* cell) noexcept nogil:
    cdef size_t size = 0
    cell_set(cell, MISSING, 0)
    if value.type == BLITTABLE_STRING:
        cell.kind = STRING
        blittable_string(value, &cell.text, &size)
        cell.size = <uint32_t>size
        evaluator.steps_left -= size // TEXT_BYTES_PER_STEP
    elif value.type == BLITTABLE_INTEGER:
        cell_set(cell, NUMBER, value.integer)
    elif value.type >= BLITTABLE_OBJECT:
        cell_set(cell, CONTAINER, blittable_count(value))
    elif value.type >= BLITTABLE_DECIMAL:
        number_of(evaluator, value, has_floats, cell)
    elif value.type >= BLITTABLE_FALSE:
        cell_set(cell, BOOLEAN, value.type == BLITTABLE_TRUE)
    elif value.type == BLITTABLE_NULL:
        cell.kind = NULL_VALUE


cdef void number_of(Evaluator* evaluator, const BlittableValue* value, bint has_floats, Cell* cell) noexcept nogil:
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef int64_t digits = 0
    cdef int scale = 0
    blittable_string(value, &text, &size)
    evaluator.steps_left -= size
    if has_floats:
        cell.kind = FLOAT
        evaluator.is_undecided |= blittable_double(value, &cell.real) != OK or not isfinite(cell.real)
        if value.type == BLITTABLE_NUMBER_TEXT:  # Python reads these two spellings as integers.
            evaluator.is_undecided |= memchr(text, c'.', size) == NULL and memchr(text, c'e', size) == NULL
        elif value.type == BLITTABLE_DOUBLE:
            evaluator.is_undecided |= cell.real == floor(cell.real)
    elif blittable_decimal(value, &digits, &scale) == OK:
        cell_set(cell, NUMBER, digits)
        cell.size = scale
    elif evaluator.program.is_python:  # A Decimal keeps an exponent and the sign of a zero.
        evaluator.is_undecided = True
    elif value.type == BLITTABLE_DOUBLE:
        blittable_double(value, &cell.real)
        real_to_number(evaluator, cell.real, cell)
    else:
        evaluator.is_undecided |= not number_parse(text, size, cell)


cdef inline void evaluate(Evaluator* evaluator, const Node* node, Cell* cell) noexcept nogil:
    if not may_continue(evaluator):
        cell_set(cell, MISSING, 0)
    elif node.is_known:
        cell[0] = node.cell
    else:
        compute(evaluator, node, cell)


cdef void compute(Evaluator* evaluator, const Node* node, Cell* cell) noexcept nogil:
    cdef BlittableValue value
    cdef Cell second
    if node.operator == OP_SLOT:
        cell_of(evaluator, &evaluator.slots[node.numbers[0]], evaluator.program.is_python, cell)
    elif node.operator < OP_ID:
        locate(evaluator, node, &value)
        cell_of(evaluator, &value, evaluator.program.is_python, cell)
    elif node.operator == OP_DECIMAL:
        locate(evaluator, node.first, &value)
        cell_of(evaluator, &value, False, cell)
    elif node.operator == OP_ID:
        cell[0] = Cell(STRING, <uint32_t>evaluator.id.size, 0, 0, evaluator.id.data)
    elif node.operator >= OP_ADD:
        evaluate(evaluator, node.first, cell)
        evaluate(evaluator, node.first.next, &second)
        if evaluator.program.is_python:
            python_operator_apply(evaluator, node.operator, cell, &second)
        else:
            operator_apply(evaluator, node.operator, cell, &second)
    else:
        evaluate(evaluator, node.first, cell)
        function_apply(evaluator, node, cell)


cdef void operator_apply(Evaluator* evaluator, Operator operator, Cell* first, Cell* second) noexcept nogil:
    if first.kind != NUMBER or second.kind != NUMBER or (operator == OP_DIVIDE and second.digits == 0):
        cell_set(first, NULL_VALUE, 0)
    elif operator == OP_DIVIDE:
        real_to_number(evaluator, real_of(first) / real_of(second), first)
    elif operator == OP_MULTIPLY:
        evaluator.is_undecided |= not number_multiply(first, second)
    else:
        if operator == OP_SUBTRACT:
            second.digits = -second.digits
        evaluator.is_undecided |= not number_add(first, second)


cdef void python_operator_apply(Evaluator* evaluator, Operator operator, Cell* first, Cell* second) noexcept nogil:
    if not ((is_numeric(first) or first.kind == NULL_VALUE) and (is_numeric(second) or second.kind == NULL_VALUE)):
        evaluator.is_undecided = True
    elif first.kind == NULL_VALUE or second.kind == NULL_VALUE:
        cell_set(first, NULL_VALUE, 0)
    elif first.kind == NUMBER and second.kind == NUMBER and operator != OP_DIVIDE:
        operator_apply(evaluator, operator, first, second)
        evaluator.is_undecided |= not is_short(first.digits)  # The context of decimals may round more digits.
    elif operator == OP_DIVIDE and real_of(second) == 0:
        cell_set(first, NULL_VALUE, 0)
    else:
        evaluator.is_undecided |= not (is_exact_as_real(first) and is_exact_as_real(second))
        first.real = reals_apply(operator, real_of(first), real_of(second))
        first.kind = FLOAT
        evaluator.is_undecided |= not isfinite(first.real)


cdef inline double reals_apply(Operator operator, double first, double second) noexcept nogil:
    if operator == OP_ADD:
        return first + second
    if operator == OP_SUBTRACT:
        return first - second
    return first * second if operator == OP_MULTIPLY else first / second


cdef inline void time_recognize(Cell* cell) noexcept nogil:
    cdef Timestamp time
    if cell.kind == STRING and timestamp_read(cell.text, cell.size, &time) and time.is_strict:
        cell.kind = TIME
        cell.digits = time.ticks


cdef void function_apply(Evaluator* evaluator, const Node* node, Cell* cell) noexcept nogil:
    """Replace the first operand of a function with its result."""
    cdef Timestamp time
    if node.operator == OP_TIME:
        time_recognize(cell)
    elif node.operator == OP_LOWER:
        string_lower(evaluator, cell)
    elif node.operator == OP_FLOAT:
        if cell.kind == NUMBER:
            evaluator.is_undecided |= not is_exact_as_real(cell)
            cell.real = real_of(cell)
            cell.kind = FLOAT
    elif node.operator == OP_COALESCE:
        if cell.kind <= NULL_VALUE:
            evaluate(evaluator, node.first.next, cell)
    elif node.operator == OP_PART and cell.kind == STRING and timestamp_read(cell.text, cell.size, &time):
        cell_set(cell, NUMBER, time.parts[node.numbers[0]])
    elif node.operator == OP_LENGTH and cell.kind >= STRING:
        cell_set(cell, NUMBER, cell.digits if cell.kind == CONTAINER else character_count(cell))
    elif node.operator == OP_SUBSTRING and cell.kind == STRING:
        string_cut(cell, node.numbers[0], node.numbers[1])
    elif node.operator == OP_FLOOR and cell.kind == NUMBER:
        number_floor(cell)
    else:
        evaluator.is_undecided |= evaluator.program.is_python and cell.kind != NULL_VALUE
        cell_set(cell, NULL_VALUE, 0)


cdef void string_lower(Evaluator* evaluator, Cell* cell) noexcept nogil:
    cdef uint8_t* lowered = scratch_take(evaluator, 2 * <size_t>cell.size) if cell.kind == STRING else NULL
    if lowered != NULL:
        cell.size = <uint32_t>identifier_key(cell.text, cell.size, lowered)
        cell.text = lowered


cdef uint32_t character_count(const Cell* string) noexcept nogil:
    cdef uint32_t count = 0
    cdef uint32_t offset
    for offset in range(string.size):
        count += string.text[offset] & 0xC0 != 0x80
    return count


cdef inline uint32_t characters_skip(const Cell* string, uint32_t offset, uint32_t count) noexcept nogil:
    while count and offset < string.size:
        offset += 1
        count -= offset == string.size or string.text[offset] & 0xC0 != 0x80
    return offset


cdef void string_cut(Cell* string, uint32_t start, uint32_t count) noexcept nogil:
    cdef uint32_t offset = characters_skip(string, 0, start)
    string.size = characters_skip(string, offset, count) - offset
    string.text += offset


cdef void constants_evaluate(Evaluator* evaluator, Node* node) noexcept nogil:
    """Compute the constants in a list of trees once, instead of for each document."""
    while node != NULL:
        constants_evaluate(evaluator, node.first)
        if node.operator == OP_CONSTANT or (node.operator == OP_TIME and node.first.is_known):
            evaluator.is_undecided = False
            evaluator.steps_left = 1 << 30
            evaluate(evaluator, node, &node.cell)
            # A long string counts as steps each time that it is used.
            node.is_known = not evaluator.is_undecided and node.cell.size <= <uint32_t>TEXT_BYTES_PER_STEP
        node = node.next


# ---- conditions

cdef bint holds(Evaluator* evaluator, const Node* node) noexcept nogil:
    cdef const Node* operand = node.first
    cdef BlittableValue items
    cdef uint32_t index
    if not may_continue(evaluator):
        return False
    if node.operator == OP_NOT:
        return not holds(evaluator, operand)
    if node.operator == OP_ANY:
        locate(evaluator, operand, &items)
        for index in range(item_count(&items)):
            if not item_bind(evaluator, node.numbers[0], &items, index) or holds(evaluator, operand.next):
                return True
        return False
    if node.operator == OP_INDEXED:
        return index_finds(evaluator, node)
    if node.operator > OP_OR:
        return test_holds(evaluator, node)
    while operand != NULL:
        if holds(evaluator, operand) == (node.operator == OP_OR):
            return node.operator == OP_OR
        operand = operand.next
    return node.operator == OP_AND


cdef bint index_finds(Evaluator* evaluator, const Node* node) noexcept nogil:
    cdef BlittableValue value
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    locate(evaluator, node.first, &value)
    blittable_string(&value, &text, &size)
    output_clear(&evaluator.text_scratch)
    cdef bint has_passed = value_passes(node.test, &value, &evaluator.text_scratch)
    evaluator.is_undecided |= evaluator.text_scratch.failure != OK
    evaluator.steps_left -= blittable_count(&value) + (size + evaluator.text_scratch.size) // TEXT_BYTES_PER_STEP
    return has_passed


cdef bint test_holds(Evaluator* evaluator, const Node* node) noexcept nogil:
    cdef const Node* operand = node.first.next
    cdef Cell first, second
    evaluate(evaluator, node.first, &first)
    if node.operator == OP_EXISTS:
        return first.kind != MISSING
    if node.operator == OP_IN:
        while operand != NULL:
            evaluate(evaluator, operand, &second)
            if cells_compare(&first, &second) == 0:
                return True
            operand = operand.next
        return False
    evaluate(evaluator, operand, &second)
    if node.operator <= OP_AT_MOST:
        return first.kind > BOOLEAN and cells_compare(&first, &second) < <int>(node.operator == OP_AT_MOST)
    if first.kind != STRING or second.kind != STRING or second.size > first.size:
        return False
    return not memcmp(first.text + (first.size - second.size) * (node.operator == OP_ENDS), second.text, second.size)
