"""Compresses the entries of a time series segment into a bit stream, and decodes them again.

A *segment* is one row with entries in time order. An entry has a time, `width` values, an optional tag, and a
generation, which decides between entries of the same time (series.pyx). An entry of width 0 is a *marker*, which
records a deletion.

Each entry is stored as its difference from the previous one. If the time step, width, generation and tag are all
unchanged, one bit says so. Each value is converted to an integer under a *scale* that loses nothing: 0 to 9 decimal
places, or the bits of a float or a double. Differences are zigzag-encoded and have a variable length.
pynori/documents/series/FORMAT.md gives the format. The decoder never reads a byte outside its segment.
"""

from libc.float cimport FLT_MAX
from libc.math cimport fabs
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport E_CORRUPT, E_NOT_FOUND, OK, leading_zeros64, load32, load64, store64, trailing_zeros64

cdef enum:
    SCALE_FLOAT = 10                   # below: so many decimal places
    SCALE_DOUBLE = 11
    TAG_SAME = 0                       # as in the entry before
    TAG_NONE = 1
    TAG_FOLLOWS = 2                    # from the next whole byte on: size, text
    TAG_EARLIER = 3                    # plus the offset of its size
    LENGTH_PEEKED_MAX = 42             # a number of so many bits fits into one `peek_bits`, together with its length

cdef double[SCALE_FLOAT] SCALE_FACTORS = [1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9]


cdef inline double unscaled(uint64_t number, uint8_t scale) noexcept nogil:
    cdef double value
    cdef float single
    if scale < SCALE_FLOAT:
        return <double><int64_t>number / SCALE_FACTORS[scale]
    if scale == SCALE_FLOAT:
        memcpy(&single, &number, 4)
        return single
    memcpy(&value, &number, 8)
    return value


cdef bint scaled(double value, uint8_t scale, uint64_t* number) noexcept nogil:
    """Convert a value to an integer under a scale. Return whether the conversion is exactly reversible."""
    cdef double product
    cdef float single
    if scale < SCALE_FLOAT:
        product = value * SCALE_FACTORS[scale]
        if not fabs(product) < 1e15:
            return False
        number[0] = <uint64_t><int64_t>(product + (0.5 if product > 0 else -0.5))
    elif scale == SCALE_FLOAT:
        if not fabs(value) <= FLT_MAX:
            return False
        single = <float>value
        number[0] = load32(&single)
    else:
        number[0] = load64(&value)
        return True
    product = unscaled(number[0], scale)
    return load64(&product) == load64(&value)


cdef void segment_rewind(SegmentCoder* coder) noexcept nogil:
    memset(coder, 0, sizeof(SegmentCoder))


# ---- encoding


cdef inline void put_bits(SegmentEncoder* encoder, uint64_t bits, int count) noexcept nogil:
    """Append the lowest `count` bits of a number, at most 32."""
    cdef uint8_t* at = encoder.bits + (encoder.coder.position >> 3)
    store64(at, at[0] | (bits & ((<uint64_t>1 << count) - 1)) << (encoder.coder.position & 7))
    encoder.coder.position += count


cdef void put_unsigned(SegmentEncoder* encoder, uint64_t number) noexcept nogil:
    """The number's length in Elias' gamma code, then its bits below the highest."""
    cdef int length = 64 - leading_zeros64(number) if number else 0
    cdef int zeros = 63 - leading_zeros64(length + 1)
    put_bits(encoder, ((length + 1) << 1 | 1) << zeros, 2 * zeros + 1)
    if length > 33:
        put_bits(encoder, number, 32)
        put_bits(encoder, number >> 32, length - 33)
    elif length > 1:
        put_bits(encoder, number, length - 1)


cdef inline void put_signed(SegmentEncoder* encoder, uint64_t difference) noexcept nogil:
    put_unsigned(encoder, difference << 1 ^ <uint64_t>(<int64_t>difference >> 63))


cdef void put_tag(SegmentEncoder* encoder, const SeriesEntry* entry) noexcept nogil:
    cdef SegmentCoder* coder = &encoder.coder
    cdef uint32_t index
    cdef uint8_t* at
    coder.entry.tag = NULL
    coder.entry.tag_size = entry.tag_size
    if entry.tag == NULL:
        put_unsigned(encoder, TAG_NONE)
        return
    for index in range(encoder.tag_count):
        at = encoder.bits + encoder.tag_offsets[index]
        if at[0] == entry.tag_size and memcmp(at + 1, entry.tag, entry.tag_size) == 0:
            put_unsigned(encoder, TAG_EARLIER + encoder.tag_offsets[index])
            coder.entry.tag = at + 1
            return
    put_unsigned(encoder, TAG_FOLLOWS)
    at = encoder.bits + (coder.position + 7) // 8
    at[0] = <uint8_t>entry.tag_size
    memcpy(at + 1, entry.tag, entry.tag_size)
    at[1 + entry.tag_size] = 0
    coder.entry.tag = at + 1
    coder.position = (at - encoder.bits + 1 + entry.tag_size) * 8
    if encoder.tag_count < SEGMENT_TAGS_KNOWN:
        encoder.tag_offsets[encoder.tag_count] = <uint16_t>(at - encoder.bits)
        encoder.tag_count += 1


cdef inline bint has_same_tag(const SeriesEntry* one, const SeriesEntry* other) noexcept nogil:
    if one.tag == NULL or other.tag == NULL:
        return one.tag == other.tag
    return one.tag_size == other.tag_size and memcmp(one.tag, other.tag, one.tag_size) == 0


cdef void segment_begin(SegmentEncoder* encoder) noexcept nogil:
    segment_rewind(&encoder.coder)
    memset(&encoder.header, 0, sizeof(SeriesHeader))
    encoder.tag_count = 0
    encoder.bits[0] = 0


cdef void segment_encode(SegmentEncoder* encoder, const SeriesEntry* entry) noexcept nogil:
    cdef SegmentCoder* coder = &encoder.coder
    cdef uint64_t step = entry.time - encoder.header.last if encoder.header.count else 0
    cdef bint same_tag = has_same_tag(entry, &coder.entry)
    cdef bint regular = same_tag and step == coder.step and entry.width == coder.entry.width \
        and entry.generation == coder.entry.generation
    cdef uint64_t number = 0
    cdef uint32_t index
    cdef uint8_t scale
    put_bits(encoder, not regular, 1)
    if not regular:
        put_signed(encoder, step - coder.step)
        put_signed(encoder, <uint64_t>entry.width - coder.entry.width)
        put_signed(encoder, entry.generation - coder.entry.generation)
        if same_tag:
            put_unsigned(encoder, TAG_SAME)
        else:
            put_tag(encoder, entry)
        coder.step, coder.entry.width, coder.entry.generation = step, entry.width, entry.generation
    for index in range(entry.width):
        scale = coder.scales[index]
        if scale == SCALE_DOUBLE or not scaled(entry.values[index], scale, &number):
            scale = 0
            while not scaled(entry.values[index], scale, &number):
                scale += 1
        put_bits(encoder, scale != coder.scales[index], 1)
        if scale != coder.scales[index]:
            put_bits(encoder, scale, 4)
            coder.scales[index], coder.numbers[index] = scale, 0
        put_signed(encoder, number - coder.numbers[index])
        coder.numbers[index] = number
    if encoder.header.count == 0:
        encoder.header.first = entry.time
    encoder.header.last = entry.time
    encoder.header.count += 1
    encoder.header.markers += entry.width == 0


# ---- decoding


cdef struct BitReader:                 # a local variable of the decoder, so that it stays in registers
    const uint8_t* bits
    size_t size                        # in bytes
    uint64_t position                  # in bits; it may lie after the end


cdef inline uint64_t peek_bits(const BitReader* reader) noexcept nogil:
    """Return at least the next 57 bits without consuming them. Bits past the end are zeros."""
    cdef uint64_t offset = reader.position >> 3
    if offset + 8 <= reader.size:
        return load64(reader.bits + offset) >> (reader.position & 7)
    return load_last_bytes(reader.bits, reader.size, offset) >> (reader.position & 7)


cdef uint64_t load_last_bytes(const uint8_t* bits, size_t size, uint64_t offset) noexcept nogil:
    """Load the bytes from an offset on, which are fewer than eight."""
    cdef uint64_t last_bytes = 0
    if offset < size:
        memcpy(&last_bytes, bits + offset, size - offset)
    return last_bytes


cdef inline uint64_t take_bits(BitReader* reader, int count) noexcept nogil:
    cdef uint64_t bits = peek_bits(reader)
    reader.position += count
    return bits & ((<uint64_t>1 << count) - 1)


cdef inline uint64_t take_unsigned(BitReader* reader) noexcept nogil:
    """Read a number that `put_unsigned` wrote. Invalid input moves the position past the end, to be detected later."""
    cdef uint64_t bits = peek_bits(reader)
    cdef int zeros = trailing_zeros64(bits | 128)
    cdef int length = <int>(1 << zeros | bits >> (zeros + 1) & ((1 << zeros) - 1)) - 1
    cdef uint64_t highest, number
    if length > 64:
        reader.position += 2 * zeros + 1 + reader.size * 8
        return 0
    if length > LENGTH_PEEKED_MAX:
        number = read_long_unsigned(BitReader(reader.bits, reader.size, reader.position + 2 * zeros + 1), length)
        reader.position += 2 * zeros + length
        return number
    # The highest bit is not stored. There are no branches for the number 0, which has none, since it is frequent.
    highest = <uint64_t>1 << length >> 1
    reader.position += 2 * zeros + 1 + length - (length != 0)
    return highest | bits >> (2 * zeros + 1) & (highest - (length != 0))


cdef uint64_t read_long_unsigned(BitReader reader, int length) noexcept nogil:
    """Read the bits of a number whose length is above LENGTH_PEEKED_MAX, and at most 64."""
    cdef uint64_t low_bits = take_bits(&reader, 32)
    return <uint64_t>1 << (length - 1) | take_bits(&reader, length - 33) << 32 | low_bits


cdef inline uint64_t take_signed(BitReader* reader) noexcept nogil:
    cdef uint64_t number = take_unsigned(reader)
    return number >> 1 ^ (0 - (number & 1))


cdef inline uint64_t take_usual_zero(BitReader* reader) noexcept nogil:
    """Take a signed number that is 0 nearly always. The processor then predicts where the next one begins."""
    if peek_bits(reader) & 1:
        reader.position += 1
        return 0
    return take_signed(reader)


cdef inline bint take_tag(BitReader* reader, SeriesEntry* entry) noexcept nogil:
    cdef uint64_t code = take_unsigned(reader)
    cdef uint64_t offset = (reader.position + 7) // 8 if code == TAG_FOLLOWS else code - TAG_EARLIER
    if code == TAG_NONE:
        entry.tag = NULL
        entry.tag_size = 0
    elif code != TAG_SAME:
        if offset >= reader.size or offset + reader.bits[offset] >= reader.size:
            return False
        entry.tag = reader.bits + offset + 1
        entry.tag_size = reader.bits[offset]
        if code == TAG_FOLLOWS:
            reader.position = (offset + 1 + entry.tag_size) * 8
    return True


cdef int segment_decode(const Segment* segment, SegmentCoder* coder) noexcept nogil:
    cdef BitReader reader = BitReader(segment.bits, segment.size, coder.position)
    cdef SeriesEntry* entry = &coder.entry
    cdef uint32_t index
    if coder.count == segment.header.count:
        return E_NOT_FOUND
    if take_bits(&reader, 1):
        coder.step += take_usual_zero(&reader)
        entry.width += <uint32_t>take_usual_zero(&reader)
        entry.generation += take_usual_zero(&reader)
        if entry.width > SERIES_WIDTH_MAX or not take_tag(&reader, entry):
            return E_CORRUPT
    if coder.count == 0:
        entry.time = segment.header.first
    elif 0 < coder.step <= <uint64_t>(segment.header.last - entry.time):
        entry.time += coder.step
    else:
        return E_CORRUPT
    for index in range(entry.width):
        if take_bits(&reader, 1):
            coder.scales[index] = <uint8_t>take_bits(&reader, 4)
            coder.numbers[index] = 0
        coder.numbers[index] += take_signed(&reader)
        entry.values[index] = unscaled(coder.numbers[index], coder.scales[index])
    coder.count += 1
    coder.position = reader.position
    return OK if reader.position <= segment.size * 8 else E_CORRUPT
