"""Validates blittable (binary) documents that come from outside, so that readers can then trust their offsets.

The check walks the document once from its root. Every value must be stored entirely before its container, which rules
out cycles. Each value *spends* its size from a budget equal to the bytes available, so a crafted document cannot
multiply a reader's work by referring to the same bytes many times.

Property names and *shapes* (an object's list of names) are shared by design. Bitmaps record which have been seen, so
each is checked once, and they have a budget of their own. No two names may be equal, which ensures that a shape has
each name only once. A *breach* is a violation of any of these rules.
"""

from libc.stdlib cimport calloc, free, malloc, qsort
from libc.string cimport memcmp

from pynori_core.base cimport E_CORRUPT, E_NO_MEMORY, OK, ErrorDetail, error_set, load16, load32, load64

cdef extern from "pynori_scan.h":
    size_t utf8_valid "pyn_utf8_valid"(const uint8_t* text, size_t size) noexcept nogil


cdef struct Check:
    const uint8_t* data
    uint32_t size
    uint32_t schema             # where names and shapes begin, and values end
    uint32_t schema_end
    uint32_t left               # bytes that values not yet seen may still take
    uint32_t schema_left        # likewise names and shapes
    uint32_t names              # how many there are
    uint8_t* names_seen         # a bit per offset in the schema: a name checked here
    uint8_t* shapes_seen        # likewise a shape
    uint8_t* names_here         # likewise a name of the shape that is being checked; empty between shapes
    ErrorDetail* error

cdef struct Name:
    const uint8_t* text
    size_t size


cdef bint breach(Check* check, uint64_t offset, const char* text) noexcept nogil:
    cdef bint first = check.error == NULL or check.error.code == OK
    error_set(check.error, E_CORRUPT, "blittable document, offset %llu: %s", <unsigned long long>offset, text)
    if check.error != NULL and first:
        check.error.offset = offset
    return False


cdef bint see(uint8_t* seen, uint32_t offset) noexcept nogil:
    """Set the bit of an offset, and return whether it was clear before."""
    cdef uint8_t bit = <uint8_t>(1 << (offset & 7))
    if seen[offset >> 3] & bit:
        return False
    seen[offset >> 3] |= bit
    return True


cdef bint check_varint(Check* check, uint32_t* offset, uint32_t limit, uint64_t* value) noexcept nogil:
    """An unsigned LEB128 number of at most 10 bytes that ends before limit."""
    cdef uint32_t here = offset[0]
    cdef int shift = 0
    value[0] = 0
    while here < limit and shift < 70:
        value[0] |= <uint64_t>(check.data[here] & 0x7F) << (shift if shift < 64 else 63)
        here += 1
        if check.data[here - 1] < 0x80:
            offset[0] = here
            return True
        shift += 7
    return breach(check, offset[0], "a number runs beyond its bounds")


cdef void forget(uint8_t* seen, uint32_t offset) noexcept nogil:
    seen[offset >> 3] &= <uint8_t>~(1 << (offset & 7))


cdef bint spend_schema(Check* check, uint32_t offset, uint64_t size) noexcept nogil:
    if size > check.schema_left:
        return breach(check, offset, "names and shapes overlap")
    check.schema_left -= <uint32_t>size
    return True


cdef bint spend(Check* check, uint32_t offset, uint64_t size) noexcept nogil:
    """Count the bytes of one value; every byte may be counted once only."""
    if size > check.left:
        return breach(check, offset, "values overlap")
    check.left -= <uint32_t>size
    return True


cdef bint check_text(Check* check, uint32_t offset, uint32_t limit, uint64_t size_max, bint is_number) noexcept nogil:
    """A size prefix and that many bytes, before limit."""
    cdef uint32_t here = offset
    cdef uint64_t size
    if not check_varint(check, &here, limit, &size):
        return False
    if size > size_max or size > limit - here:
        return breach(check, offset, "a string runs beyond its bounds")
    if is_number:
        return check_number(check, here, <uint32_t>size)
    if utf8_valid(check.data + here, size) != size:
        return breach(check, offset, "a string is not UTF-8")
    return True


cdef uint32_t skip_digits(Check* check, uint32_t here, uint32_t end) noexcept nogil:
    while here < end and c'0' <= check.data[here] <= c'9':
        here += 1
    return here


cdef bint check_number(Check* check, uint32_t start, uint32_t size) noexcept nogil:
    """JSON's grammar of numbers: what is written out as a number must be one."""
    cdef uint32_t end = start + size
    cdef uint32_t here = start
    cdef uint32_t digits
    if here < end and check.data[here] == c'-':
        here += 1
    digits = here
    here = skip_digits(check, here, end)
    if here == digits or (check.data[digits] == c'0' and here - digits > 1):
        return breach(check, start, "a number's text is not a number")
    if here < end and check.data[here] == c'.':
        digits = here + 1
        here = skip_digits(check, digits, end)
        if here == digits:
            return breach(check, start, "a number's text is not a number")
    if here < end and (check.data[here] | 0x20) == c'e':
        here += 1
        if here < end and (check.data[here] == c'+' or check.data[here] == c'-'):
            here += 1
        digits = here
        here = skip_digits(check, digits, end)
        if here == digits:
            return breach(check, start, "a number's text is not a number")
    return True if here == end else breach(check, start, "a number's text is not a number")


cdef bint check_decimal(Check* check, uint32_t offset, uint32_t limit) noexcept nogil:
    cdef uint32_t here = offset + 1
    cdef uint64_t number
    cdef int64_t mantissa
    if check.data[offset] < 1 or check.data[offset] > 18:
        return breach(check, offset, "a decimal's scale is not 1 to 18")
    if not check_varint(check, &here, limit, &number):
        return False
    mantissa = blittable_unzigzag(number)
    if not -DECIMAL_END < mantissa < DECIMAL_END:
        return breach(check, offset, "a decimal has more than 18 digits")
    return True


cdef bint check_double(Check* check, uint32_t offset, uint32_t limit) noexcept nogil:
    if limit - offset < 8:
        return breach(check, offset, "a double runs beyond its bounds")
    if (load64(check.data + offset) >> 52 & 0x7FF) == 0x7FF:
        return breach(check, offset, "a double is infinite or NaN")
    return True


cdef bint check_scalar(Check* check, uint32_t kind, uint32_t offset, uint32_t limit) noexcept nogil:
    """A number or string out of line; its bytes lie in offset..limit."""
    cdef uint32_t here = offset
    cdef uint64_t number
    if kind == BLITTABLE_INTEGER:
        if not check_varint(check, &here, limit, &number):
            return False
    elif kind == BLITTABLE_DECIMAL:
        if not check_decimal(check, offset, limit):
            return False
    elif kind == BLITTABLE_DOUBLE:
        if not check_double(check, offset, limit):
            return False
    elif not check_text(check, offset, limit, BLITTABLE_STRING_BYTES_MAX, kind == BLITTABLE_NUMBER_TEXT):
        return False
    # The smallest of these take one byte; for texts the size is what counts.
    if kind == BLITTABLE_STRING or kind == BLITTABLE_NUMBER_TEXT:
        here = offset
        check_varint(check, &here, limit, &number)
        return spend(check, offset, number + 1)
    return spend(check, offset, 1)


cdef bint check_name(Check* check, uint32_t offset, uint32_t limit, uint8_t fingerprint) noexcept nogil:
    """A name in the schema, before the shape at limit that has it."""
    cdef uint32_t here = offset
    cdef uint64_t size
    if offset >= limit or offset < check.schema:
        return breach(check, limit, "a name is outside the bytes before its shape")
    if not check_varint(check, &here, limit, &size):
        return False
    if size > limit - here:
        return breach(check, offset, "a name runs beyond its bounds")
    if not see(check.names_here, offset):
        return breach(check, offset, "a shape has a name twice")
    if see(check.names_seen, offset):
        check.names += 1
        if not check_text(check, offset, limit, BLITTABLE_NAME_BYTES_MAX, False) or \
                not spend_schema(check, offset, here - offset + size):
            return False
    if blittable_fingerprint(check.data + here, <size_t>size) != fingerprint:
        return breach(check, offset, "a fingerprint is not its name's")
    return True


cdef bint check_shape(Check* check, uint32_t offset, uint32_t* count) noexcept nogil:
    """Count, fingerprints and names of an object; offset lies in the schema."""
    cdef uint32_t here = offset
    cdef uint64_t head
    cdef uint32_t i
    cdef uint32_t name
    cdef uint32_t width
    if not check_varint(check, &here, check.schema_end, &head):
        return False
    width = 4 if head & 1 else 2
    if head >> 1 == 0 or head >> 1 > BLITTABLE_PROPERTIES_MAX or (head >> 1) * (width + 1) > check.schema_end - here:
        return breach(check, offset, "a shape runs beyond its bounds")
    count[0] = <uint32_t>(head >> 1)
    if not see(check.shapes_seen, offset):
        return True
    if not spend_schema(check, offset, here - offset + (head >> 1) * (width + 1)):
        return False
    for i in range(count[0]):
        name = shape_name(check, here, count[0], width, i)
        if name > check.size or not check_name(check, check.schema + name, offset, check.data[here + i]):
            return breach(check, offset, "a name is outside the bytes before its shape")
    for i in range(count[0]):
        forget(check.names_here, check.schema + shape_name(check, here, count[0], width, i))
    return True


cdef inline uint32_t shape_name(Check* check, uint32_t fingerprints, uint32_t count, uint32_t width,
                                uint32_t i) noexcept nogil:
    """The offset in the schema of a shape's name."""
    cdef const uint8_t* offsets = check.data + fingerprints + count
    return load32(offsets + 4 * <size_t>i) if width == 4 else load16(offsets + 2 * <size_t>i)


cdef int compare_names(const void* left, const void* right) noexcept nogil:
    cdef const Name* one = <const Name*>left
    cdef const Name* two = <const Name*>right
    if one.size != two.size:
        return -1 if one.size < two.size else 1
    return memcmp(one.text, two.text, one.size)


cdef int check_names(Check* check) noexcept nogil:
    """Check that no two stored names are equal, since readers distinguish names by their offsets."""
    cdef Name* names = <Name*>malloc(check.names * sizeof(Name))
    cdef const uint8_t* text
    cdef uint32_t found = 0
    cdef uint32_t offset = check.schema
    cdef int code = OK
    cdef uint32_t i
    if names == NULL:
        error_set(check.error, E_NO_MEMORY, "out of memory while checking a document")
        return E_NO_MEMORY
    while found < check.names:
        if check.names_seen[offset >> 3] >> (offset & 7) & 1:
            text = check.data + offset
            names[found].size = <size_t>blittable_varint(&text)
            names[found].text = text
            found += 1
        offset += 1
    qsort(names, found, sizeof(Name), compare_names)
    for i in range(1, found):
        if compare_names(&names[i - 1], &names[i]) == 0:
            breach(check, names[i].text - check.data, "a name occurs twice")
            code = E_CORRUPT
            break
    free(names)
    return code


cdef bint check_object(Check* check, uint32_t offset, uint32_t limit, int depth) noexcept nogil:
    cdef uint8_t flags = check.data[offset]
    cdef uint32_t head_size = 5 if flags & BLITTABLE_OBJECT_FAR_SHAPE else 3
    cdef uint32_t shape
    cdef uint32_t count = 0
    if flags & ~(BLITTABLE_OBJECT_WIDE | BLITTABLE_OBJECT_FAR_SHAPE) or limit - offset < head_size:
        return breach(check, offset, "an object's head is broken")
    shape = load32(check.data + offset + 1) if head_size == 5 else load16(check.data + offset + 1)
    if shape >= check.schema_end - check.schema:
        return breach(check, offset, "an object's shape is outside the schema")
    if not check_shape(check, check.schema + shape, &count):
        return False
    return check_slots(check, offset, head_size, limit, count, flags & BLITTABLE_OBJECT_WIDE, depth)


cdef bint check_array(Check* check, uint32_t offset, uint32_t limit, int depth) noexcept nogil:
    cdef uint32_t here = offset
    cdef uint64_t head
    if not check_varint(check, &here, limit, &head):
        return False
    if head >> 1 == 0 or head >> 1 > check.size:
        return breach(check, offset, "an array's count is broken")
    return check_slots(check, offset, here - offset, limit, <uint32_t>(head >> 1), head & 1, depth)


cdef bint check_slots(Check* check, uint32_t offset, uint32_t head_size, uint32_t limit, uint32_t count, bint wide,
                      int depth) noexcept nogil:
    cdef uint64_t size = <uint64_t>count * (4 if wide else 2)
    cdef const uint8_t* slots = check.data + offset + head_size
    cdef uint32_t i
    cdef uint32_t slot
    if size > limit - offset - head_size:
        return breach(check, offset, "a container runs beyond its bounds")
    if not spend(check, offset, size):
        return False
    for i in range(count):
        slot = load32(slots + 4 * <size_t>i) if wide else load16(slots + 2 * <size_t>i)
        if not check_slot(check, slot, offset, depth):
            return False
    return True


cdef bint check_slot(Check* check, uint32_t slot, uint32_t start, int depth) noexcept nogil:
    """A slot of the container that begins at start; the values of that container have this depth."""
    cdef uint32_t kind = slot & 15
    cdef uint32_t distance = slot >> 4
    cdef uint32_t offset
    if kind == BLITTABLE_INLINE:
        return True
    if kind < BLITTABLE_INLINE:
        return True if kind and not distance else breach(check, start, "a slot has no known type")
    if kind > BLITTABLE_ARRAY:
        return breach(check, start, "a slot has no known type")
    if distance == 0:
        return True if kind >= BLITTABLE_STRING else breach(check, start, "a number is empty")
    if distance >= start:
        return breach(check, start, "a value is outside the bytes before its container")
    offset = start - distance
    if kind < BLITTABLE_OBJECT:
        return check_scalar(check, kind, offset, start)
    if depth >= BLITTABLE_DEPTH_MAX:
        return breach(check, offset, "containers are nested deeper than 128 levels")
    if kind == BLITTABLE_OBJECT:
        return check_object(check, offset, start, depth + 1)
    return check_array(check, offset, start, depth + 1)


cdef int blittable_validate(const uint8_t* data, size_t size, ErrorDetail* error) noexcept nogil:
    cdef Check check
    cdef int code
    check.data = data
    check.error = error
    check.size = 0
    if size < BLITTABLE_BYTES_MIN or size > BLITTABLE_BYTES_MAX or data[0] != BLITTABLE_VERSION:
        breach(&check, 0, "not a document of a known format, or of a size out of bounds")
        return E_CORRUPT
    check.size = <uint32_t>size
    check.schema = load32(data + size - 8)
    check.schema_end = <uint32_t>size - 8
    if check.schema < 1 or check.schema > check.schema_end:
        breach(&check, size - 8, "the schema is outside the document")
        return E_CORRUPT
    check.left = check.schema
    check.schema_left = check.schema_end - check.schema
    check.names = 0
    check.names_seen = <uint8_t*>calloc(3, size // 8 + 1)
    if check.names_seen == NULL:
        error_set(error, E_NO_MEMORY, "out of memory while checking a document")
        return E_NO_MEMORY
    check.shapes_seen = check.names_seen + size // 8 + 1
    check.names_here = check.shapes_seen + size // 8 + 1
    code = OK if check_slot(&check, load32(data + size - 4), check.schema, 0) else E_CORRUPT
    if code == OK and check.names > 1:
        code = check_names(&check)
    free(check.names_seen)
    return code
