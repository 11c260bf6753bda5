"""Extracts the values at property paths, such as `Lines[].Product` or `Tags.Count`, from documents for an index.

FieldPaths is a FeedProgram (feed.pyx) that makes one entry for each document. A path is parsed into *steps*. A step is
a name, or NULL for `[]`. Arrays on the way yield each of their items. If a document has no property of a step's name,
the step may be a property that C# gives to such a value, such as Count or Year, which is then computed. The *entries*
of an object are its key-value pairs, which `[]` yields.

A property's name may itself contain dots, so `ship.city` also matches `{"ship.city": ...}`. If a document has both
forms, the nested one wins, unless the whole path is in single quotes.
"""

from libc.stdint cimport UINT64_MAX
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from pynori_core.base cimport (
    OK, ErrorDetail, Output, arena_init, arena_release, arena_reset, error_clear, error_set, output_append,
    output_byte, output_init, output_release, raise_error,
)
from pynori_core.documents cimport FORM_NONE, TIMESTAMP_TEXT_SIZE, StoredDocument, timestamp_format
from pynori_core.encoding cimport (
    BLITTABLE_OBJECT, FIELD_ARRAY, FIELD_DOUBLE, FIELD_FALSE, FIELD_INTEGER, FIELD_MISSING, FIELD_OBJECT, FIELD_STRING,
    FIELD_TRUE, blittable_get, blittable_root, json_write, json_write_double, json_write_string,
)
from pynori_core.expressions cimport (
    PROPERTY_HAS_VALUE, PROPERTY_ID, PROPERTY_KEY, PROPERTY_LENGTH, PROPERTY_NONE, PROPERTY_VALUE, VALUE_ENTRY,
    Walk as Items, list_items, set_blittable, set_missing, value_plain, value_property, walk_item, walk_open,
)
from pynori_core.expressions import PROPERTIES

cdef enum PathKind:
    PATH_PROPERTY = 0
    PATH_ID = 1
    PATH_LAST_MODIFIED = 2


cdef class FieldPaths(FeedProgram):
    """A program that makes one entry for each document, in which each field has the values at its path."""

    def __cinit__(self, fields):
        cdef FieldPath* path
        cdef size_t index = 0
        arena_init(&self.work.arena, COMPUTED_BYTES_MAX)
        self.work.steps_left = UINT64_MAX
        self.fields = [(int(number), str(text)) for number, text in fields]
        self.names = []
        self.paths = <FieldPath*>calloc(max(len(self.fields), 1), sizeof(FieldPath))
        if self.paths == NULL:
            raise MemoryError()
        for number, text in self.fields:
            path = &self.paths[index]
            path.field = number
            path_parse(path, text, self.names)
            index += 1
        self.count = index
        self.evaluate = paths_evaluate
        self.state = <void*>self

    def __dealloc__(self):
        free(self.paths)
        arena_release(&self.work.arena)

    def values_of(self, StoredDocument stored not None):
        """What a feed would take of a document, as a JSON array of [field number, value]."""
        cdef FeedDocument document
        cdef ErrorDetail error
        cdef Output out
        cdef FieldSink sink = FieldSink(&out, pair_write, pairs_end)
        document.item = &stored.item
        if stored.form == FORM_NONE or blittable_root(stored.item.body, stored.item.body_size, &document.root) != OK:
            raise ValueError("the document was read without its body")
        error_clear(&error)
        output_init(&out, 0)
        output_byte(&out, c'[')
        try:
            if paths_evaluate(<void*>self, &document, &sink, &error) == OK:
                return out.data[:out.size]
            if out.failure != OK:
                raise MemoryError()
            raise_error(&error)
        finally:
            output_release(&out)


cdef int path_parse(FieldPath* path, str text, list names) except -1:
    cdef bytes whole
    cdef size_t offset = 0
    path.is_quoted = "." in text and text[0] == "'" == text[len(text) - 1]
    if path.is_quoted:
        text = text[1:len(text) - 1]
    if text in ("id()", "@metadata.@id"):
        path.kind = PATH_ID
        return 0
    if text == "@metadata.@last-modified":
        path.kind = PATH_LAST_MODIFIED
        return 0
    path.kind = PATH_PROPERTY
    whole = text.encode()
    names.append(whole)
    for part in text.split("."):
        each = 0
        while part.endswith("[]"):
            part = part[:len(part) - 2]
            each += 1
        if not part:
            raise ValueError(f"the path {text!r} has an empty name")
        size = len(part.encode())
        step_push(path, text, <const char*>whole + offset, size,
                  property_of(part) if path.step_count else PROPERTY_NONE)
        offset += size + 2 * each + 1
        for _ in range(each):
            step_push(path, text, NULL, 0, PROPERTY_NONE)
    return 0


cdef int property_of(str name) except -1:
    cdef int property = PROPERTY_LENGTH if name in ("length", "count") else PROPERTIES.get(name, PROPERTY_NONE)
    return PROPERTY_NONE if property in (PROPERTY_ID, PROPERTY_HAS_VALUE) else property


cdef int step_push(FieldPath* path, str text, const char* name, size_t size, int property) except -1:
    if path.step_count == PATH_STEPS_MAX:
        raise ValueError(f"the path {text!r} has more than {PATH_STEPS_MAX} levels")
    path.steps[path.step_count].name = <const uint8_t*>name
    path.steps[path.step_count].size = size
    path.steps[path.step_count].property = property
    path.steps[path.step_count].counts_entries = (
        property == PROPERTY_LENGTH and path.steps[path.step_count - 1].name != NULL)
    path.step_count += 1
    return 0


cdef int paths_evaluate(void* state, const FeedDocument* document, const FieldSink* sink,
                        ErrorDetail* error) noexcept nogil:
    cdef FieldPath* paths = (<FieldPaths>state).paths
    cdef size_t count = (<FieldPaths>state).count
    cdef Work* work = &(<FieldPaths>state).work
    cdef const FieldPath* path
    cdef FieldValue root
    cdef size_t index
    cdef int code = OK
    arena_reset(&work.arena)
    set_blittable(&root, &document.root)
    for index in range(count):
        path = &paths[index]
        if path.kind == PATH_PROPERTY:
            code = path_walk(work, path, 0, &root, sink)
        else:
            code = path_special(path, document, sink)
        if code != OK:
            error_set(error, code, b"the values of the document do not fit into an index entry")
            return code
    return sink.end_entry(sink.context)


cdef int path_special(const FieldPath* path, const FeedDocument* document, const FieldSink* sink) noexcept nogil:
    cdef char text[TIMESTAMP_TEXT_SIZE]
    cdef FieldValue value
    memset(&value, 0, sizeof(FieldValue))
    value.kind = FIELD_STRING
    if path.kind == PATH_ID:
        value.text = document.item.id
        value.size = document.item.header.id_size
    else:
        timestamp_format(document.item.header.last_modified, text)
        value.text = <const uint8_t*>text
        value.size = TIMESTAMP_TEXT_SIZE
    return sink.emit(sink.context, path.field, &value)


cdef int path_walk(Work* work, const FieldPath* path, uint32_t step, const FieldValue* value,
                   const FieldSink* sink) noexcept nogil:
    """Follow the steps from `step` on. The depth of a document bounds the recursion."""
    cdef FieldValue found
    cdef int code
    if value.kind == FIELD_MISSING:
        return OK
    if step < path.step_count and path.steps[step].name == NULL:
        if value.kind != FIELD_ARRAY and value.kind != FIELD_OBJECT:
            return OK
        if value.kind == FIELD_OBJECT and path_skips_entries(work, path, step, value):
            return path_walk(work, path, step + 1, value, sink)
        return path_items(work, path, step + 1, value, sink)
    if value.kind == FIELD_ARRAY and not (step + 1 == path.step_count and path.steps[step].property == PROPERTY_LENGTH):
        return path_items(work, path, step, value, sink)
    if value.kind == VALUE_ENTRY and (
            step == path.step_count or path.steps[step].property not in (PROPERTY_KEY, PROPERTY_VALUE)):
        return path_walk(work, path, step, &list_items(value)[1], sink)
    if step < path.step_count:
        code = path_step(work, path, &step, path.step_count, value, &found)
        return code if code != OK else path_walk(work, path, step, &found, sink)
    if value.kind <= FIELD_OBJECT:
        return sink.emit(sink.context, path.field, value)
    code = value_plain(work, value, &found)
    return code if code != OK else sink.emit(sink.context, path.field, &found)


cdef bint path_skips_entries(Work* work, const FieldPath* path, uint32_t step, const FieldValue* value) noexcept nogil:
    cdef const PathStep* following = &path.steps[step + 1]
    if step + 1 == path.step_count or following.name == NULL or following.property in (PROPERTY_KEY, PROPERTY_VALUE):
        return False
    return has_name(work, value, following) and not any_has_name(work, value, following)


cdef bint has_name(Work* work, const FieldValue* value, const PathStep* step) noexcept nogil:
    """Whether an object, or one within an array, stores something under the name of a step."""
    cdef BlittableValue found
    if value.kind == FIELD_OBJECT:
        return blittable_get(&value.blittable, <const char*>step.name, step.size, &found) == OK
    return value.kind == FIELD_ARRAY and any_has_name(work, value, step)


cdef bint any_has_name(Work* work, const FieldValue* container, const PathStep* step) noexcept nogil:
    """The same for the items of an array, or the values of an object."""
    cdef Items items
    cdef FieldValue item
    cdef size_t index
    if walk_open(work, container, &items) != OK:
        return False
    for index in range(items.count):
        if walk_item(work, &items, index, &item) != OK:
            return False
        if has_name(work, &list_items(&item)[1] if item.kind == VALUE_ENTRY else &item, step):
            return True
    return False


cdef int path_step(Work* work, const FieldPath* path, uint32_t* step, uint32_t end, const FieldValue* value,
                   FieldValue* out) noexcept nogil:
    cdef const PathStep* own = &path.steps[step[0]]
    cdef uint32_t named = step[0] + 1
    cdef uint32_t reached
    cdef BlittableValue stored
    if value.kind == FIELD_OBJECT:
        while named < end and path.steps[named].name != NULL:
            named += 1
        reached = path_stored(path, step[0], named, &value.blittable, &stored)
        if reached > step[0]:
            step[0] = reached
            set_blittable(out, &stored)
            return OK
    step[0] += 1
    if own.property == PROPERTY_NONE or (value.kind == FIELD_OBJECT and not own.counts_entries):
        set_missing(out)
        return OK
    return value_property(work, own.property, value, out)


cdef uint32_t path_stored(const FieldPath* path, uint32_t step, uint32_t end, const BlittableValue* holder,
                          BlittableValue* out) noexcept nogil:
    """Follow stored properties from `step` as far as possible, up to `end`. Return the step reached, and set `out`."""
    cdef const uint8_t* name = path.steps[step].name
    cdef BlittableValue found, inner
    cdef uint32_t furthest = step
    cdef uint32_t index, last, reached
    for index in range(end - step):
        last = end - 1 - index if path.is_quoted else step + index
        if blittable_get(holder, <const char*>name, <size_t>(path.steps[last].name - name) + path.steps[last].size,
                         &found) != OK:
            continue
        reached = last + 1
        if reached < end and found.type == BLITTABLE_OBJECT:
            reached = path_stored(path, reached, end, &found, &inner)
            if reached > last + 1:
                found = inner
        if reached > furthest:
            furthest = reached
            out[0] = found
        if furthest == end:
            break
    return furthest


cdef int path_items(Work* work, const FieldPath* path, uint32_t step, const FieldValue* value,
                    const FieldSink* sink) noexcept nogil:
    cdef Items items
    cdef FieldValue item
    cdef size_t index = 0
    cdef int code = walk_open(work, value, &items)
    while code == OK and index < items.count:
        code = walk_item(work, &items, index, &item)
        if code == OK:
            code = path_walk(work, path, step, &item, sink)
        index += 1
    return code


# ---- a sink that writes JSON

cdef int pair_write(void* context, uint32_t field, const FieldValue* value) noexcept nogil:
    cdef Output* out = <Output*>context
    cdef uint8_t digits[32]
    if out.size > 1:
        output_byte(out, c',')
    output_byte(out, c'[')
    output_append(out, digits, put_integer(field, digits))
    output_byte(out, c',')
    path_value_write(out, value)
    output_byte(out, c']')
    return out.failure


cdef void path_value_write(Output* out, const FieldValue* value) noexcept nogil:
    cdef uint8_t digits[32]
    if value.kind == FIELD_STRING:
        json_write_string(out, value.text, value.size)
    elif value.kind == FIELD_INTEGER:
        output_append(out, digits, put_integer(value.integer, digits))
    elif value.blittable.type:
        json_write(out, &value.blittable)
    elif value.kind == FIELD_DOUBLE:
        json_write_double(out, value.number)
    elif value.kind == FIELD_FALSE:
        output_append(out, b"false", 5)
    else:
        output_append(out, <const char*>b"true" if value.kind == FIELD_TRUE else <const char*>b"null", 4)


cdef int pairs_end(void* context) noexcept nogil:
    output_byte(<Output*>context, c']')
    return (<Output*>context).failure
