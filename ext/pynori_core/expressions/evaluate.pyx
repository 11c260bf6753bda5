"""Computes the value of a program's node, by recursion over its operands.

`evaluate` dispatches on the node's operation, and counts one step for it. A node's fields `a`, `b` and `c` hold its
operands, whose meaning for each operation the table in program.pyx gives. The later sections load other documents,
and run the LINQ methods that take a lambda, by binding each item to a variable and evaluating the body.

A document is a FIELD_OBJECT value whose `text` and `size` hold its id, and whose `integer` is the time of its last
change. Its metadata is the same with `number` set to 1. A *mark* wraps a value with an instruction for the index: a
boost, a point, a shape, a field name or options. A *reference* records the id of a document that the program asked
for.
"""

from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport E_CONFLICT, E_NOT_FOUND, E_NO_MEMORY, OK, arena_take, error_clear, error_set, hash64
from pynori_core.documents cimport (
    ID_KEY_SIZE_MAX, ID_SIZE_MAX, ITEM_DOCUMENT, Item, identifier_key, item_keep, snapshot_find,
)
from pynori_core.encoding cimport (
    BLITTABLE_OBJECT, FIELD_ARRAY, FIELD_INTEGER, FIELD_MISSING, FIELD_OBJECT, FIELD_STRING, FIELD_TRUE, blittable_at,
    blittable_get, blittable_root,
)

cdef enum:
    VALUES_KEPT = 256              # variables beyond this are given back with the evaluation
    STEP_BYTES = 128               # of a string, which take about as long as a step


# ---- evaluating values

cdef int evaluate(Evaluation* e, uint32_t index, FieldValue* out) noexcept nogil:
    """The value of a node. Steps are counted here; what an operation looks at beyond, it counts itself."""
    cdef const Node* node = &e.code.nodes[index]
    cdef FieldValue left
    cdef uint32_t operation = node.operation
    cdef int code
    if e.work.steps_left == 0:
        e.work.position = node.position
        return work_fail(&e.work, b"the evaluation exceeds the limit of steps for one document")
    e.work.steps_left -= 1
    if operation == OP_VARIABLE:
        out[0] = e.variables[node.number]
        return OK
    if operation == OP_MEMBER:
        return evaluate_member(e, node, out)
    if operation <= OP_TEXT:
        return evaluate_constant(e, node, out)
    if operation == OP_COMPARE:
        return evaluate_compare(e, node, out)
    if operation == OP_ARITHMETIC:
        return evaluate_arithmetic(e, node, out)
    if operation <= OP_COALESCE:
        return evaluate_choice(e, node, out)
    if operation == OP_CAST:
        code = evaluate(e, node.a, &left)
        if code != OK:
            return code
        e.work.position = node.position
        return value_cast(&e.work, node.flags, &left, out)
    if operation == OP_RECORD or operation == OP_ARRAY:
        return evaluate_list(e, node, index, out)
    if operation == OP_CALL:
        return evaluate_call(e, node, out)
    if operation == OP_SEQUENCE:
        return evaluate_sequence(e, node, out)
    if operation == OP_LOAD:
        return evaluate_load(e, node, out)
    if operation == OP_MARK:
        return evaluate_mark(e, node, out)
    return evaluate_statement(e, node, out)


cdef inline void charge(Evaluation* e, const FieldValue* value) noexcept nogil:
    """A loop of a routine may read a long string at each step, so there its length counts."""
    if e.call_depth and contents_of(value).kind == FIELD_STRING:
        e.work.steps_left -= min(e.work.steps_left, contents_of(value).size // STEP_BYTES)


cdef int evaluate_constant(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    cdef uint64_t bits = <uint64_t>node.a | (<uint64_t>node.b << 32)
    cdef double number
    cdef const TextPlace* place
    if node.operation == OP_NULL:
        set_null(out)
    elif node.operation == OP_BOOL:
        set_bool(out, node.a != 0)
    elif node.operation == OP_INTEGER:
        set_integer(out, <int64_t>bits)
    elif node.operation == OP_DOUBLE:
        memcpy(&number, &bits, 8)
        set_double(out, number)
    elif node.operation == OP_DECIMAL:
        out.kind = VALUE_DECIMAL
        out.integer = <int64_t>bits
        out.size = node.c
        out.blittable.type = 0
    else:
        place = &e.code.texts[node.a]
        set_text(out, e.code.text_bytes + place.offset, place.size)
    return OK


cdef int evaluate_member(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    cdef const Node* inner = &e.code.nodes[node.a]
    cdef const TextPlace* name = &e.code.texts[node.b]
    cdef FieldValue source
    cdef int code
    if inner.operation == OP_VARIABLE:
        return member_of(e, &e.variables[inner.number], name, node, out)
    code = evaluate(e, node.a, &source)
    if code != OK:
        return code
    return member_of(e, &source, name, node, out)


cdef int member_of(Evaluation* e, const FieldValue* source, const TextPlace* name, const Node* node,
                   FieldValue* out) noexcept nogil:
    cdef BlittableValue found
    cdef const uint8_t* text = e.code.text_bytes + name.offset
    cdef const Node* record
    cdef uint32_t index
    if source.kind == FIELD_OBJECT:
        if blittable_get(&source.blittable, <const char*>text, name.size, &found) == OK:
            set_blittable(out, &found)
            if source.size and name.size == 9 and found.type == BLITTABLE_OBJECT and source.number == 0 and (
                    memcmp(text, b"@metadata", 9) == 0):
                metadata_of(source, out)
            return OK
        if source.size:
            return document_member(e, source, text, name.size, node.number, out)
    elif source.kind == VALUE_RECORD:
        record = &e.code.nodes[source.integer]
        for index in range(record.b):
            if e.code.words[record.a + 2 * index] == node.b:
                out[0] = list_items(source)[index]
                return OK
    elif node.flags & MEMBER_OF_EACH and (source.kind == FIELD_ARRAY or source.kind == VALUE_LIST):
        return member_of_each(e, source, name, node, out)
    if node.number:
        e.work.position = node.position
        charge(e, source)
        return value_property(&e.work, node.number, source, out)
    set_missing(out)
    return OK


cdef int document_member(Evaluation* e, const FieldValue* source, const uint8_t* name, size_t name_size, int property,
                         FieldValue* out) noexcept nogil:
    """Look up a member that a document or its metadata has without storing it, such as the id."""
    cdef FieldValue ticks
    set_missing(out)
    if source.number == 0:
        if property == PROPERTY_ID:
            set_text(out, source.text, source.size)
        elif property == PROPERTY_LENGTH:
            return value_property(&e.work, property, source, out)
        elif name_size == 9 and memcmp(name, b"@metadata", 9) == 0:
            metadata_of(source, out)
    elif name_size == 3 and memcmp(name, b"@id", 3) == 0:
        set_text(out, source.text, source.size)
    elif name_size == 14 and memcmp(name, b"@last-modified", 14) == 0 and source.integer:
        set_ticks(&ticks, VALUE_DATE, source.integer, True)
        return value_plain(&e.work, &ticks, out)
    return OK


cdef void metadata_of(const FieldValue* document, FieldValue* out) noexcept nogil:
    """Return the document's @metadata, or an empty object, tagged with the document's id and time of change."""
    cdef BlittableValue found
    found = document.blittable
    if blittable_get(&document.blittable, b"@metadata", 9, &found) != OK or found.type != BLITTABLE_OBJECT:
        found.type = BLITTABLE_OBJECT
        found.offset = 0
    set_blittable(out, &found)
    out.text = document.text
    out.size = document.size
    out.integer = document.integer
    out.number = 1


cdef int member_of_each(Evaluation* e, const FieldValue* source, const TextPlace* name, const Node* node,
                        FieldValue* out) noexcept nogil:
    """The member of each item, arrays within arrays laid flat; items without it are left out."""
    cdef FieldValue* items
    cdef FieldValue item
    cdef FieldValue inner
    cdef Walk walk
    cdef Walk inner_walk
    cdef size_t count = 0
    cdef size_t capacity
    cdef size_t index
    cdef size_t place
    cdef int code = walk_open(&e.work, source, &walk)
    if code != OK:
        return code
    capacity = walk.count
    items = take_values(&e.work, capacity)
    if items == NULL:
        return work_no_memory(&e.work)
    for index in range(walk.count):
        if e.work.steps_left == 0:
            return work_fail(&e.work, b"the evaluation exceeds the limit of steps for one document")
        e.work.steps_left -= 1
        code = walk_item(&e.work, &walk, index, &item)
        if code == OK:
            code = member_of_item(e, &item, name, node, &inner)
        if code == OK and inner.kind != FIELD_ARRAY:
            if inner.kind == FIELD_MISSING:
                continue
            set_list(&item, VALUE_LIST, &inner, 1)
        else:
            item = inner
        if code == OK:
            code = walk_open(&e.work, &item, &inner_walk)
        if code == OK:
            code = make_room(e, &items, count, inner_walk.count, &capacity)
        if code != OK:
            return code
        for place in range(inner_walk.count):
            code = walk_item(&e.work, &inner_walk, place, &items[count])
            count += 1
            if code != OK:
                return code
    set_list(out, VALUE_LIST, items, count)
    return OK


cdef int member_of_item(Evaluation* e, const FieldValue* item, const TextPlace* name, const Node* node,
                        FieldValue* out) noexcept nogil:
    """One level of member_of: an item that is an array itself has no members here, so nothing recurses."""
    if item.kind == FIELD_ARRAY or item.kind == VALUE_LIST:
        set_missing(out)
        return OK
    return member_of(e, item, name, node, out)


cdef int make_room(Evaluation* e, FieldValue** items, size_t count, size_t more, size_t* capacity) noexcept nogil:
    cdef FieldValue* grown
    if count + more <= capacity[0]:
        return OK
    if count + more > SEQUENCE_ITEMS_MAX:
        return work_fail(&e.work, b"a sequence exceeds the limit of items for one evaluation")
    capacity[0] = 2 * (count + more)
    grown = take_values(&e.work, capacity[0])
    if grown == NULL:
        return work_no_memory(&e.work)
    memcpy(grown, items[0], count * sizeof(FieldValue))
    items[0] = grown
    return OK


cdef int evaluate_compare(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    cdef FieldValue left
    cdef FieldValue right
    cdef int code = evaluate(e, node.a, &left)
    if code == OK:
        code = evaluate(e, node.b, &right)
    if code != OK:
        return code
    e.work.position = node.position
    if node.c:
        charge(e, &right)
    if node.c and (is_number(&left) or is_number(&right)):
        character_code(&left)
        character_code(&right)
    if node.flags & COMPARE_TERMS:
        return compare_terms(e, node, &left, &right, out)
    set_bool(out, order_holds(node.number, &left, value_order(&e.work, &left, &right, node.flags)))
    return OK


cdef inline bint order_holds(uint32_t kind, const FieldValue* left, int order) noexcept nogil:
    if kind == COMPARE_EQUAL:
        return order == 0
    if kind == COMPARE_NOT_EQUAL:
        return order != 0
    if order == INCOMPARABLE or is_nothing(left):
        return False
    if kind == COMPARE_LESS:
        return order < 0
    if kind == COMPARE_LESS_EQUAL:
        return order <= 0
    if kind == COMPARE_GREATER:
        return order > 0
    return order >= 0


cdef int compare_terms(Evaluation* e, const Node* node, const FieldValue* left, const FieldValue* right,
                       FieldValue* out) noexcept nogil:
    """Test whether the left value or any of its items satisfies the comparison; for `!=`, whether all differ."""
    cdef FieldValue values
    cdef size_t index
    cdef uint32_t flags = node.flags
    cdef int code
    if left.kind != FIELD_ARRAY and left.kind != VALUE_LIST:
        set_bool(out, left.kind != FIELD_MISSING
                 and order_holds(node.number, left, value_order(&e.work, left, right, flags)))
        return OK
    code = terms_of(&e.work, left, &values)
    if code != OK:
        return code
    if node.number <= COMPARE_NOT_EQUAL:
        set_bool(out, values.size != 0
                 and equals_any(&e.work, &values, right, flags) == (node.number == COMPARE_EQUAL))
        return OK
    for index in range(values.size):
        if order_holds(node.number, &list_items(&values)[index],
                       value_order(&e.work, &list_items(&values)[index], right, flags)):
            set_bool(out, True)
            return OK
    set_bool(out, False)
    return OK


cdef int evaluate_arithmetic(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    cdef FieldValue left
    cdef FieldValue right
    cdef int code = evaluate(e, node.a, &left)
    if code == OK:
        code = evaluate(e, node.b, &right)
    if code != OK:
        return code
    e.work.position = node.position
    if node.c:
        return typed_arithmetic(&e.work, node.flags, &left, &right, out)
    if is_nothing(&right) and node.number and is_number(&left):
        set_integer(&right, 0)
    return value_arithmetic(&e.work, node.flags, &left, &right, out)


cdef int typed_arithmetic(Work* work, int operation, FieldValue* left, FieldValue* right,
                          FieldValue* out) noexcept nogil:
    """Apply an operator as typed C# does: `+` with a string concatenates, and otherwise characters are numbers."""
    cdef Writing joined = writing_open(work)
    if operation == ARITHMETIC_ADD and not adds_times(left, right) and (
            (left.kind == FIELD_STRING and not is_character(left))
            or (right.kind == FIELD_STRING and not is_character(right)) or is_nothing(left) and is_character(right)):
        write_typed(&joined, left)
        write_typed(&joined, right)
        return writing_close(&joined, out)
    character_code(left)
    character_code(right)
    return value_arithmetic(work, operation, left, right, out)


cdef inline void character_code(FieldValue* value) noexcept nogil:
    cdef size_t at = 0
    if is_character(value):
        set_integer(value, next_character(value.text, value.size, &at))


cdef int evaluate_choice(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    """Index, metadata, id, !, -, &&, ||, ?:, ??."""
    cdef FieldValue left
    cdef uint32_t operation = node.operation
    cdef int code = evaluate(e, node.a, &left)
    if code != OK:
        return code
    if operation == OP_AND or operation == OP_OR:
        if (left.kind == FIELD_TRUE) == (operation == OP_OR):
            set_bool(out, operation == OP_OR)
            return OK
        code = evaluate(e, node.b, &left)
        set_bool(out, left.kind == FIELD_TRUE)
        return code
    if operation == OP_NOT:
        set_bool(out, left.kind != FIELD_TRUE)
        return OK
    if operation == OP_CONDITIONAL:
        return evaluate(e, node.b if left.kind == FIELD_TRUE else node.c, out)
    if operation == OP_COALESCE:
        if is_nothing(&left):
            return evaluate(e, node.b, out)
        out[0] = left
        return OK
    e.work.position = node.position
    if operation == OP_NEGATE:
        return value_negate(&e.work, &left, out)
    if operation == OP_INDEX:
        return evaluate_index(e, node, &left, out)
    if left.kind == FIELD_OBJECT and left.size and left.number == 0:
        if operation == OP_ID:
            set_text(out, left.text, left.size)
        else:
            metadata_of(&left, out)
    elif is_nothing(&left) or left.kind == FIELD_OBJECT:
        set_missing(out)
    else:
        return work_fail(&e.work, b"only a document has an id and metadata")
    return OK


cdef int evaluate_index(Evaluation* e, const Node* node, const FieldValue* source, FieldValue* out) noexcept nogil:
    cdef FieldValue key
    cdef BlittableValue found
    cdef const FieldValue* group
    cdef int code = evaluate(e, node.b, &key)
    if code != OK:
        return code
    if has_keys(mutable_of(source)):
        return mutable_look_up(&e.work, mutable_of(source), key, out)
    source = contents_of(source)
    charge(e, source)
    set_missing(out)
    if key.kind == FIELD_STRING and source.kind == FIELD_OBJECT:
        if source.size and source.number == 0 and key.size == 9 and memcmp(key.text, b"@metadata", 9) == 0:
            metadata_of(source, out)
        elif blittable_get(&source.blittable, <const char*>key.text, key.size, &found) == OK:
            set_blittable(out, &found)
        elif source.size:
            return document_member(e, source, key.text, key.size, PROPERTY_NONE, out)
        return OK
    if key.kind == FIELD_INTEGER and source.kind == FIELD_ARRAY:
        if key.integer >= 0 and blittable_at(&source.blittable, <size_t>key.integer, &found) == OK:
            set_blittable(out, &found)
        return OK
    if key.kind == FIELD_INTEGER and source.kind == VALUE_LIST:
        if 0 <= key.integer < <int64_t>source.size:
            out[0] = list_items(source)[key.integer]
        return OK
    if is_nothing(source) or is_nothing(&key):
        return OK
    if key.kind == FIELD_INTEGER and source.kind == FIELD_STRING:
        character_at(source, key.integer, out)
        return OK
    if key.kind == FIELD_STRING and source.kind == VALUE_LIST and source.size and capture_of(list_items(source)):
        group = group_named(list_items(source), source.size, Pattern(key.text, key.size))
        if group != NULL:
            out[0] = group[0]
        return OK
    if source.kind == VALUE_DICTIONARY or source.kind == FIELD_OBJECT:
        return look_up(&e.work, source, &key, out)
    return work_fail_kind(&e.work, b"%s cannot be indexed with this key", source)


cdef int evaluate_list(Evaluation* e, const Node* node, uint32_t index, FieldValue* out) noexcept nogil:
    cdef FieldValue* items = take_values(&e.work, node.b)
    cdef uint32_t width = 2 if node.operation == OP_RECORD else 1
    cdef uint32_t place
    cdef int code
    if items == NULL:
        return work_no_memory(&e.work)
    for place in range(node.b):
        code = evaluate(e, e.code.words[node.a + width * place + width - 1], &items[place])
        if code != OK:
            return code
    set_list(out, VALUE_RECORD if width == 2 else VALUE_LIST, items, node.b)
    out.integer = index
    out.number = node.c
    return OK


cdef int evaluate_call(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    cdef FieldValue few[3]
    cdef FieldValue* arguments = few
    cdef bint has_mutable = False
    cdef uint32_t place
    cdef int code
    if node.b > 3:
        arguments = take_values(&e.work, node.b)
        if arguments == NULL:
            return work_no_memory(&e.work)
    for place in range(node.b):
        code = evaluate(e, e.code.words[node.a + place], &arguments[place])
        if code != OK:
            return code
        if node.number < CALL_MATCH:
            charge(e, &arguments[place])
        has_mutable |= arguments[place].kind == VALUE_MUTABLE
    e.work.position = node.position
    if has_mutable and node.number < CALL_MUTABLE and node.number != CALL_PAIR:
        if has_keys(mutable_of(arguments)) and (node.number == CALL_CONTAINS or node.number == CALL_CONTAINS_KEY):
            code = mutable_look_up(&e.work, mutable_of(arguments), arguments[1], out)
            set_bool(out, out.kind != FIELD_MISSING)
            return code
        for place in range(node.b):
            arguments[place] = contents_of(&arguments[place])[0]
    return call_function(&e.work, node.number, node.flags, arguments, node.b, out)


cdef int evaluate_mark(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    cdef MarkedValue* marked = <MarkedValue*>arena_take(&e.work.arena, sizeof(MarkedValue), 8)
    cdef int code
    if marked == NULL:
        return work_no_memory(&e.work)
    memset(marked, 0, sizeof(MarkedValue))
    marked.mark = node.flags
    code = evaluate(e, node.a, &marked.value)
    if code == OK and node.b != NO_OPERAND:
        code = evaluate(e, node.b, &marked.second)
    if code != OK:
        return code
    e.work.position = node.position
    set_missing(out)
    marked.value = contents_of(&marked.value)[0]
    if marked.mark == MARK_BOOST:
        if not is_number(&marked.second):
            return work_fail_kind(&e.work, b"a boost must be a number, got %s", &marked.second)
        marked.number = value_number(&marked.second)
    elif marked.mark == MARK_POINT:
        if is_nothing(&marked.value) or is_nothing(&marked.second):
            return OK
        if value_cast(&e.work, CAST_DOUBLE, &marked.value, &marked.value) != OK or (
                value_cast(&e.work, CAST_DOUBLE, &marked.second, &marked.second) != OK):
            error_clear(&e.work.error)
            return work_fail(&e.work, b"latitude and longitude must be numbers")
    elif marked.mark == MARK_FIELD:
        if marked.second.kind != FIELD_STRING or marked.second.size == 0:
            return work_fail_kind(&e.work, b"a field name must be a non-empty string, got %s", &marked.second)
    elif is_nothing(&marked.value):
        return OK
    out.kind = VALUE_MARKED
    out.text = <const uint8_t*>marked
    out.size = 1
    out.blittable.type = 0
    return OK


# ---- other documents

cdef void document_input(FieldValue* out, const BlittableValue* root, const uint8_t* id, size_t id_size,
                         uint64_t last_modified) noexcept nogil:
    set_blittable(out, root)
    if root.type == BLITTABLE_OBJECT:
        out.text = id
        out.size = id_size
        out.integer = <int64_t>last_modified


cdef int note_reference(Evaluation* e, const FieldValue* id, const FieldValue* collection) noexcept nogil:
    cdef Reference* reference = <Reference*>arena_take(&e.work.arena, sizeof(Reference), 8)
    if reference == NULL:
        return work_no_memory(&e.work)
    memset(reference, 0, sizeof(Reference))
    reference.id = id.text
    reference.id_size = id.size
    if collection.kind == FIELD_STRING:
        reference.collection = collection.text
        reference.collection_size = collection.size
    reference.next = e.references
    e.references = reference
    return OK


cdef ExpandedDocument** expanded_link(Evaluation* e, const uint8_t* key, size_t key_size) noexcept nogil:
    """Return the link to the expanded document with a key, or the empty link where it belongs."""
    cdef ExpandedDocument** link = &e.expanded
    cdef uint64_t path = hash64(key, key_size, 0)
    while link[0] != NULL and (link[0].key_size != key_size or memcmp(link[0] + 1, key, key_size) != 0):
        link = &link[0].children[path & 1]
        path >>= 1
    return link


cdef int load_item(Evaluation* e, const uint8_t* key, size_t key_size, Item* item) noexcept nogil:
    """As `snapshot_find`, with a body that lasts until the next run. A run expands each document only once."""
    cdef ExpandedDocument** link = expanded_link(e, key, key_size)
    cdef ExpandedDocument* document = link[0]
    if document != NULL:
        item[0] = document.item
        return OK
    cdef int code = snapshot_find(e.snapshot, key, key_size, item)
    if code != OK or item.compressed_size == 0:
        return code
    document = <ExpandedDocument*>arena_take(&e.expanded_arena, sizeof(ExpandedDocument) + key_size, 8)
    if document == NULL or not item_keep(item, &e.expanded_arena):
        error_set(&e.snapshot.txn.error, E_NO_MEMORY, b"no memory to decompress a document")
        return E_NO_MEMORY
    memset(document, 0, sizeof(ExpandedDocument))
    document.item = item[0]
    document.key_size = key_size
    memcpy(document + 1, key, key_size)
    link[0] = document
    return OK


cdef int load_one(Evaluation* e, const Node* node, const FieldValue* id, const FieldValue* collection,
                  FieldValue* out) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX + 8]
    cdef BlittableValue root
    cdef Item item
    cdef int code
    set_missing(out)
    if id.kind != FIELD_STRING:
        return OK if is_nothing(id) else work_fail_kind(&e.work, b"a document id must be a string, got %s", id)
    if id.size == 0 or id.size > ID_SIZE_MAX:
        return OK
    code = OK if node.flags & LOAD_UNFOLLOWED else note_reference(e, id, collection)
    if code != OK or e.snapshot == NULL:
        return code
    if collection.kind == FIELD_STRING and is_word(collection, b"@compare-exchange", 17):
        return OK                  # its key is no id, and may fall into the bucket of another shard
    code = load_item(e, key, identifier_key(id.text, id.size, key), &item)
    if code == E_NOT_FOUND or code == E_CONFLICT:
        error_clear(&e.snapshot.txn.error)
        return OK
    if code != OK:
        e.work.error = e.snapshot.txn.error
        e.work.error.code = code
        return code
    if item.header.kind == ITEM_DOCUMENT and blittable_root(item.body, item.body_size, &root) == OK and (
            belongs_to(&root, collection)):
        document_input(out, &root, item.id, item.header.id_size, item.header.last_modified)
    return OK


cdef bint belongs_to(const BlittableValue* document, const FieldValue* collection) noexcept nogil:
    """An index follows the collections that it names, and documents without one. So it must not see any other."""
    cdef BlittableValue metadata, found
    cdef FieldValue own
    if collection.kind != FIELD_STRING or is_word(collection, b"@all_docs", 9):
        return True
    if blittable_get(document, b"@metadata", 9, &metadata) != OK or metadata.type != BLITTABLE_OBJECT or (
            blittable_get(&metadata, b"@collection", 11, &found) != OK):
        return True
    set_blittable(&own, &found)
    return own.kind != FIELD_STRING or own.size == 0 or folded_order(&own, collection) == 0 or (
        is_word(&own, b"@empty", 6))


cdef int evaluate_load(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    cdef FieldValue id
    cdef FieldValue collection
    cdef FieldValue* items
    cdef Walk walk
    cdef size_t index
    cdef int code = evaluate(e, node.a, &id)
    set_missing(&collection)
    if code == OK and node.b != NO_OPERAND:
        code = evaluate(e, node.b, &collection)
    if code != OK:
        return code
    e.work.position = node.position
    id = contents_of(&id)[0]
    if id.kind != FIELD_ARRAY and id.kind != VALUE_LIST:
        return load_one(e, node, &id, &collection, out)
    code = walk_open(&e.work, &id, &walk)
    items = take_values(&e.work, walk.count)
    if items == NULL:
        return work_no_memory(&e.work)
    for index in range(walk.count):
        if code == OK:
            code = walk_item(&e.work, &walk, index, &id)
        if code == OK:
            code = load_one(e, node, &id, &collection, &items[index])
    set_list(out, VALUE_LIST, items, walk.count)
    return code


# ---- sequences with lambdas

# What the loops below share.
cdef struct Loop:
    const Node* node
    Walk walk
    FieldValue* item               # the variable
    FieldValue* position           # the next variable


cdef inline int loop_item(Evaluation* e, Loop* loop, size_t index, uint32_t body, FieldValue* value) noexcept nogil:
    """Bind item `index` and evaluate the body, which is the item itself when there is none."""
    cdef int code = walk_item(&e.work, &loop.walk, index, loop.item)
    if code != OK:
        return code
    set_integer(loop.position, <int64_t>index)
    if body != NO_OPERAND:
        return evaluate(e, body, value)
    if e.work.steps_left == 0:
        return work_fail(&e.work, b"the evaluation exceeds the limit of steps for one document")
    e.work.steps_left -= 1
    value[0] = loop.item[0]
    return OK


cdef int evaluate_sequence(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    cdef Loop loop
    cdef FieldValue source
    cdef int code = evaluate(e, node.a, &source)
    if code != OK:
        return code
    e.work.position = node.position
    loop.node = node
    loop.item = &e.variables[node.number]
    loop.position = &e.variables[node.number + 1]
    code = walk_open(&e.work, &source, &loop.walk)
    if code != OK:
        return code
    if loop.walk.count > SEQUENCE_ITEMS_MAX:
        return work_fail(&e.work, b"a sequence exceeds the limit of items for one evaluation")
    if node.flags == SEQUENCE_SELECT_MANY:
        return sequence_select_many(e, &loop, out)
    if node.flags <= SEQUENCE_WHERE:
        return sequence_select(e, &loop, out)
    if node.flags == SEQUENCE_ANY or node.flags == SEQUENCE_COUNT or node.flags == SEQUENCE_ALL:
        return sequence_count(e, &loop, out)
    if node.flags <= SEQUENCE_AVERAGE:
        return sequence_aggregate(e, &loop, out)
    if node.flags <= SEQUENCE_LAST_OR_NULL or node.flags == SEQUENCE_POSITION:
        return sequence_pick(e, &loop, out)
    if node.flags == SEQUENCE_FOLD:
        return sequence_fold(e, &loop, out)
    if node.flags == SEQUENCE_RECURSE:
        return sequence_recurse(e, &loop, source, out)
    if node.flags == SEQUENCE_GROUP:
        return sequence_group(e, &loop, out)
    return sequence_order(e, &loop, out)


cdef int sequence_select(Evaluation* e, Loop* loop, FieldValue* out) noexcept nogil:
    cdef FieldValue* items = take_values(&e.work, loop.walk.count)
    cdef FieldValue value
    cdef size_t index
    cdef size_t kept = 0
    cdef bint where = loop.node.flags == SEQUENCE_WHERE
    cdef int code
    if items == NULL:
        return work_no_memory(&e.work)
    for index in range(loop.walk.count):
        code = loop_item(e, loop, index, loop.node.b, &value)
        if code != OK:
            return code
        if not where:
            items[kept] = value
            kept += 1
        elif value.kind == FIELD_TRUE:
            code = walk_item(&e.work, &loop.walk, index, &items[kept])
            kept += 1
            if code != OK:
                return code
    set_list(out, VALUE_LIST, items, kept)
    return OK


cdef int sequence_select_many(Evaluation* e, Loop* loop, FieldValue* out) noexcept nogil:
    cdef FieldValue* items = NULL
    cdef FieldValue inner
    cdef Walk walk
    cdef size_t capacity = 0
    cdef size_t kept = 0
    cdef size_t index
    cdef size_t place
    cdef int code
    items = take_values(&e.work, 0)
    for index in range(loop.walk.count):
        code = loop_item(e, loop, index, loop.node.b, &inner)
        if code == OK:
            code = walk_open(&e.work, &inner, &walk)
        if code == OK:
            code = make_room(e, &items, kept, walk.count, &capacity)
        if code != OK:
            return code
        for place in range(walk.count):
            if loop.node.c == NO_OPERAND:
                code = walk_item(&e.work, &walk, place, &items[kept])
            else:
                code = walk_item(&e.work, &walk, place, &e.variables[loop.node.number + 2])
                if code == OK:
                    code = evaluate(e, loop.node.c, &items[kept])
            kept += 1
            if code != OK:
                return code
    set_list(out, VALUE_LIST, items, kept)
    return OK


cdef int sequence_count(Evaluation* e, Loop* loop, FieldValue* out) noexcept nogil:
    """Any, All and Count."""
    cdef FieldValue value
    cdef size_t index
    cdef int64_t count = 0
    cdef uint32_t kind = loop.node.flags
    cdef int code
    if loop.node.b == NO_OPERAND:
        count = <int64_t>loop.walk.count
    else:
        for index in range(loop.walk.count):
            code = loop_item(e, loop, index, loop.node.b, &value)
            if code != OK:
                return code
            if value.kind == FIELD_TRUE:
                count += 1
                if kind == SEQUENCE_ANY:
                    break
            elif kind == SEQUENCE_ALL:
                set_bool(out, False)
                return OK
    if kind == SEQUENCE_COUNT:
        set_integer(out, count)
    else:
        set_bool(out, kind == SEQUENCE_ALL or count > 0)
    return OK


cdef int sequence_aggregate(Evaluation* e, Loop* loop, FieldValue* out) noexcept nogil:
    """Compute Sum, Min, Max or Average, skipping null and missing items."""
    cdef FieldValue value
    cdef FieldValue best
    cdef int64_t ticks = 0
    cdef uint32_t kind = loop.node.flags
    cdef int64_t count = 0
    cdef size_t index
    cdef int order
    cdef int code
    for index in range(loop.walk.count):
        code = loop_item(e, loop, index, loop.node.b, &value)
        if code != OK:
            return code
        if is_nothing(&value):
            continue
        e.work.position = loop.node.position
        count += 1
        if kind == SEQUENCE_SUM or kind == SEQUENCE_AVERAGE:
            if not is_number(&value) and not value_span(&value, &ticks):
                return work_fail_kind(&e.work, b"%s cannot be summed", &value)
            if count > 1:
                code = value_arithmetic(&e.work, ARITHMETIC_ADD, &best, &value, &best)
                if code != OK:
                    return code
            else:
                best = value
        elif count == 1:
            best = value
        else:
            order = value_order(&e.work, &value, &best, 0)
            if order == INCOMPARABLE:
                return work_fail(&e.work, b"Min and Max require values of one type")
            if (order < 0) == (kind == SEQUENCE_MIN) and order != 0:
                best = value
    if count == 0:
        if kind == SEQUENCE_SUM:
            set_integer(out, 0)
        else:
            set_null(out)
        return OK
    if kind == SEQUENCE_AVERAGE:
        if best.kind == FIELD_INTEGER:
            set_double(&best, <double>best.integer)
        set_integer(&value, count)
        return value_arithmetic(&e.work, ARITHMETIC_DIVIDE, &best, &value, out)
    out[0] = best
    return OK


cdef int sequence_pick(Evaluation* e, Loop* loop, FieldValue* out) noexcept nogil:
    """First, Last, and the position of the first."""
    cdef FieldValue value
    cdef size_t number
    cdef size_t index
    cdef uint32_t kind = loop.node.flags
    cdef bint last = kind == SEQUENCE_LAST or kind == SEQUENCE_LAST_OR_NULL
    cdef int code
    for number in range(loop.walk.count):
        index = loop.walk.count - 1 - number if last else number
        code = loop_item(e, loop, index, loop.node.b, &value)
        if code != OK:
            return code
        if loop.node.b == NO_OPERAND or value.kind == FIELD_TRUE:
            if kind != SEQUENCE_POSITION:
                return walk_item(&e.work, &loop.walk, index, out)
            set_integer(out, <int64_t>index)
            return OK
    if kind == SEQUENCE_POSITION:
        set_integer(out, -1)
        return OK
    if kind == SEQUENCE_FIRST or kind == SEQUENCE_LAST:
        e.work.position = loop.node.position
        return work_fail(&e.work, b"the sequence has no such element")
    set_missing(out)
    return OK


cdef int sequence_fold(Evaluation* e, Loop* loop, FieldValue* out) noexcept nogil:
    cdef FieldValue value
    cdef size_t first = loop.node.c == NO_OPERAND
    cdef size_t index
    cdef int code
    if first > loop.walk.count:
        return work_fail(&e.work, b"the sequence has no such element")
    code = walk_item(&e.work, &loop.walk, 0, &value) if first else evaluate(e, loop.node.c, &value)
    for index in range(first, loop.walk.count):
        if code == OK:
            e.variables[loop.node.number + 2] = value
            code = loop_item(e, loop, index, loop.node.b, &value)
    if code == OK:
        out[0] = value
    return code


cdef int sequence_recurse(Evaluation* e, Loop* loop, FieldValue found, FieldValue* out) noexcept nogil:
    cdef Visited visited
    cdef size_t index = 0
    cdef int code
    memset(&visited, 0, sizeof(Visited))
    code = visit_all(&e.work, &visited, &found)
    while code == OK and index < visited.count:
        loop.item[0] = visited.items[index]
        index += 1
        code = evaluate(e, loop.node.b, &found)
        if code == OK:
            code = visit_all(&e.work, &visited, &found)
    set_list(out, VALUE_LIST, visited.items, visited.count)
    return code


cdef int sequence_keys(Evaluation* e, Loop* loop, FieldValue** keys, FieldValue** items) noexcept nogil:
    cdef size_t index
    cdef int code
    keys[0] = take_values(&e.work, loop.walk.count)
    items[0] = take_values(&e.work, loop.walk.count)
    if keys[0] == NULL or items[0] == NULL:
        return work_no_memory(&e.work)
    for index in range(loop.walk.count):
        code = loop_item(e, loop, index, loop.node.b, &keys[0][index])
        if code != OK:
            return code
        if loop.node.c == NO_OPERAND:
            items[0][index] = loop.item[0]
        else:
            code = evaluate(e, loop.node.c, &items[0][index])
            if code != OK:
                return code
    return OK


cdef int sequence_order(Evaluation* e, Loop* loop, FieldValue* out) noexcept nogil:
    """A stable merge sort of positions by their keys."""
    cdef FieldValue* keys = NULL
    cdef FieldValue* items = NULL
    cdef FieldValue* sorted_items
    cdef uint32_t* order
    cdef uint32_t* other
    cdef uint32_t* swapped
    cdef size_t count = loop.walk.count
    cdef size_t width = 1
    cdef size_t index
    cdef int code = sequence_keys(e, loop, &keys, &items)
    if code != OK:
        return code
    order = <uint32_t*>arena_take(&e.work.arena, (count + 1) * sizeof(uint32_t), 8)
    other = <uint32_t*>arena_take(&e.work.arena, (count + 1) * sizeof(uint32_t), 8)
    sorted_items = take_values(&e.work, count)
    if order == NULL or other == NULL or sorted_items == NULL:
        return work_no_memory(&e.work)
    for index in range(count):
        order[index] = <uint32_t>index
    while width < count:
        if e.work.steps_left < count:
            return work_fail(&e.work, b"the evaluation exceeds the limit of steps for one document")
        e.work.steps_left -= count
        merge_runs(e, keys, order, other, count, width, loop.node.flags == SEQUENCE_ORDER_DESCENDING)
        swapped = order
        order = other
        other = swapped
        width *= 2
    for index in range(count):
        sorted_items[index] = items[order[index]]
    set_list(out, VALUE_LIST, sorted_items, count)
    return OK


cdef void merge_runs(Evaluation* e, const FieldValue* keys, const uint32_t* order, uint32_t* merged, size_t count,
                     size_t width, bint descending) noexcept nogil:
    cdef size_t start = 0
    cdef size_t left
    cdef size_t right
    cdef size_t middle
    cdef size_t end
    cdef size_t index
    cdef int compared
    while start < count:
        middle = start + width if start + width < count else count
        end = start + 2 * width if start + 2 * width < count else count
        left = start
        right = middle
        for index in range(start, end):
            if left < middle and right < end:
                compared = value_sort_order(&e.work, &keys[order[right]], &keys[order[left]])
                if (compared > 0) if descending else (compared < 0):
                    merged[index] = order[right]
                    right += 1
                else:
                    merged[index] = order[left]
                    left += 1
            elif left < middle:
                merged[index] = order[left]
                left += 1
            else:
                merged[index] = order[right]
                right += 1
        start = end


cdef int sequence_group(Evaluation* e, Loop* loop, FieldValue* out) noexcept nogil:
    """Groups in order of their first items; each is a pair of key and list."""
    cdef FieldValue* keys = NULL
    cdef FieldValue* items = NULL
    cdef FieldValue* groups
    cdef FieldValue* pair
    cdef uint32_t* slots
    cdef uint32_t* group_of
    cdef size_t count = loop.walk.count
    cdef size_t slot_count = 16
    cdef size_t group_count = 0
    cdef size_t index
    cdef uint64_t slot
    cdef int code = sequence_keys(e, loop, &keys, &items)
    if code != OK:
        return code
    while slot_count < 2 * count:
        slot_count *= 2
    slots = <uint32_t*>arena_take(&e.work.arena, slot_count * sizeof(uint32_t), 8)
    group_of = <uint32_t*>arena_take(&e.work.arena, (count + 1) * sizeof(uint32_t), 8)
    groups = take_values(&e.work, count)
    if slots == NULL or group_of == NULL or groups == NULL:
        return work_no_memory(&e.work)
    memset(slots, 0, slot_count * sizeof(uint32_t))
    for index in range(count):
        slot = value_hash(&keys[index]) & (slot_count - 1)
        while slots[slot] and value_order(&e.work, &list_items(&groups[slots[slot] - 1])[0], &keys[index], 0) != 0:
            slot = (slot + 1) & (slot_count - 1)
            if e.work.steps_left == 0:
                return work_fail(&e.work, b"the evaluation exceeds the limit of steps for one document")
            e.work.steps_left -= 1
        if slots[slot] == 0:
            pair = take_values(&e.work, 2)
            if pair == NULL:
                return work_no_memory(&e.work)
            pair[0] = keys[index]
            set_list(&pair[1], VALUE_LIST, NULL, 0)
            set_list(&groups[group_count], VALUE_GROUP, pair, 2)
            group_count += 1
            slots[slot] = <uint32_t>group_count
        group_of[index] = slots[slot] - 1
        list_items(&groups[group_of[index]])[1].size += 1
    code = fill_groups(e, groups, group_count, group_of, items, count)
    set_list(out, VALUE_LIST, groups, group_count)
    return code


cdef int fill_groups(Evaluation* e, FieldValue* groups, size_t group_count, const uint32_t* group_of,
                     const FieldValue* items, size_t count) noexcept nogil:
    cdef FieldValue* members = take_values(&e.work, count)
    cdef FieldValue* list_
    cdef size_t index
    cdef size_t start = 0
    if members == NULL:
        return work_no_memory(&e.work)
    for index in range(group_count):
        list_ = &list_items(&groups[index])[1]
        list_.text = <const uint8_t*>(members + start)
        start += list_.size
        list_.size = 0
    for index in range(count):
        list_ = &list_items(&groups[group_of[index]])[1]
        list_items(list_)[list_.size] = items[index]
        list_.size += 1
    return OK
