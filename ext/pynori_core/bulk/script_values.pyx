"""The values of simple scripts, which are read lazily from JSON text.

What a script does not touch stays text, and is copied to the output unchanged.

A *container* (an object or array) is *cut* into its members when a script first looks into it. Strings stay in their
escaped form, which is unique in the texts that `is_plain_json` accepts. Wherever the result might differ from that
of the script engine, the run *gives up*: `Run.given_up` is set, its output is discarded, and the caller uses the
engine instead.

A query's script reads a stored document in place instead. Such a script changes no document, so a stored container is
always written from its stored bytes. The members of a stored object are only the containers that the script has read,
which have to keep their identity.
"""

from libc.math cimport fabs, floor, signbit
from libc.stdint cimport int64_t, uint64_t

from pynori_core.base cimport Arena, arena_take, output_init, output_release
from pynori_core.documents cimport FORM_FULL, FORM_METADATA, DocumentTables, Item, Snapshot, item_write
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_DECIMAL, BLITTABLE_INTEGER, BLITTABLE_NULL, BLITTABLE_OBJECT, BLITTABLE_STRING,
    BLITTABLE_TRUE, BlittableTable, blittable_decimal, blittable_get, blittable_open, blittable_slot, json_write,
)

cdef extern from "pynori_number.h":
    size_t put_integer "pyn_put_integer"(int64_t value, uint8_t* target) noexcept nogil
    size_t put_double "pyn_put_double"(double value, uint8_t* target) noexcept nogil
    double text_double "pyn_text_double"(const uint8_t* text, size_t size, int* failed) noexcept nogil
    double decimal_double "pyn_decimal_double"(int64_t mantissa, int scale) noexcept nogil

cdef enum:
    NUMBER_TEXT_MAX = 40
    SHORT_NUMBER_MAX = 15          # characters; a double holds the digits of such a number
    WRITE_DEPTH_MAX = 32           # of containers that a script has looked into; a circle ends here
    MEMBERS_FIRST = 8
    LOADS_MAX = 8                  # documents that one run may load
    SHORT_SCALE_MAX = 12           # digits after the point of a stored number that is surely short
    LOOP_WORK_MAX = 65536          # of `Run.work`, beyond which no loop goes on; about a millisecond

cdef double GREAT = 9007199254740992.0  # from here on the engine keeps a number's text wherever the number goes
cdef int64_t SHORT_MANTISSA_END = 10000000000000  # with a sign and a point, smaller ones are short numbers

cdef enum Kind:
    UNREAD = 0                     # of a member alone: its text says all
    DELETED                        # of a member alone
    UNDEFINED
    NULL_VALUE
    BOOLEAN
    NUMBER
    STRING
    ARRAY
    OBJECT

cdef struct Value:
    int64_t kind                   # a Kind. Padding after it would make the C compiler copy values through the stack.
    double number                  # 0 or 1 of a boolean; 1 of a string that is the JSON of a Date
    Span text                      # of a string, without its quotes
    Container* container

cdef struct Member:
    Span name
    Span text                      # the JSON with which it came; empty: the script has added it
    Value value

cdef struct Container:
    Span text                      # its JSON; empty once it is cut into members
    Member* members
    size_t count
    size_t capacity
    Stored* stored                 # NULL unless it lies in a stored document; `text` is then empty

cdef struct Stored:
    BlittableValue value
    const Item* item               # of a whole document, whose metadata is not all in `value`; otherwise NULL
    bint is_cut                    # the items of an array have become members

cdef struct Run:                   # of a script over one document
    Arena arena
    Value scope                    # an object: `this`, `args` and the variables
    size_t work                    # the steps so far, with the sizes of their operands
    bint is_projection
    bint keeps_undefined           # a property that is undefined is written as null
    bint has_returned
    bint given_up
    DocumentTables* tables         # from which documents are loaded; NULL: a load gives the run up
    uint64_t loaded_etags[LOADS_MAX]
    size_t loaded_count
    Snapshot* documents            # of a query, whose script reads stored documents and loads from here; or NULL
    Container loaded               # what that script has loaded, by id


cdef inline Value scalar(Kind kind, double number) noexcept nogil:
    return Value(kind, number, Span(NULL, 0), NULL)


cdef inline Value string(const uint8_t* data, size_t size) noexcept nogil:
    return Value(STRING, 0, Span(data, size), NULL)


cdef Value give_up(Run* run) noexcept nogil:
    run.given_up = True
    return scalar(UNDEFINED, 0)


cdef void* take(Run* run, size_t size) noexcept nogil:
    cdef void* piece = arena_take(&run.arena, size, 8)
    run.given_up |= piece == NULL
    return piece


cdef inline bint may_go_on(Run* run) noexcept nogil:
    """Return whether a loop may take another turn. Too much work gives the run up."""
    run.given_up |= run.work > LOOP_WORK_MAX
    return not (run.given_up or run.has_returned)


cdef bint is_true(Value value) noexcept nogil:
    return value.kind >= ARRAY or value.text.size != 0 or fabs(value.number) > 0


cdef bint is_ascii(Span text) noexcept nogil:
    """Whether each byte is a character: none is beyond ASCII or escaped."""
    cdef uint32_t high = 0
    return scan_plain(text.data, text.data + text.size, &high) == text.size and high == 0


cdef bint is_same(Value left, Value right) noexcept nogil:
    """Return `left === right`."""
    if left.kind != right.kind or left.number != right.number or left.container != right.container:
        return False
    return spells(left.text, <const char*>right.text.data, right.text.size)


# ---- reading

cdef const uint8_t* string_end(const uint8_t* here, const uint8_t* end) noexcept nogil:
    """Behind the string that opens at `here`. NULL: it has no end, or an escape that has another spelling too."""
    cdef uint32_t high = 0
    here += 1
    while True:
        here += scan_plain(here, end, &high)
        if here < end and here[0] == c'"':
            return here + 1
        if end - here < 2 or here[1] == c'u' or here[1] == c'/':
            return NULL
        here += 2


cdef const uint8_t* value_end(const uint8_t* here, const uint8_t* end) noexcept nogil:
    """The comma or bracket behind the value at `here`, or the end."""
    cdef size_t depth = 0
    while here != NULL and here < end:
        if here[0] == c'"':
            here = string_end(here, end)
            continue
        if depth == 0 and here[0] in b",]}":
            return here
        if here[0] in b"[{":
            depth += 1
        elif here[0] in b"]}":
            depth -= 1
        here += 1
    return end


cdef double number_of(Span text) noexcept nogil:
    cdef int64_t mantissa = 0
    cdef int scale = 0
    cdef int failed = 0
    cdef double number
    cdef size_t index
    for index in range(text.size):
        if text.size > SHORT_NUMBER_MAX or text.data[index] > c'9':
            number = text_double(text.data, text.size, &failed)
            return GREAT if failed else number
        if text.data[index] == c'.':
            scale = <int>(text.size - index - 1)
        elif text.data[index] != c'-':
            mantissa = mantissa * 10 + (text.data[index] - c'0')
    number = decimal_double(mantissa, scale)
    return -number if text.data[0] == c'-' else number


cdef bint is_plain_json(Span text) noexcept nogil:
    """Return whether the script engine would reproduce this JSON exactly. It would reorder numeric names, for one."""
    cdef const uint8_t* here = text.data
    cdef const uint8_t* end = here + text.size
    cdef const uint8_t* start
    while here < end:
        start = here
        if here[0] == c'"':
            here = string_end(here, end)
            if here == NULL or (here < end and here[0] == c':' and c'0' <= start[1] <= c'9'):
                return False
        elif c'0' <= here[0] <= c'9':
            while here < end and here[0] in b"0123456789.eE+-":
                here += 1
            if number_of(Span(start, here - start)) >= GREAT:
                return False
        elif here[0] <= c' ':
            return False
        else:
            here += 1
    return True


cdef Value value_of(Run* run, Span text) noexcept nogil:
    cdef uint8_t first = text.data[0] if text.size else 0
    cdef Value value = scalar(OBJECT if first == c'{' else ARRAY, 0)
    if first == c'-' or c'0' <= first <= c'9':
        return number_value(run, text)
    if text.size < 2:
        return give_up(run)
    if first == c'"':
        return string(text.data + 1, text.size - 2)
    if first not in b"[{":
        return scalar(NULL_VALUE if first == c'n' else BOOLEAN, first == c't')
    value.container = <Container*>take(run, sizeof(Container))
    if value.container == NULL:
        return give_up(run)
    value.container[0] = Container(text, NULL, 0, 0, NULL)
    return value


cdef Value number_value(Run* run, Span text) noexcept nogil:
    """Parse a number. Give up if it has digits that a double loses, which only the script engine preserves."""
    cdef Value value = scalar(NUMBER, number_of(text))
    cdef Span written
    if text.size > SHORT_NUMBER_MAX:
        written = spelling(run, value)
        run.given_up |= not spells(written, <const char*>text.data, text.size)
    return value


cdef Member* member_add(Run* run, Container* container, Span name, Span text) noexcept nogil:
    """Append a member that is still unread, and return it, or NULL if memory runs out."""
    cdef Member* members
    if container.count == container.capacity:
        members = <Member*>take(run, (2 * container.count + MEMBERS_FIRST) * sizeof(Member))
        if members == NULL:
            return NULL
        if container.count:
            memcpy(members, container.members, container.count * sizeof(Member))
        container.members = members
        container.capacity = 2 * container.count + MEMBERS_FIRST
    container.members[container.count] = Member(name, text, scalar(UNREAD, 0))
    container.count += 1
    return &container.members[container.count - 1]


cdef Container* opened(Run* run, Value value) noexcept nogil:
    """The container of an array or an object, cut into members."""
    cdef Container* container = value.container
    cdef const uint8_t* here = container.text.data + 1
    cdef const uint8_t* end
    cdef const uint8_t* behind
    cdef Span name = Span(NULL, 0)
    if container.stored != NULL and not container.stored.is_cut:
        stored_items_add(run, container)
    if container.text.size == 0:
        return container
    end = container.text.data + container.text.size - 1
    container.text.size = 0
    while here < end and not run.given_up:
        if value.kind == OBJECT:
            behind = string_end(here, end)
            if behind == NULL or behind == end:
                give_up(run)
                break
            name = Span(here + 1, behind - here - 2)
            here = behind + 1
        behind = value_end(here, end)
        member_add(run, container, name, Span(here, behind - here))
        here = behind + 1
    return container


cdef Member* member_find(Container* container, Span name) noexcept nogil:
    cdef size_t index
    for index in range(container.count):
        if spells(container.members[index].name, <const char*>name.data, name.size):
            return &container.members[index]
    return NULL


cdef Value member_value(Run* run, Member* member) noexcept nogil:
    if member == NULL or member.value.kind == DELETED:
        return scalar(UNDEFINED, 0)
    if member.value.kind == UNREAD:
        member.value = value_of(run, member.text)
    return member.value


# ---- reading stored documents

cdef Value stored_container(Run* run, const BlittableValue* value, const Item* item) noexcept nogil:
    cdef Container* container = <Container*>take(run, sizeof(Container))
    cdef Stored* stored = <Stored*>take(run, sizeof(Stored))
    if container == NULL or stored == NULL:
        return give_up(run)
    stored[0] = Stored(value[0], item, False)
    container[0] = Container(Span(NULL, 0), NULL, 0, 0, stored)
    return Value(OBJECT if value.type == BLITTABLE_OBJECT else ARRAY, 0, Span(NULL, 0), container)


cdef Value stored_root(Run* run, const Item* item) noexcept nogil:
    """Return a whole document. `item` has to last as long as the run."""
    cdef BlittableValue root
    if blittable_root(item.body, item.body_size, &root) != OK or root.type != BLITTABLE_OBJECT:
        return give_up(run)
    return stored_container(run, &root, item)


cdef Value stored_value(Run* run, const BlittableValue* value) noexcept nogil:
    cdef Span text = Span(NULL, 0)
    cdef uint32_t high = 0
    cdef int64_t mantissa = 0
    cdef int scale = 0
    if value.type == BLITTABLE_OBJECT or value.type == BLITTABLE_ARRAY:
        return stored_container(run, value, NULL)
    if value.type == BLITTABLE_NULL:
        return scalar(NULL_VALUE, 0)
    if value.type <= BLITTABLE_TRUE:
        return scalar(BOOLEAN, value.type == BLITTABLE_TRUE)
    if value.type == BLITTABLE_INTEGER and -SHORT_MANTISSA_END < value.integer < SHORT_MANTISSA_END:
        return scalar(NUMBER, value.integer)
    if value.type == BLITTABLE_DECIMAL:
        blittable_decimal(value, &mantissa, &scale)
        if scale <= SHORT_SCALE_MAX and -SHORT_MANTISSA_END < mantissa < SHORT_MANTISSA_END:
            return scalar(NUMBER, decimal_double(mantissa, scale))
    if value.type == BLITTABLE_STRING:
        blittable_string(value, &text.data, &text.size)
        run.work += text.size
        if not may_go_on(run):
            return give_up(run)
        if scan_plain(text.data, text.data + text.size, &high) == text.size:
            return string(text.data, text.size)
    return value_through_json(run, value, NULL)


cdef Value value_through_json(Run* run, const BlittableValue* value, const Item* item) noexcept nogil:
    """Write a stored value as JSON, and read that. Without `value`, it is an object with only the item's metadata."""
    cdef Span text = Span(NULL, 0)
    cdef Output json
    cdef int code
    output_init(&json, LOOP_WORK_MAX)
    if value != NULL:
        code = json_write(&json, value)
    else:
        code = item_write(&run.documents.tables, item, FORM_METADATA, &json, NULL, NULL)
    if code == OK and is_plain_json(Span(json.data, json.size)):
        text = Span(<const uint8_t*>take(run, json.size), json.size)
    if text.data != NULL:
        memcpy(<uint8_t*>text.data, json.data, json.size)
    output_release(&json)
    return give_up(run) if text.data == NULL else value_of(run, text)


cdef void stored_items_add(Run* run, Container* container) noexcept nogil:
    """Make the items of a stored array its members. Nothing lists the properties of a stored object."""
    cdef const BlittableValue* array = &container.stored.value
    cdef BlittableTable items
    cdef BlittableValue item
    cdef Member* member
    cdef uint32_t position
    container.stored.is_cut = True
    run.given_up |= array.type != BLITTABLE_ARRAY
    if run.given_up or array.offset == 0:
        return
    blittable_open(array, &items)
    container.members = <Member*>take(run, items.count * sizeof(Member))
    if container.members == NULL:
        return
    container.capacity = items.count
    for position in range(items.count):
        blittable_slot(array, &items, position, &item)
        member = member_add(run, container, Span(NULL, 0), Span(NULL, 0))
        member.value = stored_value(run, &item)
        if run.given_up:
            return


cdef Value stored_property(Run* run, Container* container, Span name) noexcept nogil:
    """Return a property of a stored object. `name` has no escapes, since stored names have none."""
    cdef const Item* item = container.stored.item
    cdef Member* member = member_find(container, name)
    cdef BlittableValue found
    cdef Value value
    if member != NULL:
        return member.value
    if item != NULL and spells(name, "@metadata", 9):
        value = value_through_json(run, NULL, item)
        if run.given_up:
            return value
        value = member_value(run, member_find(opened(run, value), name))
    elif blittable_get(&container.stored.value, <const char*>name.data, name.size, &found) == OK:
        value = stored_value(run, &found)
    else:
        return scalar(UNDEFINED, 0)
    if value.kind >= ARRAY:
        member_keep(run, container, name, value)
    return value


cdef void member_keep(Run* run, Container* container, Span name, Value value) noexcept nogil:
    cdef Member* member = member_add(run, container, name, Span(NULL, 0))
    if member != NULL:
        member.value = value


# ---- writing

cdef Span spelling(Run* run, Value value) noexcept nogil:
    """Return `String(value)`. Give up for a container, and for a number that might need an exponent."""
    cdef const char* word = "true" if value.number else "false"
    cdef uint8_t* digits
    if value.kind == STRING:
        return value.text
    if value.kind == NUMBER and (value.number == 0 or 1e-5 <= fabs(value.number) < GREAT):
        digits = <uint8_t*>take(run, NUMBER_TEXT_MAX)
        if digits != NULL and value.number == floor(value.number):
            return Span(digits, put_integer(<int64_t>value.number, digits))
        if digits != NULL:
            return Span(digits, put_double(value.number, digits))
    elif value.kind <= NULL_VALUE:
        word = "null" if value.kind == NULL_VALUE else "undefined"
    elif value.kind != BOOLEAN:
        give_up(run)
    return Span(<const uint8_t*>word, strlen(word))


cdef bint keeps_text(const Member* member) noexcept nogil:
    """Return whether a member is written as it came: it is unread, or still the same number (spelled 1.0, say)."""
    cdef double before
    if member.value.kind != NUMBER or member.text.size == 0 or member.text.data[0] not in b"-0123456789":
        return member.value.kind == UNREAD
    before = number_of(member.text)
    return before == member.value.number and (signbit(before) != 0) == (signbit(member.value.number) != 0)


cdef void span_write(Output* output, Span text) noexcept nogil:
    output_append(output, text.data, text.size)


cdef void quoted_write(Output* output, Span text) noexcept nogil:
    output_byte(output, c'"')
    span_write(output, text)
    output_byte(output, c'"')


cdef void value_write(Run* run, Output* output, Value value, int depth) noexcept nogil:
    if value.kind == STRING:
        quoted_write(output, value.text)
    elif value.kind == UNDEFINED:
        word_write(output, "null")
    elif value.kind < ARRAY:
        span_write(output, spelling(run, value))
    elif value.container.stored != NULL:
        stored_write(run, output, value.container.stored)
    elif value.container.text.size:
        span_write(output, value.container.text)
    elif depth == WRITE_DEPTH_MAX:
        give_up(run)
    else:
        output_byte(output, c'{' if value.kind == OBJECT else c'[')
        members_write(run, output, value, depth + 1)
        output_byte(output, c'}' if value.kind == OBJECT else c']')


cdef void stored_write(Run* run, Output* output, const Stored* stored) noexcept nogil:
    cdef size_t start = output.size
    cdef int code
    if stored.item != NULL:
        code = item_write(&run.documents.tables, stored.item, FORM_FULL, output, NULL, NULL)
    else:
        code = json_write(output, &stored.value)
    run.given_up |= code != OK or not is_plain_json(Span(output.data + start, output.size - start))


cdef void members_write(Run* run, Output* output, Value value, int depth) noexcept nogil:
    cdef bint drops_undefined = value.kind == OBJECT and not run.keeps_undefined
    cdef size_t start = output.size
    cdef size_t index
    cdef Member* member
    for index in range(value.container.count):
        member = &value.container.members[index]
        if run.given_up or output.failure != OK:
            return
        if member.value.kind == DELETED or (member.value.kind == UNDEFINED and drops_undefined):
            continue
        if output.size != start:
            output_byte(output, c',')
        if value.kind == OBJECT:
            quoted_write(output, member.name)
            output_byte(output, c':')
        if keeps_text(member):
            span_write(output, member.text)
        else:
            value_write(run, output, member.value, depth)
