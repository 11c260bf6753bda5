"""Encodes and decodes Protocol Buffers without generated code.

A `Schema` lists the fields of one type of message. Encoding reads them as attributes of an object, and decoding
passes their values to the schema's `make`. Only the types in the enum below are supported.

A reader takes fields in any order, skips those that it does not know or that have another wire type, keeps the last
value of a scalar, merges the occurrences of a message, and takes repeated numbers both packed and one by one.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.mem cimport PyMem_Free, PyMem_Realloc
from cpython.unicode cimport PyUnicode_AsUTF8AndSize, PyUnicode_DecodeUTF8
from libc.stdint cimport int32_t, int64_t
from libc.string cimport memcpy, memmove

cdef enum:
    # As FieldDescriptorProto.Type numbers them.
    TYPE_UINT64 = 4
    TYPE_INT32 = 5
    TYPE_BOOL = 8
    TYPE_STRING = 9
    TYPE_MESSAGE = 11
    TYPE_BYTES = 12
    TYPE_UINT32 = 13
    TYPE_ENUM = 14

    WIRE_VARINT = 0
    WIRE_FIXED64 = 1
    WIRE_SIZED = 2
    WIRE_GROUP = 3
    WIRE_GROUP_END = 4
    WIRE_FIXED32 = 5

    DEPTH_MAX = 64       # of messages and groups within each other
    ITEMS_MAX = 500000   # of all repeated fields of a message: two bytes on the wire can become an object
    PREFIX_BYTES = 5     # of gRPC, before each message: whether it is compressed, and its size


cdef struct Buffer:
    uint8_t* data
    size_t size
    size_t capacity


cdef struct Reader:
    const uint8_t* at
    const uint8_t* end
    int depth
    int items


@cython.final
cdef class Field:
    cdef str name
    cdef uint64_t number
    cdef int type
    cdef int wire
    cdef bint is_repeated
    cdef bint has_presence   # its default is None, and any other value is written
    cdef Schema schema       # of a message


@cython.final
@cython.auto_pickle(False)
cdef class Schema:
    """The fields of one type of message. `make` takes their values in the order in which they were added."""

    cdef object make
    cdef list fields
    cdef list defaults
    cdef bint has_lists

    def __init__(self, make):
        self.make = make
        self.fields = []
        self.defaults = []

    def add(self, str name, uint32_t number, int type, default, bint is_repeated, Schema schema):
        cdef Field field = Field.__new__(Field)
        if (type == TYPE_MESSAGE) != (schema is not None):
            raise ValueError(f"the field {name} must have a schema exactly if it is a message")
        field.name, field.number, field.type, field.schema = name, number, type, schema
        field.wire = WIRE_SIZED if type in (TYPE_STRING, TYPE_MESSAGE, TYPE_BYTES) else WIRE_VARINT
        field.is_repeated, field.has_presence = is_repeated, default is None
        self.has_lists |= is_repeated
        self.fields.append(field)
        self.defaults.append(default)

    def decode(self, bytes data not None):
        """Return the message that the bytes encode. Raises: ValueError, with the cause, if they are malformed."""
        cdef Reader reader = Reader(data, <const uint8_t*>data + len(data), 0, 0)
        return read_message(&reader, self, None)

    def encode(self, message):
        """Return the bytes of a message. Raises: TypeError or OverflowError if a value does not fit its field."""
        return encoded(self, message, 0)

    def frame(self, message):
        """Return the bytes of a message, preceded by the five-byte prefix of gRPC."""
        return encoded(self, message, PREFIX_BYTES)


# ---------------------------------------------------------------- reading

cdef int read_varint(Reader* reader, uint64_t* value) except -1:
    cdef int shift = 0
    cdef uint8_t byte
    value[0] = 0
    while reader.at < reader.end and shift < 70:
        byte = reader.at[0]
        reader.at += 1
        value[0] |= <uint64_t>(byte & 127) << shift
        if byte < 128:
            return 0
        shift += 7
    raise ValueError("a number is incomplete or has more than 10 bytes")


cdef int read_tag(Reader* reader, uint64_t* tag) except -1:
    read_varint(reader, tag)
    if tag[0] < 8 or tag[0] >> 32:
        raise ValueError("a field has an invalid number")
    return 0


cdef int skip_bytes(Reader* reader, uint64_t size) except -1:
    if size > <uint64_t>(reader.end - reader.at):
        raise ValueError("a field is longer than the rest of its message")
    reader.at += size
    return 0


cdef int descend(Reader* reader) except -1:
    reader.depth += 1
    if reader.depth > DEPTH_MAX:
        raise ValueError(f"it is nested more than {<int>DEPTH_MAX} levels deep")
    return 0


cdef int skip_field(Reader* reader, uint64_t tag) except -1:
    cdef uint64_t value
    cdef int wire = tag & 7
    if wire == WIRE_VARINT:
        read_varint(reader, &value)
    elif wire == WIRE_SIZED:
        read_varint(reader, &value)
        skip_bytes(reader, value)
    elif wire == WIRE_FIXED64 or wire == WIRE_FIXED32:
        skip_bytes(reader, 8 if wire == WIRE_FIXED64 else 4)
    elif wire == WIRE_GROUP:
        descend(reader)
        read_tag(reader, &value)
        while value != tag - WIRE_GROUP + WIRE_GROUP_END:
            skip_field(reader, value)
            read_tag(reader, &value)
        reader.depth -= 1
    else:
        raise ValueError(f"the field {tag >> 3} has the wire type {wire}")
    return 0


cdef object read_value(Reader* reader, Field field, earlier):
    cdef uint64_t value
    cdef const uint8_t* start
    cdef const uint8_t* end = reader.end
    read_varint(reader, &value)
    if field.type == TYPE_UINT64:
        return value
    if field.type == TYPE_UINT32:
        return <uint32_t>value
    if field.type == TYPE_BOOL:
        return value != 0
    if field.wire == WIRE_VARINT:
        return <int32_t>value
    start = reader.at
    skip_bytes(reader, value)
    if field.type == TYPE_BYTES:
        return PyBytes_FromStringAndSize(<const char*>start, value)
    if field.type == TYPE_STRING:
        try:
            return PyUnicode_DecodeUTF8(<const char*>start, value, NULL)
        except UnicodeDecodeError:
            raise ValueError(f"the field {field.name} is not valid UTF-8") from None
    descend(reader)
    reader.at, reader.end = start, start + value
    message = read_message(reader, field.schema, earlier)
    reader.end = end
    reader.depth -= 1
    return message


cdef int read_item(Reader* reader, Field field, list items) except -1:
    reader.items += 1
    if reader.items > ITEMS_MAX:
        raise ValueError(f"its repeated fields have more than {<int>ITEMS_MAX} items")
    items.append(read_value(reader, field, None))
    return 0


cdef int read_packed(Reader* reader, Field field, list items) except -1:
    cdef uint64_t size
    cdef const uint8_t* end = reader.end
    read_varint(reader, &size)
    skip_bytes(reader, size)
    reader.at, reader.end = reader.at - size, reader.at
    while reader.at < reader.end:
        read_item(reader, field, items)
    reader.end = end
    return 0


cdef object read_message(Reader* reader, Schema schema, earlier):
    cdef list values = schema.defaults[:]
    cdef Py_ssize_t index, count = len(values)
    cdef uint64_t tag
    cdef Field field
    if earlier is not None or schema.has_lists:
        for index in range(count):
            field = <Field>schema.fields[index]
            if earlier is not None:
                values[index] = getattr(earlier, field.name)
            elif field.is_repeated:
                values[index] = []
    while reader.at < reader.end:
        read_tag(reader, &tag)
        index = 0
        while index < count and (<Field>schema.fields[index]).number != tag >> 3:
            index += 1
        if index == count:
            skip_field(reader, tag)
            continue
        field = <Field>schema.fields[index]
        if <int>(tag & 7) == field.wire:
            if field.is_repeated:
                read_item(reader, field, values[index])
            else:
                values[index] = read_value(reader, field, values[index])
        elif field.is_repeated and tag & 7 == WIRE_SIZED:
            read_packed(reader, field, values[index])
        else:
            skip_field(reader, tag)
    return schema.make(*values)


# ---------------------------------------------------------------- writing

cdef int make_room(Buffer* buffer, size_t extra) except -1:
    cdef size_t capacity
    cdef void* data
    if buffer.capacity - buffer.size <= extra:
        capacity = max(buffer.size + extra + 256, 2 * buffer.capacity)
        data = PyMem_Realloc(buffer.data, capacity)
        if data == NULL:
            raise MemoryError()
        buffer.data, buffer.capacity = <uint8_t*>data, capacity
    return 0


cdef int write_bytes(Buffer* buffer, const void* data, size_t size) except -1:
    make_room(buffer, size)
    memcpy(buffer.data + buffer.size, data, size)
    buffer.size += size
    return 0


cdef size_t put_varint(uint8_t* target, uint64_t value) noexcept nogil:
    cdef size_t size = 0
    while value >= 128:
        target[size] = <uint8_t>(value | 128)
        value >>= 7
        size += 1
    target[size] = <uint8_t>value
    return size + 1


cdef int write_varint(Buffer* buffer, uint64_t value) except -1:
    make_room(buffer, 10)
    buffer.size += put_varint(buffer.data + buffer.size, value)
    return 0


cdef int insert_size(Buffer* buffer, size_t start) except -1:
    """Insert at `start` a varint with the size of all that has been written from there on."""
    cdef uint8_t digits[10]
    cdef size_t count = put_varint(digits, buffer.size - start)
    make_room(buffer, count)
    memmove(buffer.data + start + count, buffer.data + start, buffer.size - start)
    memcpy(buffer.data + start, digits, count)
    buffer.size += count
    return 0


cdef int write_value(Buffer* buffer, Field field, value) except -1:
    cdef size_t start = buffer.size
    cdef Py_ssize_t size
    cdef const char* data
    if field.type == TYPE_MESSAGE:
        write_message(buffer, field.schema, value)
        return insert_size(buffer, start)
    if field.wire == WIRE_SIZED:
        if field.type == TYPE_STRING:
            data = PyUnicode_AsUTF8AndSize(value, &size)
        else:
            data, size = <bytes?>value, len(<bytes>value)
        write_varint(buffer, size)
        return write_bytes(buffer, data, size)
    if field.type == TYPE_UINT64:
        return write_varint(buffer, value)
    if field.type == TYPE_UINT32 or field.type == TYPE_BOOL:
        return write_varint(buffer, <uint32_t>value)
    return write_varint(buffer, <uint64_t><int64_t><int32_t>value)


cdef int write_message(Buffer* buffer, Schema schema, message) except -1:
    cdef Field field
    cdef size_t start
    for field in schema.fields:
        value = getattr(message, field.name)
        if value is None or not (field.has_presence or value):
            continue
        if not field.is_repeated:
            write_varint(buffer, field.number << 3 | field.wire)
            write_value(buffer, field, value)
        elif field.wire == WIRE_SIZED:
            for item in value:
                write_varint(buffer, field.number << 3 | WIRE_SIZED)
                write_value(buffer, field, item)
        else:
            write_varint(buffer, field.number << 3 | WIRE_SIZED)
            start = buffer.size
            for item in value:
                write_value(buffer, field, item)
            insert_size(buffer, start)
    return 0


cdef bytes encoded(Schema schema, message, size_t prefix_bytes):
    cdef Buffer buffer = Buffer(NULL, 0, 0)
    cdef size_t index
    try:
        make_room(&buffer, prefix_bytes)
        buffer.size = prefix_bytes
        write_message(&buffer, schema, message)
        for index in range(prefix_bytes):
            buffer.data[index] = <uint8_t>(<uint64_t>(buffer.size - prefix_bytes) >> 8 * (prefix_bytes - 1 - index))
        return PyBytes_FromStringAndSize(<const char*>buffer.data, buffer.size)
    finally:
        PyMem_Free(buffer.data)
