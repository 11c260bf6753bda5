"""Exposes blittable (binary) documents to Python as read-only objects, and builds them from JSON or Python values.

`Document` is a mapping and `Items` is a sequence. Both read their values in place, on demand, and keep the `owner` of
the bytes alive. `to_python` converts one to plain dicts and lists, and `to_json` to text.

The literal flags 2 and 4 that are passed to the parser are the options `document` and `unique_names`.
"""

import collections.abc
import decimal

cimport cython
from cpython.buffer cimport PyBUF_SIMPLE, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.unicode cimport PyUnicode_DecodeUTF8
from libc.math cimport isinf
from libc.stdint cimport int64_t, uint8_t, uint32_t
from libc.string cimport memcpy

from pynori_core.base cimport (
    COPY_NOGIL_BYTES, OK, ErrorDetail, Output, copied_bytes, error_clear, error_set, let_others_run, output_init,
    output_release, raise_error,
)

cdef extern from "pynori_number.h":
    size_t put_integer "pyn_put_integer"(int64_t value, uint8_t* target) noexcept nogil
    size_t put_decimal "pyn_put_decimal"(int64_t mantissa, int scale, uint8_t* target) noexcept nogil
    size_t put_double "pyn_put_double"(double value, uint8_t* target) noexcept nogil

cdef extern from "Python.h":
    const char* PyUnicode_AsUTF8AndSize(object text, Py_ssize_t* size) except NULL


cdef enum:
    GIL_KEPT_BYTES = 65536          # smaller texts and documents are not worth giving the GIL away
    GIL_KEPT_VALUES = 2048          # the same of a part of a large document
    FLOAT_DIGITS_MAX = 17           # numbers of more digits become Decimal
    INTEGER_DIGITS_MAX = 4300       # integers of more digits become Decimal, as int() refuses them


cdef object number_object(const BlittableValue* value):
    """An int, a float, or a Decimal where a float would lose what is written."""
    cdef const uint8_t* text
    cdef size_t size
    cdef int64_t mantissa
    cdef int scale
    cdef double number
    cdef uint8_t small[40]
    if value.type == BLITTABLE_INTEGER:
        return value.integer
    if value.type == BLITTABLE_DECIMAL:
        blittable_decimal(value, &mantissa, &scale)
        if -DECIMAL_END // 10 < mantissa < DECIMAL_END // 10:
            return decimal_double(mantissa, scale)
        return number_text_object((<const char*>small)[:put_decimal(mantissa, scale, small)].decode("ascii"))
    if value.type == BLITTABLE_DOUBLE:
        memcpy(&number, value.base + value.offset, 8)
        return number
    blittable_string(value, &text, &size)
    return number_text_object((<const char*>text)[:size].decode("ascii"))


def number_text_object(text):
    """The value of a number that is kept as text.

    An integer becomes an int, one of more than 4,300 digits a Decimal. Anything else becomes a float if it has at most
    17 significant digits and a float holds its magnitude, else a Decimal; beyond a Decimal's range of exponents it
    becomes the float infinity or zero of its sign.
    """
    head = text.lower().partition("e")[0]
    if head == text and "." not in text and len(text) <= INTEGER_DIGITS_MAX:
        return int(text)
    digits = head.lstrip("-").replace(".", "").strip("0")
    value = float(text)
    if len(digits) <= FLOAT_DIGITS_MAX and not isinf(value) and (value != 0.0 or not digits):
        return value
    try:
        return decimal.Decimal(text)
    except decimal.InvalidOperation:
        return value


cdef object value_object(const BlittableValue* value, object owner):
    """Convert a value for Python. An object or array becomes a view into the bytes, which keeps `owner` alive."""
    cdef const uint8_t* text
    cdef size_t size
    if value.type == BLITTABLE_STRING:
        blittable_string(value, &text, &size)
        return PyUnicode_DecodeUTF8(<const char*>text, <Py_ssize_t>size, NULL)
    if value.type == BLITTABLE_OBJECT:
        return make_document(value, owner)
    if value.type == BLITTABLE_ARRAY:
        return make_items(value, owner)
    if value.type == BLITTABLE_NULL:
        return None
    if value.type == BLITTABLE_TRUE:
        return True
    if value.type == BLITTABLE_FALSE:
        return False
    return number_object(value)


# Like `value_object`, but a long string, a decimal or a number stored as text stays an unconverted Value.
cdef object spelt_object(const BlittableValue* value, object owner):
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef Value kept
    if value.type == BLITTABLE_STRING:
        blittable_string(value, &text, &size)
    if size <= GIL_KEPT_BYTES and value.type not in (BLITTABLE_DECIMAL, BLITTABLE_NUMBER_TEXT):
        return value_object(value, owner)
    kept = Value.__new__(Value)
    kept.value, kept.owner = value[0], owner
    return kept


cdef object python_object(const BlittableValue* value, bint floats):
    """Convert a value to plain dicts, lists and scalars. BLITTABLE_DEPTH_MAX bounds the recursion."""
    cdef BlittableTable table
    cdef BlittableValue child
    cdef const uint8_t* name
    cdef size_t size = 0
    cdef uint32_t i
    if value.type < BLITTABLE_OBJECT:
        plain = value_object(value, None)
        return float(plain) if floats and isinstance(plain, decimal.Decimal) else plain
    if value.type == BLITTABLE_OBJECT:
        properties = {}
        if value.offset:
            blittable_open(value, &table)
            for i in range(table.count):
                let_others_run(i)
                name = blittable_name(&table, i, &size)
                blittable_slot(value, &table, i, &child)
                key = PyUnicode_DecodeUTF8(<const char*>name, <Py_ssize_t>size, NULL)
                properties[key] = python_object(&child, floats)
        return properties
    items = []
    if value.offset:
        blittable_open(value, &table)
        for i in range(table.count):
            let_others_run(i)
            blittable_slot(value, &table, i, &child)
            items.append(python_object(&child, floats))
    return items


cdef bytes json_bytes(const BlittableValue* value, bint ascii_only):
    cdef Output output
    cdef ErrorDetail error
    cdef int code
    output_init(&output, 0)
    output.ascii_only = ascii_only
    try:
        if value.size > GIL_KEPT_BYTES:
            with nogil:
                code = json_write(&output, value)
        else:
            code = json_write(&output, value)
        if code != OK:
            error_clear(&error)
            error_set(&error, code, "the JSON of a document is larger than 1 GiB, or there is no memory for it")
            raise_error(&error)
        return copied_bytes(output.data, output.size)
    finally:
        output_release(&output)


cdef bytes copy_bytes(const BlittableValue* value, uint32_t flags):
    """Return the bytes of a new, self-contained document that is a copy of the value."""
    cdef Builder builder
    cdef ErrorDetail error
    error_clear(&error)
    if builder_init(&builder) != OK:
        raise MemoryError
    try:
        if builder_copy(&builder, value, flags, &error) != OK:
            raise_error(&error)
        return copied_bytes(builder.data, builder.size)
    finally:
        builder_release(&builder)


cdef bytes parse_bytes(object text, uint32_t flags):
    """Blittable bytes of JSON text, str or any buffer."""
    cdef Builder builder
    cdef ErrorDetail error
    cdef Py_buffer buffer
    cdef int code
    if isinstance(text, str):
        text = text.encode("utf-8", "surrogatepass")
    PyObject_GetBuffer(text, &buffer, PyBUF_SIMPLE)
    try:
        if builder_init(&builder) != OK:
            raise MemoryError
        try:
            error_clear(&error)
            if buffer.len > GIL_KEPT_BYTES:
                with nogil:
                    code = json_parse(&builder, <const uint8_t*>buffer.buf, <size_t>buffer.len, flags, NULL, &error)
            else:
                code = json_parse(&builder, <const uint8_t*>buffer.buf, <size_t>buffer.len, flags, NULL, &error)
            if code != OK:
                raise_error(&error)
            return copied_bytes(builder.data, builder.size)
        finally:
            builder_release(&builder)
    finally:
        PyBuffer_Release(&buffer)


cdef bint values_equal(const BlittableValue* left, const BlittableValue* right) noexcept:
    if left.size < COPY_NOGIL_BYTES:
        return blittable_equal(left, right)
    with nogil:
        return blittable_equal(left, right)


cdef void build_number(Builder* builder, object number):
    """A number that is neither an int of 64 bits nor a float, as its text."""
    cdef bytes text = str(number).encode("ascii")
    builder_number_text(builder, text, <size_t>len(text))


cdef int build_text(Builder* builder, object text, bint is_name) except -1:
    cdef Py_ssize_t size
    cdef const char* start = PyUnicode_AsUTF8AndSize(text, &size)
    if is_name:
        builder_name(builder, start, <size_t>size)
    else:
        builder_string(builder, start, <size_t>size)
    return 0


cdef void build_copy(Builder* builder, const BlittableValue* value) noexcept:
    if value.size <= GIL_KEPT_BYTES or values_left(value, GIL_KEPT_VALUES) > 0:
        builder_value(builder, value)
    else:
        with nogil:
            builder_value(builder, value)


cdef int64_t values_left(const BlittableValue* value, int64_t count) noexcept nogil:
    """Subtract the number of nested values from `count`, stopping once it is used up. 32 string bytes count as one."""
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef BlittableTable table
    cdef BlittableValue child
    cdef uint32_t i
    if value.type == BLITTABLE_STRING:
        blittable_string(value, &text, &size)
        count -= <int64_t>(size // (GIL_KEPT_BYTES // GIL_KEPT_VALUES))
    elif value.type >= BLITTABLE_OBJECT and value.offset:
        blittable_open(value, &table)
        count -= table.count
        for i in range(table.count):
            if count <= 0:
                break
            blittable_slot(value, &table, i, &child)
            count = values_left(&child, count)
    return count


cdef int build_value(Builder* builder, object value) except -1:
    """Add a Python value to the builder. A container's remaining contents are skipped once the builder has failed."""
    let_others_run(builder.slot_count)
    if value is None:
        builder_null(builder)
    elif isinstance(value, str):
        build_text(builder, value, False)
    elif isinstance(value, bool):
        builder_bool(builder, value)
    elif isinstance(value, int):
        if -0x8000000000000000 <= value <= 0x7FFFFFFFFFFFFFFF:
            builder_integer(builder, value)
        else:
            build_number(builder, value)
    elif isinstance(value, float):
        builder_double(builder, value)
    elif isinstance(value, decimal.Decimal) and value.is_finite():
        build_number(builder, value)
    elif isinstance(value, Value):
        build_copy(builder, &(<Value>value).value)
    elif isinstance(value, dict):
        builder_object_begin(builder)
        for name, child in value.items():
            if builder.failure:
                return 0
            build_text(builder, name, True)
            build_value(builder, child)
        builder_object_end(builder)
    elif isinstance(value, (list, tuple)):
        builder_array_begin(builder)
        for child in value:
            if builder.failure:
                return 0
            build_value(builder, child)
        builder_array_end(builder)
    else:
        raise TypeError(f"{type(value).__name__} cannot be serialized as JSON")
    return 0


cdef bytes built_bytes(object value):
    cdef Builder builder
    cdef ErrorDetail error
    error_clear(&error)
    if builder_init(&builder) != OK:
        raise MemoryError
    try:
        build_value(&builder, value)
        if builder_finish(&builder, &error) != OK:
            raise_error(&error)
        return copied_bytes(builder.data, builder.size)
    finally:
        builder_release(&builder)


cdef bytes checked_bytes(object data):
    """The bytes of a document that comes from outside, after the check."""
    cdef ErrorDetail error
    cdef bytes own = bytes(data)
    error_clear(&error)
    if blittable_validate(own, <size_t>len(own), &error) != OK:
        raise_error(&error)
    return own


cdef class Value:
    """The base class of Document and Items. It is immutable, so several threads may read it."""

    cdef BlittableValue value
    cdef object owner           # keeps the bytes alive

    def __init__(self):
        raise TypeError("use Document.from_json, Document.from_bytes or parse_json")

    def __len__(self):
        return blittable_count(&self.value)

    def to_json(self, *, bint ascii_only=False):
        """JSON text as UTF-8 bytes, without white space. ascii_only: write other characters as escapes."""
        return json_bytes(&self.value, ascii_only)

    def to_python(self, *, bint floats=False):
        """dicts, lists, str, bool, None and numbers: int; float; Decimal for more than 17 digits or beyond a float.

        floats: the nearest float stands in the place of a Decimal.
        """
        return python_object(&self.value, floats)

    def opened(self):
        """The members as a dict or a list. Long strings, and numbers other than plain integers, stay a Value."""
        cdef BlittableTable table
        cdef BlittableValue child
        cdef uint32_t i
        members = []
        if blittable_count(&self.value):
            blittable_open(&self.value, &table)
            for i in range(table.count):
                let_others_run(i)
                blittable_slot(&self.value, &table, i, &child)
                members.append(spelt_object(&child, self.owner))
        return dict(zip(self.keys(), members)) if self.value.type == BLITTABLE_OBJECT else members

    def __bytes__(self):
        """Blittable bytes: those of the whole document for its root, a new document for a part of it."""
        cdef BlittableValue root
        blittable_root(self.value.base, self.value.size, &root)
        if root.offset == self.value.offset and root.type == self.value.type:
            return PyBytes_FromStringAndSize(<const char*>self.value.base, self.value.size)
        return copy_bytes(&self.value, 0)

    def __eq__(self, other):
        if isinstance(other, Value):
            return values_equal(&self.value, &(<Value>other).value)
        if isinstance(other, (dict, list, tuple)):
            return self.to_python() == (list(other) if isinstance(other, tuple) else other)
        return NotImplemented

    __hash__ = None

    def __repr__(self):
        return f"<{type(self).__name__} of {len(self)}>"


@cython.final
cdef class Document(Value):
    """An object in place: a mapping from names to values, in the order of the text, read when they are asked for."""

    @staticmethod
    def from_json(text, *, bint document=False, bint unique_names=False):
        """Parse JSON text (str or bytes) whose root is an object.

        document: drop what the server owns from @metadata. unique_names: refuse a name given twice in one object.
        Raises: JsonError (offset is the byte position), TooLarge.
        """
        made = wrap_root(parse_bytes(text, (2 if document else 0) | (4 if unique_names else 0)))
        if not isinstance(made, Document):
            raise TypeError("the root of this JSON must be an object. Use parse_json for other values.")
        return made

    @staticmethod
    def from_python(value):
        """Build a document from a dict of str, int, float, Decimal, bool, None, dict, list, tuple, Document and Items.

        Raises: TypeError for other types, InvalidArgument for NaN and infinity, TooLarge.
        """
        made = wrap_root(built_bytes(value))
        if not isinstance(made, Document):
            raise TypeError("a document must be made from a dict")
        return made

    @staticmethod
    def from_bytes(data):
        """Take blittable bytes whose root is an object, after a check. Raises: CorruptError."""
        made = wrap_root(checked_bytes(data))
        if not isinstance(made, Document):
            raise TypeError("the root of this document must be an object")
        return made

    def extract(self, *, bint document=False):
        """A document of its own with this object's content. document: as in from_json. Raises: JsonError, TooLarge."""
        return wrap_root(copy_bytes(&self.value, 2 if document else 0))

    cdef bint find(self, object name, BlittableValue* found) except -1:
        cdef Py_ssize_t size
        cdef const char* text
        if not isinstance(name, str):
            return False
        text = PyUnicode_AsUTF8AndSize(name, &size)
        return blittable_get(&self.value, text, <size_t>size, found) == OK

    def __getitem__(self, name):
        cdef BlittableValue found
        if not self.find(name, &found):
            raise KeyError(name)
        return value_object(&found, self.owner)

    def get(self, name, default=None):
        """The value of that name, or the default."""
        cdef BlittableValue found
        if not self.find(name, &found):
            return default
        return value_object(&found, self.owner)

    def __contains__(self, name):
        cdef BlittableValue found
        return self.find(name, &found)

    def items(self):
        """(name, value) pairs in the order of the text."""
        cdef BlittableTable table
        cdef BlittableValue child
        cdef const uint8_t* name
        cdef size_t size = 0
        cdef uint32_t i
        pairs = []
        if self.value.offset:
            blittable_open(&self.value, &table)
            for i in range(table.count):
                let_others_run(i)
                name = blittable_name(&table, i, &size)
                blittable_slot(&self.value, &table, i, &child)
                pairs.append((PyUnicode_DecodeUTF8(<const char*>name, <Py_ssize_t>size, NULL),
                              value_object(&child, self.owner)))
        return pairs

    def keys(self):
        """The names in the order of the text."""
        return [name for name, _ in self.items()]

    def values(self):
        """The values in the order of the text."""
        return [value for _, value in self.items()]

    def __iter__(self):
        return iter(self.keys())


@cython.final
cdef class Items(Value):
    """An array in place: a sequence whose items are read when they are asked for."""

    def __getitem__(self, index):
        cdef BlittableValue found
        cdef Py_ssize_t position
        cdef Py_ssize_t count = blittable_count(&self.value)
        if isinstance(index, slice):
            return [self[i] for i in range(*index.indices(count))]
        position = index
        if position < 0:
            position += count
        if position < 0 or blittable_at(&self.value, <size_t>position, &found) != OK:
            raise IndexError(index)
        return value_object(&found, self.owner)

    def __iter__(self):
        cdef Py_ssize_t i
        for i in range(len(self)):
            let_others_run(i)
            yield self[i]

    def __contains__(self, item):
        return any(item == mine for mine in self)


collections.abc.Mapping.register(Document)
collections.abc.Sequence.register(Items)


cdef Document make_document(const BlittableValue* value, object owner):
    cdef Document made = Document.__new__(Document)
    made.value = value[0]
    made.owner = owner
    return made


cdef Items make_items(const BlittableValue* value, object owner):
    cdef Items made = Items.__new__(Items)
    made.value = value[0]
    made.owner = owner
    return made


cdef object wrap_root(bytes data):
    return document_wrap(data, <size_t>len(data), data)


cdef object document_wrap(const uint8_t* data, size_t size, object owner):
    cdef BlittableValue root
    if blittable_root(data, size, &root) != OK:
        raise ValueError("these bytes are not a binary document")
    return value_object(&root, owner)


cdef int document_view(object document, BlittableValue* out) except -1:
    if not isinstance(document, Value):
        raise TypeError("not a blittable object or array")
    out[0] = (<Value>document).value
    return 0


def parse_json(text, *, bint unique_names=False):
    """Parse JSON text whose root may be any value: a Document, Items, or a plain Python value."""
    return wrap_root(parse_bytes(text, 4 if unique_names else 0))


def blittable_bytes(text, *, bint document=False, bint unique_names=False):
    """The blittable bytes of JSON text; the flags are those of Document.from_json."""
    return parse_bytes(text, (2 if document else 0) | (4 if unique_names else 0))


def validate(data):
    """Check blittable bytes from outside. Raises: CorruptError with the offset of the first breach."""
    checked_bytes(data)


def double_of(text):
    """Return the double nearest to one JSON number, using the same conversion as all readers of documents."""
    cdef bytes data = parse_bytes(text, 0)
    cdef BlittableValue root
    cdef double number
    blittable_root(data, <size_t>len(data), &root)
    if blittable_double(&root, &number) != OK:
        raise TypeError("not a number")
    return number
