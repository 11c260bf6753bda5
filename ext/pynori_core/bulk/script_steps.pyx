"""Runs a simple script as a tree of steps, which `pynori/js/simple.py` makes of its text.

A *step* is an operation with a text and up to three operands, which are earlier steps. `evaluate` interprets them
recursively over the values of script_values.pyx. It has three callers: `ScriptSteps.run` for lines of JSON,
patches.pyx for the writer, and `query_run` for the native stages of queries.

A step handles only the common kinds of its operands. For all others, and wherever JavaScript would throw, it *gives
up*, and the caller hands that document to the script engine. The work of loops is counted and limited.
"""

cimport cython
from cpython.pycapsule cimport PyCapsule_New
from libc.math cimport NAN, ceil, copysign, fmod, isnan, signbit
from libc.stdint cimport int16_t
from libc.string cimport memchr

from pynori_core.base cimport arena_init, arena_release, arena_reset
from pynori_core.query_script cimport QueryScript, ScriptInput

cdef enum:
    STEPS_MAX = 512                # of one script, and so the depth of `evaluate`
    LOOP_WORK_PER_BYTE = 4         # of the documents of one call; their loops may do this much beyond LOOP_WORK_MAX
    RUN_BYTES_MAX = 8388608        # of the values and the work of one call; by as much its results may grow

# In the order of OPERATIONS. From OP_ASSIGN on, a step has the values of two operands.
cdef enum Operation:
    OP_UNDEFINED, OP_SCOPE, OP_JSON, OP_NOW, OP_RETURN, OP_THROW, OP_WHILE, OP_CALL
    OP_THEN, OP_IF, OP_AND, OP_OR, OP_OTHERWISE
    OP_FOR_OF, OP_FILTER, OP_MAP, OP_REDUCE, OP_FIND, OP_FIND_INDEX, OP_SOME, OP_EVERY
    OP_SUBSTRING, OP_SUBSTR, OP_SLICE
    OP_NOT, OP_MEMBER, OP_PRESENT, OP_LISTED, OP_LOAD, OP_LOAD_CLAUSE, OP_DELETE, OP_SHIFT, OP_POP, OP_UPPER, OP_LOWER
    OP_ROUND, OP_FLOOR, OP_CEIL, OP_ABS
    OP_ASSIGN, OP_MERGE, OP_PUSH, OP_UNSHIFT, OP_SPLICE, OP_CONCAT, OP_JOIN, OP_INDEX_OF, OP_STARTS_WITH, OP_ENDS_WITH
    OP_ITEM
    OP_SAME, OP_EQUAL, OP_ADD, OP_LESS, OP_AT_MOST, OP_SUBTRACT, OP_MULTIPLY, OP_DIVIDE, OP_REMAINDER, OP_MIN, OP_MAX

OPERATIONS = (
    "undefined scope json now return throw while call "
    "; if && || ?? "
    "of filter map reduce find findIndex some every "
    "substring substr slice "
    "! . present listed load loadClause delete shift pop toUpperCase toLowerCase "
    "round floor ceil abs "
    "= Object.assign push unshift splice concat join indexOf startsWith endsWith [ "
    "=== == + < <= - * / % min max"
).split()

cdef struct Step:
    Operation operation
    Span text                      # a name, escaped as in JSON, or the JSON of a constant
    const Step* operands[3]

cdef packed struct StoredStep:         # a Step without addresses. The texts of all steps follow the last one.
    uint8_t operation
    int16_t operands[3]                # positions; -1: undefined
    uint32_t text_size

cdef struct StepsForQueries:
    QueryScript base                   # comes first, so that its address is that of the whole
    const Step* root


@cython.final
cdef class ScriptSteps:
    """steps: (operation, text, positions of up to three earlier steps) each; the last one gives the result.

    Any number of threads may run them. Raises ValueError.
    """

    cdef Step steps[STEPS_MAX]
    cdef Step missing              # in the place of an operand: undefined
    cdef list texts                # keeps those of the steps alive
    cdef bytes stored                  # for a command of the writer, which may outlive this object
    cdef bint is_projection
    cdef bint keeps_undefined
    cdef bint has_loops
    cdef StepsForQueries for_queries

    def __cinit__(self, list steps not None, bint is_projection, bint keeps_undefined=False):
        cdef Py_ssize_t index, place, operand
        cdef StoredStep stored
        cdef list pieces = []
        cdef bytes text
        if not 0 < len(steps) <= STEPS_MAX:
            raise ValueError("a simple script has 1 to 512 steps")
        self.is_projection, self.keeps_undefined = is_projection, is_projection or keeps_undefined
        self.texts = []
        for index in range(len(steps)):
            operation, text, operands = <tuple?>steps[index]
            self.texts.append(text)
            self.steps[index].operation = <Operation><int>OPERATIONS.index(operation)
            self.steps[index].text = Span(text, len(text))
            self.has_loops |= is_loop(self.steps[index].operation)
            for place in range(3):
                operand = operands[place] if place < len(operands) else -1
                if operand >= index:
                    raise ValueError("an operand is an earlier step")
                self.steps[index].operands[place] = &self.missing if operand < 0 else &self.steps[operand]
                stored.operands[place] = <int16_t>max(operand, -1)
            stored.operation, stored.text_size = <uint8_t>self.steps[index].operation, <uint32_t>len(text)
            pieces.append((<const char*>&stored)[:sizeof(StoredStep)])
        self.stored = b"".join(pieces + self.texts)
        self.for_queries.base.run = query_run
        self.for_queries.root = &self.steps[len(steps) - 1]

    def capsule(self):
        """Return the `QueryScript` of these steps. It must not outlive them."""
        return PyCapsule_New(&self.for_queries.base, "QueryScript", NULL)

    def run(self, bytes lines not None, bytes arguments not None):
        """Run the script over each line, a JSON document. Return a line for each, which is empty if it has given up."""
        cdef Span documents = Span(lines, len(lines))
        cdef Span given = Span(arguments, len(arguments))
        cdef const Step* root = &self.steps[len(self.texts) - 1]
        cdef size_t work_max = RUN_BYTES_MAX
        cdef Output output
        cdef Run run
        if self.has_loops:             # The call may be on the event loop, and a short document may loop for long.
            work_max = LOOP_WORK_MAX + LOOP_WORK_PER_BYTE * documents.size
        run.is_projection, run.keeps_undefined = self.is_projection, self.keeps_undefined
        run.tables = NULL
        run.documents = NULL
        arena_init(&run.arena, RUN_BYTES_MAX)
        output_init(&output, 2 * documents.size + RUN_BYTES_MAX)
        output_expect(&output, 2 * documents.size + 1)
        try:
            if documents.size + given.size < NOGIL_BYTES:
                lines_run(&run, root, documents, given, work_max, &output)
            else:
                with nogil:
                    lines_run(&run, root, documents, given, work_max, &output)
            return output_bytes(&output) if output.failure == OK else b"\n" * lines.count(b"\n")
        finally:
            output_release(&output)
            arena_release(&run.arena)


cdef inline bint is_loop(Operation operation) noexcept nogil:
    return operation in (OP_WHILE, OP_JOIN, OP_INDEX_OF, OP_MERGE) or OP_FOR_OF <= operation <= OP_EVERY


cdef void lines_run(Run* run, const Step* root, Span lines, Span arguments, size_t work_max,
                    Output* output) noexcept nogil:
    cdef bint are_plain = is_plain_json(arguments)
    cdef const uint8_t* end
    cdef Span line
    cdef size_t cost = 0
    cdef size_t work = 0
    while output.failure == OK:
        end = <const uint8_t*>memchr(lines.data, c'\n', lines.size)
        line = lines if end == NULL else Span(lines.data, end - lines.data)
        if are_plain and cost < RUN_BYTES_MAX and work < work_max and is_plain_json(line):
            arena_reset(&run.arena)
            document_run(run, root, line, arguments, output)
            cost += run.arena.taken_bytes + run.work
            work += run.work
        if end == NULL:
            return
        output_byte(output, c'\n')
        lines = Span(end + 1, lines.size - line.size - 1)


cdef const Step* steps_restore(Run* run, const uint8_t* data, size_t count) noexcept nogil:
    """Rebuild the steps from `ScriptSteps.stored` in the run's arena. Return the root, or NULL without memory."""
    cdef const StoredStep* stored = <const StoredStep*>data
    cdef const uint8_t* text = data + count * sizeof(StoredStep)
    cdef Step* steps = <Step*>take(run, (count + 1) * sizeof(Step))
    cdef size_t index, place
    if steps == NULL:
        return NULL
    memset(steps, 0, sizeof(Step))     # the first one stands for undefined
    for index in range(count):
        steps[index + 1].operation = <Operation>stored[index].operation
        steps[index + 1].text = Span(text, stored[index].text_size)
        text += stored[index].text_size
        for place in range(3):
            steps[index + 1].operands[place] = &steps[stored[index].operands[place] + 1]
    return &steps[count]


cdef void document_run(Run* run, const Step* root, Span document, Span arguments, Output* output) noexcept nogil:
    cdef size_t start = output.size
    cdef Container scope = Container(Span(document.data, 0), NULL, 0, 0, NULL)
    cdef Value result
    run.given_up = run.has_returned = False
    run.work = 0
    run.loaded_count = 0
    run.scope = Value(OBJECT, 0, Span(NULL, 0), &scope)
    member_add(run, &scope, Span(<const uint8_t*>b"this", 4), document)
    member_add(run, &scope, Span(<const uint8_t*>b"args", 4), arguments)
    result = evaluate(run, root)
    if not run.given_up:
        value_write(run, output, result if run.is_projection else member_value(run, scope.members), 0)
    if run.given_up:
        output.size = start


cdef bint query_run(const QueryScript* script, const ScriptInput* input, Arena* arena, Output* output) noexcept nogil:
    cdef Span arguments = Span(input.arguments.data, input.arguments.size)
    cdef Span group = Span(input.group.data, input.group.size)
    cdef Container scope = Container(Span(group.data, 0), NULL, 0, 0, NULL)
    cdef Value result
    cdef Run run
    if not (is_plain_json(arguments) and is_plain_json(group)):
        return False
    memset(&run, 0, sizeof(Run))
    run.arena = arena[0]               # borrowed, and given back below
    run.is_projection = True
    run.keeps_undefined = True
    run.documents = input.documents
    run.scope = Value(OBJECT, 0, Span(NULL, 0), &scope)
    arena_reset(&run.arena)
    if input.item == NULL:
        member_add(&run, &scope, Span(<const uint8_t*>b"this", 4), group)
    else:
        member_keep(&run, &scope, Span(<const uint8_t*>b"this", 4), stored_root(&run, input.item))
    member_add(&run, &scope, Span(<const uint8_t*>b"args", 4), arguments)
    if input.given.size:
        member_add(&run, &scope, Span(<const uint8_t*>b"given", 5), Span(input.given.data, input.given.size))
    result = evaluate(&run, (<const StepsForQueries*>script).root)
    if not run.given_up:
        value_write(&run, output, result, 0)
    arena[0] = run.arena
    return not run.given_up and output.failure == OK


cdef Value evaluate(Run* run, const Step* step) noexcept nogil:
    cdef Operation operation = step.operation
    cdef Value first
    run.has_returned |= operation == OP_RETURN
    if operation == OP_UNDEFINED or run.given_up or run.has_returned:
        return scalar(UNDEFINED, 0)
    if operation == OP_SCOPE:
        return run.scope
    if operation == OP_MEMBER and step.operands[0].operation == OP_SCOPE:      # a variable, the most frequent step
        run.work += 1 + run.scope.container.count
        return member_value(run, member_find(run.scope.container, step.text))
    if operation == OP_JSON:
        run.work += step.text.size
        return value_of(run, step.text)
    if operation == OP_NOW:
        return time_now(run, step.text)
    if operation == OP_THROW:
        return give_up(run)
    if operation == OP_WHILE:
        return repeat(run, step)
    if operation == OP_CALL:           # the first operand is a function's body, and the second one reads its result
        evaluate(run, step.operands[0])
        run.has_returned = False
        return evaluate(run, step.operands[1])
    first = evaluate(run, step.operands[0])
    if first.kind == ARRAY and operation in (OP_MEMBER, OP_ITEM):      # whose cost does not grow with the array
        run.work += 1
    else:
        counted(run, first)
    if is_date(first):
        return give_up(run)
    if operation >= OP_ASSIGN:
        return of_two(run, step, first, counted(run, evaluate(run, step.operands[1])))
    if operation >= OP_NOT:
        return of_one(run, step, first)
    if operation >= OP_SUBSTRING:
        return part_of(run, step, first)
    if operation >= OP_FOR_OF:
        return over_items(run, step, first)
    if operation == OP_IF:
        return evaluate(run, step.operands[1 if is_true(first) else 2])
    if operation == OP_OTHERWISE and first.kind > NULL_VALUE:
        return first
    if operation == (OP_OR if is_true(first) else OP_AND):
        return first
    return evaluate(run, step.operands[1])


cdef inline Value counted(Run* run, Value operand) noexcept nogil:
    run.work += 1 + operand.text.size + (operand.container.count if operand.kind >= ARRAY else 0)
    return operand


cdef Value repeat(Run* run, const Step* step) noexcept nogil:
    """Evaluate the second operand while the first one is true."""
    while is_true(evaluate(run, step.operands[0])) and may_go_on(run):
        evaluate(run, step.operands[1])
        run.work += 1
    return scalar(UNDEFINED, 0)


cdef Value over_items(Run* run, const Step* step, Value array) noexcept nogil:
    """Evaluate the second operand for each item, which it finds in the variable that the step names.

    The third operand of `reduce` gives the initial value, and names the variable of the accumulator.
    """
    cdef Operation operation = step.operation
    cdef Value result = result_without_items(run, step)
    cdef Value item, outcome
    cdef Container* items
    cdef size_t index = 0
    if array.kind != ARRAY:
        return give_up(run)
    items = opened(run, array)
    while index < items.count and may_go_on(run):  # The body of a `for` may change the array.
        item = member_value(run, &items.members[index])
        with_member(run, OP_ASSIGN, step.text, run.scope, item)
        if operation == OP_REDUCE:
            with_member(run, OP_ASSIGN, step.operands[2].text, run.scope, result)
        outcome = evaluate(run, step.operands[1])
        run.work += run.scope.container.count
        if operation == OP_REDUCE:
            result = outcome
        elif operation == OP_MAP:
            item_append(run, result, outcome)
        elif not is_true(outcome):
            if operation == OP_EVERY:
                return scalar(BOOLEAN, False)
        elif operation == OP_FILTER:
            item_append(run, result, item)
        elif operation == OP_FIND:
            return item
        elif operation == OP_FIND_INDEX:
            return scalar(NUMBER, index)
        elif operation == OP_SOME:
            return scalar(BOOLEAN, True)
        index += 1
    return result


cdef Value result_without_items(Run* run, const Step* step) noexcept nogil:
    if step.operation in (OP_FILTER, OP_MAP):
        return array_new(run)
    if step.operation in (OP_SOME, OP_EVERY):
        return scalar(BOOLEAN, step.operation == OP_EVERY)
    if step.operation == OP_FIND_INDEX:
        return scalar(NUMBER, -1)
    return evaluate(run, step.operands[2])


cdef Value of_one(Run* run, const Step* step, Value value) noexcept nogil:
    cdef Member* member
    cdef double below = floor(value.number)
    if step.operation == OP_NOT:
        return scalar(BOOLEAN, not is_true(value))
    if step.operation == OP_MEMBER:
        return property_of(run, value, step.text)
    if step.operation == OP_PRESENT:
        return give_up(run) if value.kind <= NULL_VALUE else value
    if step.operation == OP_LISTED:
        return array_new(run) if value.kind == UNDEFINED else value
    if step.operation in (OP_SHIFT, OP_POP):
        return end_remove(run, value, step.operation == OP_SHIFT)
    if step.operation == OP_LOAD:
        return document_load(run, value) if run.documents == NULL else shared_snapshot_document(run, value)
    if step.operation == OP_LOAD_CLAUSE:
        return snapshot_document(run, value)
    if step.operation == OP_DELETE and value.kind == OBJECT:
        member = member_find(opened(run, value), step.text)
        if member != NULL:
            member.value.kind = DELETED
        return value
    if step.operation in (OP_UPPER, OP_LOWER) and value.kind == STRING and is_ascii(value.text):
        return other_case(run, value.text, c'a' if step.operation == OP_UPPER else c'A')
    if step.operation < OP_ROUND or value.kind != NUMBER:
        return give_up(run)
    if step.operation == OP_ROUND:
        return scalar(NUMBER, copysign(below + (value.number - below >= 0.5), value.number))
    if step.operation == OP_ABS:
        return scalar(NUMBER, fabs(value.number))
    return scalar(NUMBER, below if step.operation == OP_FLOOR else ceil(value.number))


cdef Value property_of(Run* run, Value value, Span name) noexcept nogil:
    """Return a property of a value. Reading one of null or undefined does not throw; see `null_safe.py`."""
    cdef bint is_length = spells(name, "length", 6)
    if value.kind == OBJECT and value.container.stored != NULL:
        return stored_property(run, value.container, name)
    if value.kind == OBJECT:
        return member_value(run, member_find(opened(run, value), name))
    if value.kind <= NULL_VALUE:
        if not run.is_projection:
            return scalar(UNDEFINED, 0)
        return scalar(NUMBER if is_length and value.kind == UNDEFINED else NULL_VALUE, 0)
    if is_length and value.kind == ARRAY:
        return scalar(NUMBER, opened(run, value).count)
    if is_length and value.kind == STRING:
        return scalar(NUMBER, utf16_length(value.text))
    return give_up(run)


cdef size_t utf16_length(Span text) noexcept nogil:
    cdef size_t index = 0
    cdef size_t length = 0
    while index < text.size:
        length += ((text.data[index] & 0xC0) != 0x80) + (text.data[index] >= 0xF0)
        index += 2 if text.data[index] == c'\\' else 1
    return length


cdef Value part_of(Run* run, const Step* step, Value value) noexcept nogil:
    cdef Value first = evaluate(run, step.operands[1])
    cdef Value second = evaluate(run, step.operands[2])
    if step.operation == OP_SLICE:
        return sliced(run, value, first, second)
    return substring_of(run, step, value, first, second)


cdef Value substring_of(Run* run, const Step* step, Value value, Value first, Value second) noexcept nogil:
    """Return a part of a string. `first` is its start, and `second` its end or, for `substr`, its size."""
    cdef double start = first.number
    cdef double end = second.number
    cdef size_t start_offset, end_offset
    if value.kind != STRING or not is_position(first):
        return give_up(run)
    if second.kind == UNDEFINED:
        end = start + value.text.size
    elif not is_position(second):
        return give_up(run)
    elif step.operation == OP_SUBSTR:
        end += start
    start_offset = utf16_offset(run, value.text, min(start, end))
    end_offset = utf16_offset(run, value.text, max(start, end))
    return string(value.text.data + start_offset, end_offset - start_offset)


cdef Value character_at(Run* run, Span text, Value position) noexcept nogil:
    """Return `text[position]`, which is undefined after the end."""
    cdef size_t start_offset, end_offset
    if not is_position(position):
        return give_up(run)
    start_offset = utf16_offset(run, text, position.number)
    if start_offset == text.size:
        return scalar(UNDEFINED, 0)
    end_offset = utf16_offset(run, text, position.number + 1)
    return string(text.data + start_offset, end_offset - start_offset)


cdef inline bint is_position(Value value) noexcept nogil:
    return value.kind == NUMBER and value.number >= 0 and value.number == floor(value.number)


cdef size_t utf16_offset(Run* run, Span text, double position) noexcept nogil:
    """Return the offset of a UTF-16 position, or the size if the text is shorter. Give up within a surrogate pair."""
    cdef size_t offset = 0
    cdef size_t length = 0
    while offset < text.size and length < position:
        length += 2 if text.data[offset] >= 0xF0 else 1
        offset += 2 if text.data[offset] == c'\\' else 1
        while offset < text.size and (text.data[offset] & 0xC0) == 0x80:
            offset += 1
    run.given_up |= length > position
    return min(offset, text.size)


cdef Value other_case(Run* run, Span text, uint8_t first_letter) noexcept nogil:
    cdef uint8_t* made = <uint8_t*>take(run, text.size)
    cdef size_t index
    if made == NULL:
        return give_up(run)
    for index in range(text.size):
        made[index] = text.data[index] ^ (0x20 if <uint8_t>(text.data[index] - first_letter) < 26 else 0)
    return string(made, text.size)


cdef Value of_two(Run* run, const Step* step, Value left, Value right) noexcept nogil:
    cdef Operation operation = step.operation
    cdef int order
    if operation == OP_ASSIGN or operation == OP_PUSH:
        return with_member(run, operation, step.text, left, right)
    if is_date(right):
        return give_up(run)
    if operation == OP_MERGE:
        return with_members_of(run, left, right)
    if operation == OP_UNSHIFT:
        return with_first_item(run, left, right)
    if operation == OP_CONCAT:
        return concatenated(run, left, right)
    if operation == OP_JOIN:
        return items_join(run, left, right)
    if operation == OP_INDEX_OF:
        return scalar(NUMBER, index_of(run, left, right))
    if operation == OP_STARTS_WITH or operation == OP_ENDS_WITH:
        return has_affix(run, left, right, operation == OP_STARTS_WITH)
    if operation == OP_SPLICE:
        return without_item(run, left, right)
    if operation == OP_ITEM and left.kind == STRING:
        return character_at(run, left.text, right)
    if operation == OP_ITEM:
        if left.kind != ARRAY or right.kind != NUMBER or right.number != floor(right.number):
            return give_up(run)
        if not 0 <= right.number < opened(run, left).count:
            return scalar(UNDEFINED, 0)
        return member_value(run, &left.container.members[<size_t>right.number])
    if operation == OP_EQUAL and left.kind != right.kind:
        if left.kind > NULL_VALUE and right.kind > NULL_VALUE:
            return give_up(run)
        return scalar(BOOLEAN, left.kind <= NULL_VALUE and right.kind <= NULL_VALUE)
    if operation == OP_EQUAL or operation == OP_SAME:
        return scalar(BOOLEAN, is_same(left, right))
    if operation == OP_ADD and (left.kind == STRING or right.kind == STRING):
        return joined(run, spelling(run, left), spelling(run, right))
    if operation <= OP_AT_MOST and left.kind == right.kind == STRING and is_ascii(left.text) and is_ascii(right.text):
        order = memcmp(left.text.data, right.text.data, min(left.text.size, right.text.size))
        return of_numbers(operation, order, 0) if order else of_numbers(operation, left.text.size, right.text.size)
    if NULL_VALUE <= left.kind <= NUMBER and NULL_VALUE <= right.kind <= NUMBER:
        return of_numbers(operation, left.number, right.number)
    return give_up(run)


cdef Value has_affix(Run* run, Value value, Value affix, bint is_prefix) noexcept nogil:
    """Return the result of `startsWith` or `endsWith`. Give up where a suffix may begin within an escape."""
    cdef size_t offset
    if value.kind != STRING or affix.kind != STRING:
        return give_up(run)
    if affix.text.size > value.text.size:
        return scalar(BOOLEAN, False)
    offset = 0 if is_prefix else value.text.size - affix.text.size
    if offset and value.text.data[offset - 1] == c'\\':
        return give_up(run)
    return scalar(BOOLEAN, memcmp(value.text.data + offset, affix.text.data, affix.text.size) == 0)


cdef Value with_member(Run* run, Operation operation, Span name, Value owner, Value value) noexcept nogil:
    """Sets a property of an object, or appends to an array; gives the owner."""
    cdef Member* member = NULL
    if owner.kind != (OBJECT if operation == OP_ASSIGN else ARRAY):
        return give_up(run)
    if owner.kind == OBJECT:
        member = member_find(opened(run, owner), name)
    if member == NULL:
        member = member_add(run, opened(run, owner), name, Span(NULL, 0))
    if member == NULL or member.value.kind == DELETED:  # which would come back at another place
        return give_up(run)
    member.value = value
    return owner


cdef Value with_members_of(Run* run, Value target, Value source) noexcept nogil:
    """Set each property of one object in another, as `Object.assign` does, and give the target."""
    cdef Container* members
    cdef Member* member
    cdef size_t index
    if target.kind != OBJECT or source.kind != OBJECT:
        return give_up(run)
    members = opened(run, source)
    for index in range(members.count):
        member = &members.members[index]
        run.work += 1 + member.name.size + target.container.count
        if run.given_up or run.work > LOOP_WORK_MAX or spells(member.name, "__proto__", 9):
            return give_up(run)
        if member.value.kind != DELETED:
            with_member(run, OP_ASSIGN, member.name, target, member_value(run, member))
    return target


cdef Value joined(Run* run, Span left, Span right) noexcept nogil:
    cdef uint8_t* made = <uint8_t*>take(run, left.size + right.size)
    if made == NULL:
        return give_up(run)
    memcpy(made, left.data, left.size)
    memcpy(made + left.size, right.data, right.size)
    return string(made, left.size + right.size)


cdef Value of_numbers(Operation operation, double left, double right) noexcept nogil:
    if operation == OP_LESS or operation == OP_AT_MOST:
        return scalar(BOOLEAN, left < right if operation == OP_LESS else left <= right)
    if operation == OP_ADD or operation == OP_SUBTRACT:
        return scalar(NUMBER, left + right if operation == OP_ADD else left - right)
    if operation == OP_MULTIPLY or operation == OP_DIVIDE:
        return scalar(NUMBER, left * right if operation == OP_MULTIPLY else left / right)
    if operation == OP_REMAINDER:
        return scalar(NUMBER, fmod(left, right))
    if isnan(left) or isnan(right):
        return scalar(NUMBER, NAN)
    return scalar(NUMBER, left if is_below(left, right) == (operation == OP_MIN) else right)


cdef inline bint is_below(double left, double right) noexcept nogil:
    """For `Math.min` and `Math.max`, -0 is below 0."""
    return left < right or (left == right and signbit(left) != 0)
