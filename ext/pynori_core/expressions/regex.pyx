"""Run regular expressions by backtracking, within the steps and the memory of the evaluation.

`pynori.expr.regex` compiles a pattern into a string, and describes it. Any string may come as such code, so each word
is checked when it is read. A match, and each of its groups, is the string that it has matched, with a Capture.

The code is a header followed by instructions for a small machine, with numbers encoded as *words* of four printable
bytes. Its registers hold positions in the *subject*, the string that is searched. One stack holds both the
alternatives that are still to be tried and the old values of registers, so backtracking restores the registers on
its way.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from pynori_core.base cimport OK, arena_take
from pynori_core.encoding cimport FIELD_STRING

cdef enum Instruction:             # each is three words: this, a, b
    REGEX_MATCH = 0
    REGEX_TAKE = 1                 # the next character, if it is in one of the `b` ranges at word `a`
    REGEX_TAKE_BACK = 2            # the same for the character before
    REGEX_SPLIT = 3                # go on at `a`; after a failure at `b`
    REGEX_JUMP = 4
    REGEX_SAVE = 5                 # the position into register `a`
    REGEX_RESTORE = 6
    REGEX_UNMOVED = 7              # go to `b` if the position is that in register `a`
    REGEX_MARK = 8                 # the height of the stack into register `a`
    REGEX_CUT = 9                  # forget the alternatives since that mark
    REGEX_SAME = 10                # the text of group `a` again; `b` 1: in any case

cdef enum:
    REGEX_HEADER_WORDS = 3         # groups, registers, first instruction; then offset and size of each group's name
    REGEX_REGISTERS_MAX = 512      # the first ones are start and end of each group
    REGEX_STACK_FIRST = 64
    WORD_BYTES = 4                 # of six bits each, from '0' on
    NO_WORD = 0xFFFFFFFF
    UNSET = -1

cdef struct Backtrack:
    int64_t target                 # an instruction; below 0: the complement of a register that gets `value` back
    int64_t value                  # a position

cdef struct Matching:
    Work* work
    Pattern code
    Pattern subject
    Backtrack* stack
    size_t height
    size_t capacity
    size_t register_count
    int64_t* registers

cdef struct Capture:
    Pattern code
    Pattern subject
    Pattern name
    int64_t start                  # in bytes; UNSET: it has not matched
    FieldValue* groups             # of the match, which is the first of them
    size_t group_count


cdef inline const Capture* capture_of(const FieldValue* value) noexcept nogil:
    if value.kind == FIELD_STRING and value.blittable.type == 0 and <uint64_t>value.integer > 1:
        return <const Capture*><size_t>value.integer
    return NULL


cdef inline uint32_t word_at(Pattern code, size_t index) noexcept nogil:
    cdef const uint8_t* at
    if index >= code.size // WORD_BYTES:
        return NO_WORD
    at = code.text + WORD_BYTES * index
    return (<uint32_t>((at[0] - 48) & 63) << 18 | <uint32_t>((at[1] - 48) & 63) << 12
            | <uint32_t>((at[2] - 48) & 63) << 6 | <uint32_t>((at[3] - 48) & 63))


cdef int call_regex(Work* work, int function, const FieldValue* arguments, FieldValue* out) noexcept nogil:
    cdef const Capture* capture = capture_of(arguments)
    cdef Pattern code = Pattern(arguments[0].text, arguments[0].size)
    cdef Pattern subject
    cdef int failure
    if function == CALL_NEXT_MATCH or function == CALL_MATCH_RESULT:
        if capture == NULL:
            return work_fail_kind(work, b"expected a Match, got %s", arguments)
        if function == CALL_NEXT_MATCH:
            return regex_find(work, capture.code, capture.subject, behind_match(capture.groups), out)
        return match_result(work, capture.groups, &arguments[1], out)
    if arguments[0].kind != FIELD_STRING:
        return work_fail_kind(work, b"expected a Regex, got %s", arguments)
    failure = value_text(work, &arguments[1], &subject.text, &subject.size)
    if failure != OK:
        return failure
    if subject.text == NULL:
        subject = pattern_of(b"")
    if function == CALL_MATCH:
        return regex_find(work, code, subject, is_nothing(&arguments[1]), out)
    return regex_pieces(work, code, subject, is_nothing(&arguments[1]), out)


cdef size_t behind_match(const FieldValue* match) noexcept nogil:
    """Return where the next search starts: one character further after an empty match, past the end after none."""
    cdef const Capture* capture = capture_of(match)
    cdef size_t at = <size_t>capture.start + match.size
    if capture.start == UNSET or (match.size == 0 and at == capture.subject.size):
        return capture.subject.size + 1
    if match.size == 0:
        next_character(capture.subject.text, capture.subject.size, &at)
    return at


cdef int regex_pieces(Work* work, Pattern code, Pattern subject, size_t start, FieldValue* out) noexcept nogil:
    """The matches, with the strings before, between and after them."""
    cdef Mutable pieces
    cdef FieldValue match
    cdef FieldValue between
    cdef size_t done = 0
    cdef int64_t found = 0
    cdef bint added = False
    cdef int failure = OK
    pieces.kind = MUTABLE_LIST
    pieces.capacity = 0
    set_list(&pieces.contents, VALUE_LIST, NULL, 0)
    while failure == OK and found != UNSET:
        failure = regex_find(work, code, subject, start, &match)
        if failure != OK:
            return failure
        found = capture_of(&match).start
        set_text(&between, subject.text + done, max(done, subject.size if found == UNSET else <size_t>found) - done)
        failure = mutable_add(work, &pieces, &between, &added)
        if failure == OK and found != UNSET:
            failure = mutable_add(work, &pieces, &match, &added)
            done, start = <size_t>found + match.size, behind_match(&match)
    out[0] = pieces.contents
    return failure


cdef int regex_find(Work* work, Pattern code, Pattern subject, size_t start, FieldValue* out) noexcept nogil:
    """The first match from a position on, or one without success."""
    cdef Backtrack stack[REGEX_STACK_FIRST]
    cdef int64_t registers[REGEX_REGISTERS_MAX]
    cdef Matching m = Matching(work, code, subject, &stack[0], 0, REGEX_STACK_FIRST, word_at(code, 1), &registers[0])
    cdef bint matched = False
    cdef size_t index
    cdef int failure = OK
    if not 0 < 2 * <uint64_t>word_at(code, 0) <= m.register_count <= REGEX_REGISTERS_MAX:
        return work_fail(work, b"expected a Regex, got a string")
    for index in range(m.register_count):
        registers[index] = UNSET               # a failed attempt leaves them so
    while start <= subject.size and failure == OK and not matched:
        if start == subject.size or subject.text[start] & 0xC0 != 0x80:
            failure = regex_attempt(&m, start, &matched)
        start += 1
    return failure or match_make(&m, out)


cdef int regex_attempt(Matching* m, size_t at, bint* matched) noexcept nogil:
    cdef size_t here = word_at(m.code, 2)
    cdef uint32_t instruction, a, b
    cdef bint holds
    cdef int failure = OK
    while failure == OK:
        if m.work.steps_left == 0:
            return count_steps(m.work, 1)
        m.work.steps_left -= 1
        instruction, a, b = word_at(m.code, here), word_at(m.code, here + 1), word_at(m.code, here + 2)
        here += 3
        holds = True
        if instruction == REGEX_TAKE or instruction == REGEX_TAKE_BACK:
            holds = regex_take(m, &at, instruction == REGEX_TAKE_BACK, a, b)
        elif instruction == REGEX_SPLIT:
            failure = backtrack_push(m, b, <int64_t>at)
            here = a
        elif instruction == REGEX_JUMP:
            here = a
        elif instruction == REGEX_MATCH:
            matched[0] = True
            return OK
        elif instruction > REGEX_SAME or a >= m.register_count:
            return work_fail(m.work, b"expected a Regex, got a string")
        elif instruction == REGEX_SAVE or instruction == REGEX_MARK:
            failure = backtrack_push(m, ~<int64_t>a, m.registers[a])
            m.registers[a] = <int64_t>(at if instruction == REGEX_SAVE else m.height)
        elif instruction == REGEX_RESTORE:
            at = min(<size_t>m.registers[a], m.subject.size)
        elif instruction == REGEX_UNMOVED:
            here = b if m.registers[a] == <int64_t>at else here
        elif instruction == REGEX_CUT:
            failure = backtrack_cut(m, <size_t>m.registers[a])
        else:
            holds = regex_same(m, &at, a, b)
        if not holds and not backtrack_pop(m, &here, &at):
            break
    return failure


cdef inline bint regex_take(Matching* m, size_t* at, bint backwards, uint32_t ranges, uint32_t count) noexcept nogil:
    cdef size_t other = at[0]
    cdef size_t end
    cdef uint32_t low = 0
    cdef uint32_t middle
    cdef unsigned int c
    if other == (0 if backwards else m.subject.size):
        return False
    if backwards:
        other -= 1
        while other and at[0] - other < 4 and m.subject.text[other] & 0xC0 == 0x80:
            other -= 1
    end = other
    c = next_character(m.subject.text, m.subject.size, &end)
    at[0] = other if backwards else end
    while low < count:
        middle = low + (count - low) // 2
        if c < word_at(m.code, ranges + 2 * <size_t>middle):
            count = middle
        elif c > word_at(m.code, ranges + 2 * <size_t>middle + 1):
            low = middle + 1
        else:
            return True
    return False


cdef bint group_span(const Matching* m, size_t group, Pattern* text) noexcept nogil:
    cdef int64_t start, end
    if 2 * group + 1 >= m.register_count:
        return False
    start, end = m.registers[2 * group], m.registers[2 * group + 1]
    if not 0 <= start <= end <= <int64_t>m.subject.size:
        return False
    text[0] = Pattern(m.subject.text + start, <size_t>(end - start))
    return True


cdef bint regex_same(Matching* m, size_t* at, uint32_t group, bint any_case) noexcept nogil:
    cdef Pattern text
    cdef size_t read = 0
    cdef unsigned int one, other
    if not group_span(m, group, &text):
        return False
    while read < text.size:
        if at[0] == m.subject.size or m.work.steps_left == 0:
            return False
        m.work.steps_left -= 1
        one, other = next_character(text.text, text.size, &read), next_character(m.subject.text, m.subject.size, at)
        if one != other and not (any_case and lower_character(one) == lower_character(other)):
            return False
    return True


cdef inline int backtrack_push(Matching* m, int64_t target, int64_t value) noexcept nogil:
    cdef Backtrack* grown
    if m.height == m.capacity:
        grown = <Backtrack*>arena_take(&m.work.arena, 2 * m.capacity * sizeof(Backtrack), 8)
        if grown == NULL:
            return work_no_memory(m.work)
        memcpy(grown, m.stack, m.height * sizeof(Backtrack))
        m.stack = grown
        m.capacity *= 2
    m.stack[m.height] = Backtrack(target, value)
    m.height += 1
    return OK


cdef inline bint backtrack_pop(Matching* m, size_t* here, size_t* at) noexcept nogil:
    """Go to the latest alternative; False: there is none."""
    while m.height:
        m.height -= 1
        if m.stack[m.height].target >= 0:
            here[0], at[0] = <size_t>m.stack[m.height].target, <size_t>m.stack[m.height].value
            return True
        m.registers[~m.stack[m.height].target] = m.stack[m.height].value
    return False


cdef int backtrack_cut(Matching* m, size_t kept) noexcept nogil:
    cdef size_t height = m.height
    cdef size_t index
    m.height = kept = min(kept, height)
    for index in range(kept, height):
        if m.stack[index].target < 0:
            m.stack[m.height] = m.stack[index]
            m.height += 1
    return count_steps(m.work, (height - kept) // 8)


cdef int match_make(Matching* m, FieldValue* out) noexcept nogil:
    cdef size_t count = word_at(m.code, 0)
    cdef FieldValue* groups = take_values(m.work, count)
    cdef Capture* captures = <Capture*>arena_take(&m.work.arena, count * sizeof(Capture), 8)
    cdef Pattern text
    cdef size_t index, offset, size
    if groups == NULL or captures == NULL:
        return work_no_memory(m.work)
    for index in range(count):
        offset = min(<size_t>word_at(m.code, REGEX_HEADER_WORDS + 2 * index), m.code.size)
        size = min(<size_t>word_at(m.code, REGEX_HEADER_WORDS + 2 * index + 1), m.code.size - offset)
        captures[index] = Capture(m.code, m.subject, Pattern(m.code.text + offset, size), UNSET, groups, count)
        if group_span(m, index, &text):
            captures[index].start = text.text - m.subject.text
        else:
            text = Pattern(m.subject.text, 0)
        set_text(&groups[index], text.text, text.size)
        groups[index].integer = <int64_t><size_t>&captures[index]
        groups[index].number = 0
    out[0] = groups[0]
    return OK


# ---- what a match tells

cdef int capture_property(Work* work, int property, const Capture* capture, FieldValue* out) noexcept nogil:
    cdef FieldValue groups
    cdef size_t start = <size_t>max(0, capture.start)
    if property == PROPERTY_SUCCESS:
        set_bool(out, capture.start != UNSET)
    elif property == PROPERTY_NAME:
        set_text(out, capture.name.text, capture.name.size)
    elif property == PROPERTY_INDEX:
        set_integer(out, units_of(capture.subject.text, start))
        return count_steps(work, start // 64)
    else:
        set_list(&groups, VALUE_LIST, capture.groups, capture.group_count)
        return list_of(work, &groups, out)     # a copy, since items of a list can be assigned to
    return OK


cdef const FieldValue* group_named(const FieldValue* groups, size_t count, Pattern name) noexcept nogil:
    """By its name or the digits of its number; NULL: there is none."""
    cdef const Capture* capture
    cdef FieldValue digits
    cdef size_t at = 0
    cdef size_t index
    set_text(&digits, name.text, name.size)
    index = <size_t>take_number(&digits, &at)
    if at and at == name.size:
        return &groups[index] if index < count else NULL
    for index in range(min(count, <size_t>REGEX_REGISTERS_MAX)):
        capture = capture_of(&groups[index])
        if capture != NULL and capture.name.size == name.size and memcmp(capture.name.text, name.text, name.size) == 0:
            return &groups[index]
    return NULL


cdef int match_result(Work* work, const FieldValue* match, const FieldValue* replacement,
                      FieldValue* out) noexcept nogil:
    """A replacement with its substitutions, such as $1 and ${name}. A dollar that begins none is a dollar."""
    cdef Writing made = writing_open(work)
    cdef size_t at = 0
    if replacement.kind != FIELD_STRING:
        return work_fail_kind(work, b"a replacement must be a string, got %s", replacement)
    made.code = count_steps(work, replacement.size)
    while at < replacement.size and made.code == OK:
        at += 1
        if replacement.text[at - 1] != c'$' or take_byte(replacement, &at, c'$') or (
                not substitute(&made, match, replacement, &at)):
            write_byte(&made, replacement.text[at - 1])
    return writing_close(&made, out)


cdef bint substitute(Writing* out, const FieldValue* match, const FieldValue* replacement, size_t* at) noexcept nogil:
    """Write the substitution that follows a `$`, and advance past it. Return False if there is none."""
    cdef const Capture* capture = capture_of(match)
    cdef const FieldValue* group
    cdef size_t start = <size_t>max(0, capture.start)
    cdef size_t end = at[0]
    cdef Pattern name = Pattern(replacement.text + end, 0)
    if take_byte(replacement, at, c'&'):
        write_bytes(out, match.text, match.size)
    elif take_byte(replacement, at, c'+'):
        write_plain(out, &capture.groups[capture.group_count - 1])
    elif take_byte(replacement, at, c'_'):
        write_bytes(out, capture.subject.text, capture.subject.size)
    elif take_byte(replacement, at, c'`'):
        write_bytes(out, capture.subject.text, start)
    elif take_byte(replacement, at, c"'"):
        write_bytes(out, match.text + match.size, capture.subject.size - start - match.size)
    else:
        if take_byte(replacement, &end, c'{'):
            name.text += 1
            while end < replacement.size and replacement.text[end] not in b"}$":
                end += 1
            if take_byte(replacement, &end, c'}'):
                name.size = end - at[0] - 2
        else:
            take_number(replacement, &end)
            name.size = end - at[0]
        group = group_named(capture.groups, capture.group_count, name) if name.size else NULL
        if group == NULL:
            return False
        write_plain(out, group)
        at[0] = end
    return True
